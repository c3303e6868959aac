"""`App`: declarations, lazy opening and the entry points for workers."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from itertools import islice
from typing import Any, Final, Literal, ParamSpec, Protocol, Self, TypeVar, overload

from journal import sync
from journal._codec.payloads import Codec
from journal._core.jobs import intake, schedules, waits
from journal._core.jobs.execution import Execution
from journal._core.jobs.options import LimitUse, Policy
from journal._core.jobs.reading import JobName, info_of, search_jobs
from journal._core.jobs.replay import Turn
from journal._core.requests import Steps
from journal._core.validation import check_bool, check_function, check_int, check_iterable, check_stream
from journal._records import STATUSES
from journal._runtime.async_driver import running_loop
from journal._runtime.logs import EventLog
from journal._store import PAGE_RECORDS
from journal.app import auditing, checking, scope
from journal.app.decorators import Effect, EffectDefinition, StepDefinition
from journal.app.functions import Function
from journal.app.handlers import Handler, Job, find_jobs, job_name, typed_info
from journal.app.options import (
    Limit,
    check_choice,
    check_debounce,
    check_periods,
    check_retry,
    check_schedule,
    check_scope,
    check_window,
    exception_types,
    optional_seconds,
)
from journal.app.registry import HandlerDefinition, Registry
from journal.app.session import Sessions, in_thread
from journal.app.worker.dispatcher import SHUTDOWN_SECONDS, Dispatcher
from journal.values import Finding, JobInfo, Recovered
from recovery.retry import Duration, Retry, to_seconds

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")
Hook = TypeVar("Hook", bound=Callable[[JobInfo], contextlib.AbstractContextManager[Any]])
LookupHook = TypeVar("LookupHook", bound=Callable[[], contextlib.AbstractContextManager[Any]])
ErrorHook = TypeVar("ErrorHook", bound=Callable[[BaseException, JobInfo | None], Any])
Sources = Iterable[str | Job[Any]]
Limits = Limit | Sequence[Limit] | None
Timeout = Duration | datetime | None
ExceptionTypes = type[Exception] | tuple[type[Exception], ...]

_DEFAULT_RETRY: Final = Retry()


class _HandlerDecorator(Protocol):
    @overload
    def __call__(self, function: Callable[[T], Coroutine[Any, Any, R]], /) -> Handler[T, Coroutine[Any, Any, R], R]: ...
    @overload
    def __call__(self, function: Callable[[T], R], /) -> Handler[T, R, R]: ...


class App:
    """A service's durable handlers, effects and steps.

    Creating an app and decorating functions do no I/O. The journal opens on first use, and again in a forked child or
    after `close`. Durations are seconds or `timedelta`.

    Args:
        location: The journal's location, as for `journal.open`.
        concurrency: The number of jobs that each worker runs at once.
        grace: How long a request can take to reach the provider after its sender has crashed or timed out. A
            `reconcile` lookup that finds nothing is trusted only after this time. Each effect can override it.
        retention: How long to keep a finished job, or an effect that was called outside a job. A worker or `recover`
            then deletes it. Its ID and its keys remain, so that they do not run again. By default, nothing is deleted.
        forget_after: How long to remember the ID and the keys of a finished job. After that, they can run again. It
            must be at least `retention`, and longer than every duration given as `idempotent`. By default, they are
            kept forever.
        **options: The other options of `journal.open`.
    """

    def __init__(
        self,
        location: str | os.PathLike[str],
        *,
        concurrency: int = 8,
        grace: Duration = 60,
        retention: Duration | None = None,
        forget_after: Duration | None = None,
        **options: Any,
    ) -> None:
        self._configure(location, concurrency, {"grace": grace, "inline_reconcile": True, **options})
        self._codec = Codec(options.get("enc_hook"), options.get("dec_hook"))
        self._registry = Registry(periods=check_periods(retention, forget_after))
        self._sessions = Sessions(self._registry, self._open, self._new_log)

    def _configure(self, location: str | os.PathLike[str], concurrency: int, options: dict[str, Any]) -> None:
        inspect.signature(sync.open).bind(location, **options)
        check_int(concurrency, "concurrency", 1)
        optional_seconds(options.get("grace"), "grace", allow_zero=True)
        optional_seconds(options.get("wait_timeout"), "wait_timeout", allow_zero=True)
        optional_seconds(options.get("run_timeout"), "run_timeout")
        self._location, self._concurrency, self._options = location, concurrency, options

    def _open(self) -> sync.Journal:
        return sync.open(self._location, **self._options)

    def _new_log(self) -> EventLog:
        return EventLog(self._options.get("logger"), "")

    @property
    def journal(self) -> sync.Journal:
        """The `Journal` in which the app stores its jobs and effects. It is opened on first use."""
        return self._sessions.get().journal

    def close(self) -> None:
        """Stop this process's workers, wait for running effects and close the journal.

        Raises:
            RuntimeError: Closing would deadlock, because it was called from a job, an effect, a worker's event loop, or
                a signal handler that interrupted `recover`.
        """
        scope.reject_in_job(self._sessions, "close()")
        self._sessions.close()

    async def close_async(self) -> None:
        """Act like `close` without blocking the event loop."""
        await in_thread(self.close)

    @contextlib.contextmanager
    def override(self, location: str | os.PathLike[str], *, replay: bool = False, **options: Any) -> Iterator[Self]:
        """Point the app at another journal for the duration of a `with` block, as in a test.

        You can also replace options such as `clock` or `concurrency`. Entering the block closes the app's
        current journal, and leaving it closes the other one.

        With `replay=True`, each handler runs once more before its job completes. A handler that would take another path
        after a crash is then parked at once, so that the test finds the mistake.
        """
        original, replays = (self._location, self._concurrency, self._options), self._registry.replays
        check_bool(replay, "replay")
        self.close()
        self._configure(location, options.pop("concurrency", self._concurrency), self._options | options)
        self._registry.replays = replay
        try:
            yield self
        finally:
            self._configure(*original)
            self.close()
            self._registry.replays = replays

    # Declarations

    def limit(self, name: str, *, concurrency: int | None = None, rate: tuple[int, Duration] | None = None) -> Limit:
        """Declare a limit on how many calls run at once or start per period, across all processes.

        Pass the result as `limit=` to effects and steps, or to handlers. On an effect or step, it counts each attempt
        and each `reconcile` lookup. On a handler, it counts each run of the function, including replays. A job that is
        waiting does not count.

        Args:
            name: Unique among limits. Processes that use the same name share the counts.
            concurrency: The most calls that may run at once.
            rate: `(n, period)` allows `n` starts in any `period`.

        Raises:
            ValueError: There is no bound, a bound is less than 1, or the name is taken.
        """
        limit = Limit(name, concurrency, rate)
        self._registry.add_limit(limit)
        return limit

    @overload
    def effect(self, function: Callable[P, R], /) -> Effect[P, R]: ...
    @overload
    def effect(
        self,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        scope: Literal["journal", "job"] = "journal",
        idempotent: bool | Duration = False,
        retry: Retry = _DEFAULT_RETRY,
        not_performed: ExceptionTypes = (),
        permanent: ExceptionTypes = (),
        on_uncertain: Literal["park", "raise", "continue"] = "park",
        on_exhausted: Literal["park", "raise"] = "park",
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
        limit: Limits = None,
        exclude: Collection[str] = (),
    ) -> Callable[[Callable[P, R]], Effect[P, R]]: ...
    def effect(
        self,
        function: Any = None,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        scope: Literal["journal", "job"] = "journal",
        idempotent: bool | Duration = False,
        retry: Retry = _DEFAULT_RETRY,
        not_performed: ExceptionTypes = (),
        permanent: ExceptionTypes = (),
        on_uncertain: Literal["park", "raise", "continue"] = "park",
        on_exhausted: Literal["park", "raise"] = "park",
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
        limit: Limits = None,
        exclude: Collection[str] = (),
    ) -> Any:
        """Declare a function that acts on another system. It runs at most once per key, unless it is idempotent.

        Args:
            function: The function, if the decorator is used without options.
            name: Unique among effects and steps; the function's name by default. A changed name is a new effect.
            key: A function that decides which calls are the same effect, such as `lambda order: order.id`. It takes any
                of the effect's arguments by name, and returns a string, an integer, a `UUID` or a tuple of them.
                Without it, each job can call the effect once. The stored key is `(name, *parts)`, or
                `(handler, epoch, id, name)` without `key`. The `epoch` is 1 unless you have used `Journal.reset`.
            scope: With "journal", all jobs and direct calls that use a key share one effect. With "job", which requires
                `key`, the key is `(handler, epoch, id, name, *parts)`. Use that to call an effect in a loop.
            idempotent: `True` if a failed or interrupted attempt is safe to repeat. A duration allows repeats for that
                long after the first attempt.
            retry: The retry schedule for the function and its `reconcile` lookup. A call outside a job makes only one
                attempt.
            not_performed: Exception types that prove that nothing happened, so that the effect may run again.
            permanent: Exception types that are final, such as a declined card. The call raises `EffectFailedError`, and
                does so again each time the handler is replayed.
            on_uncertain: The action if the outcome is uncertain. "park" parks the job, "raise" raises
                `EffectUncertainError`, and "continue" returns `None`. Outside a job, "park" raises too.
            on_exhausted: The action if all attempts have failed and the effect certainly did not happen. "park" parks
                the job, and "raise" raises `EffectFailedError`, so that the handler can do something else.
            grace: Overrides the app's `grace` for this effect.
            run_timeout: Overrides the app's `run_timeout` for this effect. In a job, an idempotent `async def` is
                cancelled and retried after this time. Any other effect is never interrupted. See `Journal.effect`.
            limit: One result of `App.limit` or `Limit.by`, or a list of them. All are taken together.
            exclude: Arguments that are neither stored nor compared between calls, such as clients and secrets. If any
                other argument differs between calls for a key, the later call raises `EffectConflictError`. An excluded
                `str` of 8 or more characters is also masked in stored and logged error text.

        Raises:
            TypeError: An annotation cannot be stored, or `key` or `exclude` names an unknown argument.
            ValueError: The name is taken, or an option is out of range.
        """
        options = {
            "retry": check_retry(retry),
            "is_keyed": key is not None,
            "is_job_scoped": check_scope(scope, key),
            "not_performed": exception_types(not_performed, "not_performed"),
            "permanent": exception_types(permanent, "permanent"),
            "on_uncertain": check_choice(on_uncertain, "on_uncertain", "park", "raise", "continue"),
            "on_exhausted": check_choice(on_exhausted, "on_exhausted", "park", "raise"),
        }
        common = {
            "key": key,
            "exclude": exclude,
            "limits": self._registry.check_limits(limit),
            "run_timeout": run_timeout,
        }

        def decorate(plain: Any) -> Any:
            function = Function(plain, name, self._codec)
            check_window(function.name, idempotent, self._registry.periods)
            policy = Policy(kind="effect", name=function.name, **options)
            return self._declare(EffectDefinition(function, policy, idempotent=idempotent, grace=grace, **common))

        return decorate if function is None else decorate(function)

    @overload
    def step(self, function: Callable[P, R], /) -> Callable[P, R]: ...
    @overload
    def step(
        self,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        scope: Literal["journal", "job"] = "journal",
        retry: Retry = _DEFAULT_RETRY,
        permanent: ExceptionTypes = (),
        on_exhausted: Literal["park", "raise"] = "park",
        run_timeout: Duration | None = None,
        limit: Limits = None,
        exclude: Collection[str] = (),
    ) -> Callable[[Callable[P, R]], Callable[P, R]]: ...
    def step(
        self,
        function: Any = None,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        scope: Literal["journal", "job"] = "journal",
        retry: Retry = _DEFAULT_RETRY,
        permanent: ExceptionTypes = (),
        on_exhausted: Literal["park", "raise"] = "park",
        run_timeout: Duration | None = None,
        limit: Limits = None,
        exclude: Collection[str] = (),
    ) -> Any:
        """Declare a function whose result is recorded, so that a replay of the job gets the same result.

        Use it for anything that can vary, such as the time, a random ID, a query or a model call. A crash can repeat a
        step, so it must not change other systems. In a job, any exception from it is retried, unless it is `permanent`.

        The options are those of `effect`, except that `run_timeout` does not default to the app's.
        """
        options = {
            "retry": check_retry(retry),
            "is_keyed": key is not None,
            "is_job_scoped": check_scope(scope, key),
            "permanent": exception_types(permanent, "permanent"),
            "on_exhausted": check_choice(on_exhausted, "on_exhausted", "park", "raise"),
        }
        limits = self._registry.check_limits(limit)

        def decorate(plain: Any) -> Any:
            function = Function(plain, name, self._codec)
            policy = Policy(kind="step", name=function.name, **options)
            return self._declare(
                StepDefinition(function, policy, key=key, exclude=exclude, limits=limits, run_timeout=run_timeout)
            )

        return decorate if function is None else decorate(function)

    def _declare(self, definition: StepDefinition) -> Any:
        self._registry.add_callee(definition)
        return definition.wrap(self._sessions)

    @overload
    def handler(self, function: Callable[[T], Coroutine[Any, Any, R]], /) -> Handler[T, Coroutine[Any, Any, R], R]: ...
    @overload
    def handler(self, function: Callable[[T], R], /) -> Handler[T, R, R]: ...
    @overload
    def handler(
        self,
        stream: str | None = None,
        *,
        name: str | None = None,
        start: Literal["beginning", "end"] | None = None,
        ordered_by: Callable[[Any], Any] | None = None,
        debounce: Duration | tuple[Duration, Duration] | None = None,
        priority: Callable[[Any], int] | None = None,
        labels: Callable[[Any], Mapping[str, str]] | None = None,
        limit: Limits = None,
        retry: Retry = _DEFAULT_RETRY,
        on_diverged: Literal["park", "continue"] = "park",
    ) -> _HandlerDecorator: ...
    def handler(
        self,
        stream: Any = None,
        *,
        name: str | None = None,
        start: Literal["beginning", "end"] | None = None,
        ordered_by: Callable[[Any], Any] | None = None,
        debounce: Duration | tuple[Duration, Duration] | None = None,
        priority: Callable[[Any], int] | None = None,
        labels: Callable[[Any], Mapping[str, str]] | None = None,
        limit: Limits = None,
        retry: Retry = _DEFAULT_RETRY,
        on_diverged: Literal["park", "continue"] = "park",
    ) -> Any:
        """Declare a function that runs once for each value that is submitted to it. That run is a job.

        After a crash, retry or wait, the function runs again from the top. Effects, steps and waits that have finished
        then return their recorded results at once. All other code must be safe to repeat.

        A submitted value is called an operation, and is stored in a stream: a named list of operations.

        Args:
            stream: The stream to read. Its operations are decoded as the annotation of the function's argument. If
                several handlers share a stream, each gets a job for each operation. By default, the stream has the
                handler's name.
            name: Unique among handlers; the function's name by default. Under a new name, the handler no longer has
                its old jobs or knows their IDs, so pass the old name when you rename the function.
            start: Whether a new handler also handles the operations that its stream already has ("beginning"), or only
                later ones ("end"). It requires `name`. If the stream has operations and `start` is missing, the app's
                next use raises `ValueError`.
            ordered_by: A function of the operation. Jobs for which it returns equal values run one at a time, in the
                order of their submission.
            debounce: A quiet period, or `(quiet, maximum)`; requires `ordered_by`. A job waits for the quiet period,
                and is cancelled if a later operation with the same value arrives before it starts. `maximum` bounds
                the wait, counted from the first job that was replaced.
            priority: A function of the operation. Jobs with higher values start first; the default is 0.
            labels: A function of the operation that returns up to eight pairs of strings, for `App.jobs`.
            limit: One result of `App.limit` or `Limit.by`, or a list of them. Each run of the function counts.
            retry: The schedule for exceptions from the function's own code.
            on_diverged: The action if a replay takes another path, and so skips an effect that the job called before.
                "park" parks the job before it starts a new effect. "continue" only logs `effect_not_replayed`.

        Raises:
            TypeError: The function does not take one argument, or an annotation cannot be stored.
            ValueError: The name is taken, or an option is invalid or lacks another that it requires.
        """
        function, stream = (stream, None) if callable(stream) else (None, stream)
        if stream is not None:
            check_stream(stream)
        if start is not None:
            check_choice(start, "start", "beginning", "end")
        if start is not None and name is None:
            raise ValueError(
                f"start={start!r} requires name=, so that renaming the function cannot repeat or skip jobs"
            )
        functions = {"ordered_by": ordered_by, "priority": priority, "labels": labels}
        for option, value in functions.items():
            if value is not None:
                check_function(value, option, ("operation",))
        options = {
            **functions,
            "start": start,
            "debounce": check_debounce(debounce, ordered_by),
            "limits": self._handler_limits(limit),
            "retry": check_retry(retry),
            "on_diverged": check_choice(on_diverged, "on_diverged", "park", "continue"),
        }

        def decorate(plain: Any) -> Any:
            function = Function(plain, name, self._codec)
            return self._declare_handler(function, stream or function.name, options)

        return decorate if function is None else decorate(function)

    def schedule(
        self,
        when: str | Duration,
        *,
        name: str | None = None,
        timezone: str = "UTC",
        missed: Literal["latest", "all"] = "latest",
        overlap: bool = True,
        limit: Limits = None,
        retry: Retry = _DEFAULT_RETRY,
    ) -> _HandlerDecorator:
        """Declare a handler that runs on a schedule, such as every night.

        Each scheduled time is called a tick, and gets one job however many workers there are. The function receives the
        tick as a `datetime` in `timezone`. The job's ID is that instant in UTC, such as `2027-01-01T05:00:00Z`, and its
        stream is `schedule/<name>`.

        A new or changed schedule starts when the new code first opens the journal for writing, for example to start a
        worker. Earlier ticks do not run, unless a missed tick matches both the old and the new `when`. The changed
        schedule then starts with that tick.

        Daylight saving time follows the rules of Debian's cron. If a day repeats a fixed local time, the job runs only
        the first time. If a day skips that time, the job runs at the end of the gap.

        Args:
            when: A cron expression with five fields, or an interval of whole seconds that is aligned to the Unix epoch.
            name: As for `handler`.
            timezone: A name from the IANA time zone database.
            missed: What to do with ticks that passed while no worker ran, the handler was paused, or `overlap` held them
                back. "latest" runs only the last one, and "all" runs each.
            overlap: Whether a tick may start while an earlier job of the schedule is unfinished and not parked.
            limit: As for `handler`.
            retry: As for `handler`.

        Raises:
            ValueError: The expression is invalid or never matches, the time zone is unknown, or the name is taken.
        """
        options = {
            "schedule": check_schedule(when, timezone, missed, overlap),
            "start": "end",  # The stream already has ticks if the schedule was retired.
            "limits": self._handler_limits(limit),
            "retry": check_retry(retry),
        }

        def decorate(plain: Any) -> Any:
            function = Function(plain, name, self._codec)
            return self._declare_handler(function, schedules.stream_of(function.name), options)

        return decorate

    def _handler_limits(self, option: Any) -> tuple[LimitUse, ...]:
        uses = tuple(LimitUse(limit.name, limit._by) for limit in self._registry.check_limits(option))  # noqa: SLF001 - private to users
        for use in uses:
            if use.by is not None:
                check_function(use.by, f"by() of limit {use.name!r}", ("operation",))
        return uses

    def _declare_handler(self, function: Function, stream: str, options: dict[str, Any]) -> Handler[Any, Any, Any]:
        check_function(function.call, f"handler {function.name!r}", ("operation",), is_async=True)
        self._registry.add_handler(HandlerDefinition(function, {"stream": check_stream(stream), **options}))
        return Handler(self._sessions, function, stream)

    def around_job(self, hook: Hook) -> Hook:
        """Register a context manager that wraps each run of a handler, for example to set up logging.

        `hook` takes a `JobInfo` and returns the context manager. It is entered for each replay too, in the handler's
        thread or task. It sees the handler's exceptions but cannot suppress them. If the job stops to wait, it exits
        normally. An exception from the context manager is treated as if the handler had raised it.
        """
        check_function(hook, "hook", ("job",))
        self._registry.job_hooks.append(hook)
        return hook

    def around_lookup(self, hook: LookupHook) -> LookupHook:
        """Register a context manager for `reconcile` lookups outside jobs, for example to close database connections.

        A worker looks up an interrupted effect by itself if no job will call it again. `around_job` does not cover that
        lookup, but this hook does. It also covers an effect that a worker sends again at an operator's request.

        `hook` takes no arguments and returns the context manager. That runs in the lookup's thread or task, and does
        not see the lookup's exceptions.
        """
        check_function(hook, "hook", ())
        self._registry.lookup_hooks.append(hook)
        return hook

    def on_error(self, hook: ErrorHook) -> ErrorHook:
        """Register a function for an error tracker, such as Sentry.

        It is called as `hook(exception, job)` for each failed attempt of a handler, effect, step or lookup. `job` is
        the `JobInfo`, or `None` outside a job. An exception from the function is only logged.
        """
        check_function(hook, "hook", ("exception", "job"))
        self._registry.error_hooks.append(hook)
        return hook

    # Inside a job

    def current_job(self) -> JobInfo | None:
        """Return the calling handler's job. Return `None` outside a job, and inside an effect, step or lookup."""
        job = scope.job_scope(self._sessions)
        return info_of(job.execution.claim) if job else None

    def sleep(self, name: str, duration: Duration | datetime) -> None:
        """Suspend the current job for a duration, or until a `datetime` with a time zone, without holding a thread.

        The wake-up time is recorded at the first call, and does not change when the handler is replayed. A name may be
        used again, as in a loop.

        Raises:
            ValueError: The duration is negative, or the `datetime` has no time zone.
            RuntimeError: There is no current job, or another wait with this name is in progress.
        """
        self._wait("sleep", waits.sleep, name, duration)

    def sleep_async(self, name: str, duration: Duration | datetime) -> Coroutine[Any, Any, None]:
        """Act like `sleep` in an async handler. Only the calling task waits."""
        return self._wait_async("sleep_async", waits.sleep, name, duration)

    def wait_for(self, name: str, *, timeout: Timeout = None, returns: Any = None, default: Any = ...) -> Any:
        """Suspend the current job until `Job.deliver` sends it a value under `name`, and return the value.

        Use it to wait for an approval or a webhook. The job holds no thread meanwhile. Each call takes the next value
        of that name. If `timeout` passes first, the call returns `default`.

        Pass a type as `returns` to convert the value. A value that does not fit is recorded as rejected, and the wait
        goes on.

        Raises:
            WaitTimeoutError: The timeout expired and there is no default.
            RuntimeError: There is no current job, or another wait with this name is in progress.
        """
        return self._wait("wait_for", waits.wait_for, name, timeout, returns, default)

    def wait_for_async(
        self, name: str, *, timeout: Timeout = None, returns: Any = None, default: Any = ...
    ) -> Coroutine[Any, Any, Any]:
        """Act like `wait_for` in an async handler."""
        coroutine = self._wait_async("wait_for_async", waits.wait_for, name, timeout, returns, default)
        return scope.PendingAnswer("wait_for_async", coroutine)

    def wait_any(self, name: str, sources: Sources, *, timeout: Timeout = None) -> Any:
        """Suspend the current job until the first of several messages or jobs is ready, and return which one.

        Each of `sources` is a message name or a `Job`. A name is ready if `Job.deliver` has sent a value that no wait
        has taken yet. A job is ready once it has completed or was cancelled. Afterwards, read the value with `wait_for`
        or `Job.result`.

        If `timeout` passes first, the result is `None`. A replay gets the same result. `name` identifies this wait.

        Raises:
            ValueError: There are no sources.
            RuntimeError: There is no current job, or another wait with this name is in progress.
        """
        return self._wait("wait_any", self._wait_for_any, name, _listed(sources), timeout)

    def wait_any_async(self, name: str, sources: Sources, *, timeout: Timeout = None) -> Coroutine[Any, Any, Any]:
        """Act like `wait_any` in an async handler."""
        coroutine = self._wait_async("wait_any_async", self._wait_for_any, name, _listed(sources), timeout)
        return scope.PendingAnswer("wait_any_async", coroutine)

    def wait_all(self, name: str, sources: Sources, *, timeout: Timeout = None) -> list[Any]:
        """Suspend the current job until all the given messages and jobs are ready, and return them as a list.

        The arguments are those of `wait_any`. The job is woken once, however many sources there are. The list is in the
        given order. If `timeout` passes first, it has only the sources that are ready.
        """
        ready: list[Any] = self._wait("wait_all", self._wait_for_sources, name, _listed(sources), timeout)
        return ready

    def wait_all_async(self, name: str, sources: Sources, *, timeout: Timeout = None) -> Coroutine[Any, Any, list[Any]]:
        """Act like `wait_all` in an async handler."""
        coroutine = self._wait_async("wait_all_async", self._wait_for_sources, name, _listed(sources), timeout)
        return scope.PendingAnswer("wait_all_async", coroutine)

    def _wait_for_any(self, execution: Execution, turn: Turn, name: Any, sources: Any, timeout: Any) -> Steps[Any]:
        if sources == []:
            raise ValueError(f"wait_any({name!r}) has no sources, so nothing could end it; pass an event name or a job")
        ready = yield from self._wait_for_sources(execution, turn, name, sources, timeout, needs_all=False)
        return ready[0] if ready else None

    def _wait_for_sources(
        self, execution: Execution, turn: Turn, name: Any, sources: Any, timeout: Any, *, needs_all: bool = True
    ) -> Steps[list[Any]]:
        names = [
            source
            if isinstance(source, str)
            else job_name(self._sessions, source, "a source that is not an event name")
            for source in check_iterable(sources, "sources")
        ]
        find = partial(find_jobs, self._sessions.get())
        indexes = yield from waits.wait_for_sources(execution, turn, name, names, timeout, find, needs_all)
        return [sources[index] for index in indexes]

    def patched(self, name: str) -> bool:
        """Return `False` in a job that older code took past this point, and `True` in all others.

        Use it to change a handler while it has unfinished jobs, so that those jobs keep their old path. Write
        `if app.patched("receipt"):` around a call that you add, and `if not app.patched("no-fax"):` around one that you
        remove. `name` identifies the change. A job gets the same answer in every replay.

        A job counts as past this point if it has already called an effect, step or wait that comes later.

        Raises:
            RuntimeError: There is no current job.
        """
        answer: bool = self._wait("patched", waits.patched, name)
        return answer

    def patched_async(self, name: str) -> Coroutine[Any, Any, bool]:
        """Act like `patched` in an async handler.

        If the handler has other tasks, this first lets them replay the calls that they made before.
        """
        return scope.PendingAnswer("patched_async", self._wait_async("patched_async", waits.patched, name))

    def _wait(self, method: str, wait: Callable[..., Steps[Any]], *arguments: Any) -> Any:
        job = scope.require_job(self._sessions, method)
        return job.call(lambda execution, turn: wait(execution, turn, *arguments))

    def _wait_async(self, method: str, wait: Callable[..., Steps[Any]], *arguments: Any) -> Coroutine[Any, Any, Any]:
        job = scope.require_job(self._sessions, method)
        return scope.track(job, method, job.call_async(lambda execution, turn: wait(execution, turn, *arguments)))

    # Inspecting jobs

    def jobs(
        self,
        *,
        handler: str | Handler[Any, Any, Any] | None = None,
        status: str | None = None,
        labels: Mapping[str, str] | None = None,
        parent: Job[Any] | tuple[str, str] | None = None,
    ) -> Iterator[JobInfo]:
        """Iterate over the jobs that match all filters, oldest first.

        A job whose status changes meanwhile may be missed or appear twice.

        Args:
            handler: A handler or its name.
            status: A value of `JobInfo.status`.
            labels: Labels that a job must all have. The search uses an index.
            parent: The job that submitted them, or its `(handler, id)`. The search uses an index.

        Raises:
            ValueError: The status is unknown.
        """
        if status is not None:
            check_choice(status, "status", *STATUSES)
        name = handler.name if isinstance(handler, Handler) else handler
        wanted = intake.check_labels({} if labels is None else labels)
        statuses = [each for each in STATUSES if status in (None, each)]
        rows = search_jobs(self._sessions.get().handle.store, name, statuses, wanted, self._parent_name(parent))
        functions = {name: each.function for name, each in self._registry.handlers.copy().items()}
        return (typed_info(row, functions.get(row.record.handler)) for row in rows)

    def _parent_name(self, parent: Any) -> JobName | None:
        match parent:
            case None:
                return None
            case (str(handler), str(op_id)):
                return JobName(handler, op_id)
        return job_name(self._sessions, parent, "a parent that is not a pair (handler, id)")

    async def jobs_async(
        self,
        *,
        handler: str | Handler[Any, Any, Any] | None = None,
        status: str | None = None,
        labels: Mapping[str, str] | None = None,
        parent: Job[Any] | tuple[str, str] | None = None,
    ) -> AsyncIterator[JobInfo]:
        """Act like `jobs` without blocking the event loop."""
        jobs = await in_thread(partial(self.jobs, handler=handler, status=status, labels=labels, parent=parent))
        while page := await in_thread(lambda: list(islice(jobs, PAGE_RECORDS))):
            for job in page:
                yield job

    def check(self, *, progress: Callable[[int, int], object] | None = None) -> Iterator[Finding]:
        """Test whether the unfinished jobs can continue with this code, and yield a `Finding` for each problem.

        Call it before you deploy. It reports each job that would be parked or would raise, and each handler that the
        journal knows but the code lacks.

        Each job is replayed as far as it had got. No effect, step or lookup runs, and nothing is written, but the
        handlers' other code does run. `progress` is called with the number of jobs checked so far and their total.
        """
        scope.reject_in_job(self._sessions, "check()")
        with self._without_writing():
            return iter(checking.check(self._sessions, progress))

    def _without_writing(self) -> contextlib.AbstractContextManager[Any]:
        """Open the journal read-only unless it is open. An ordinary first use would save the declarations."""
        if self._sessions.current() is not None or self._location == ":memory:":
            return contextlib.nullcontext()
        return self.override(self._location, readonly=True)

    async def check_async(self, *, progress: Callable[[int, int], object] | None = None) -> AsyncIterator[Finding]:
        """Act like `check` without blocking the event loop."""
        for finding in await in_thread(partial(self.check, progress=progress)):
            yield finding

    def audit(self, since: datetime | Duration, until: datetime | Duration | None = None) -> Iterator[Finding]:
        """Compare the journal with the providers' own records of a period, and yield a `Finding` for each difference.

        First register a function that lists those records, with `Effect.audit`. The `kind` of a finding is one of
        these:

        - `missing`: The journal says that the effect happened, but the provider has no record of it.
        - `duplicated`: The provider has several records of it.
        - `unknown`: The provider has a record that the journal did not send.
        - `found`: The effect is uncertain, failed or interrupted, but the provider has a record of it.

        Attempts within the app's `grace` of either end of the period are ignored, so let consecutive periods overlap.
        If the app has a `retention`, the audit starts no earlier than `grace` into the retention period.

        Nothing is written. The call reads all calls in the journal, and keeps the providers' records of the period in
        memory.

        Args:
            since: A `datetime` with a time zone, or a duration before now.
            until: The same. The default is now.

        Raises:
            ValueError: `since` is before the app's `retention`, the period is empty, or no effect has an audit function.
        """
        return iter(self._audit(since, until, None))

    async def audit_async(
        self, since: datetime | Duration, until: datetime | Duration | None = None
    ) -> AsyncIterator[Finding]:
        """Act like `audit`, but run async audit functions on the current event loop."""
        for finding in await in_thread(partial(self._audit, since, until, running_loop())):
            yield finding

    def _audit(self, since: Any, until: Any, loop: asyncio.AbstractEventLoop | None) -> list[Finding]:
        scope.reject_in_job(self._sessions, "audit()")
        with self._without_writing():
            return auditing.audit(self._sessions.get(), since, until, loop)

    # Running jobs

    def recover(self) -> Recovered:
        """Run all jobs that are due, new or interrupted, and then return. Use `worker` to run them continuously.

        It does not wait for sleeping jobs or for other workers. It also starts scheduled jobs that are due, and looks
        up interrupted effects that no job will call again.

        Plain handlers run in pool threads, or in the calling thread if `concurrency` is 1. Async handlers run on a
        background event loop. A job's failure is recorded and not raised.
        """
        scope.reject_in_job(self._sessions, "recover()")
        return Dispatcher(self._sessions, self._concurrency).recover()

    async def recover_async(self) -> Recovered:
        """Act like `recover`, but run async handlers on the current event loop.

        Cancelling the call stops the work in the same way as leaving a `worker` block.
        """
        scope.reject_in_job(self._sessions, "recover_async()")
        worker = Dispatcher(self._sessions, self._concurrency, running_loop())
        try:
            return await in_thread(worker.recover)
        except asyncio.CancelledError:
            await in_thread(worker.stop)
            raise

    @contextlib.contextmanager
    def worker(
        self,
        shutdown_timeout: Duration = SHUTDOWN_SECONDS,
        *,
        handlers: Iterable[str | Handler[Any, Any, Any]] | None = None,
        concurrency: int | None = None,
    ) -> Iterator[None]:
        """Run jobs in the background as they become due, for the duration of a `with` block.

        If the database cannot be reached, the worker logs that and keeps trying.

        Args:
            shutdown_timeout: On exit, each job is suspended at its next effect, step or wait, and running effects get
                this long to finish. After that they continue in the background, for as long as the process lives.
            handlers: The handlers whose jobs this worker runs; all by default. It still creates the jobs of every
                schedule, and runs `reconcile` lookups.
            concurrency: Overrides the app's `concurrency`.

        Raises:
            ValueError: A handler is unknown.
        """
        worker = self._new_worker(None, shutdown_timeout, handlers, concurrency)
        worker.start()
        try:
            yield
        finally:
            worker.stop()

    @contextlib.asynccontextmanager
    async def worker_async(
        self,
        shutdown_timeout: Duration = SHUTDOWN_SECONDS,
        *,
        handlers: Iterable[str | Handler[Any, Any, Any]] | None = None,
        concurrency: int | None = None,
    ) -> AsyncIterator[None]:
        """Act like `worker`, but run async handlers on the current event loop."""
        worker = self._new_worker(running_loop(), shutdown_timeout, handlers, concurrency)
        try:
            await in_thread(worker.start)
            yield
        finally:
            await in_thread(worker.stop)

    def _new_worker(self, loop: Any, shutdown_timeout: Any, handlers: Any, concurrency: Any) -> Dispatcher:
        slots = self._concurrency if concurrency is None else check_int(concurrency, "concurrency", 1)
        seconds = to_seconds(shutdown_timeout, "shutdown_timeout")
        names = None if handlers is None else self._handler_names(handlers)
        return Dispatcher(self._sessions, slots, loop, handlers=names, shutdown_seconds=seconds)

    def _handler_names(self, handlers: Any) -> set[str]:
        names = [each.name if isinstance(each, Handler) else each for each in check_iterable(handlers, "handlers")]
        for name in names:
            if name not in self._registry.handlers:
                raise ValueError(
                    f"unknown handler {name!r}; the app has: {', '.join(self._registry.handlers) or 'none'}"
                )
        return set(names)

    def lifespan(self, application: object = None) -> contextlib.AbstractAsyncContextManager[None]:
        """Run a worker for the lifetime of an ASGI application, as in `FastAPI(lifespan=app.lifespan)`."""
        return self.worker_async()


def _listed(sources: Any) -> Any:
    """Return an iterable as a list. A generator runs now, in the handler, where it may make calls of its own."""
    return list(sources) if isinstance(sources, Iterable) and not isinstance(sources, str | bytes) else sources
