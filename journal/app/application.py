"""`App`: declarations, lazy opening and the entry points for workers."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterator
from datetime import timedelta
from functools import partial
from itertools import islice
from typing import Any, Final, Literal, ParamSpec, Protocol, Self, TypeVar, overload

from journal import sync
from journal._codec.payloads import Codec
from journal._core.jobs import queue, waits
from journal._core.jobs.execution import declaration
from journal._core.jobs.options import HandlerSpec, Policy
from journal._core.jobs.reading import info_of, list_jobs
from journal._core.log.schemas import Schema
from journal._core.requests import Steps
from journal._core.validation import check_function, check_int, check_stream
from journal._records import STATUSES
from journal._runtime.async_driver import running_loop
from journal._store import PAGE_RECORDS
from journal.app.decorators import Effect, EffectDefinition, StepDefinition, durations, exception_types
from journal.app.functions import Function
from journal.app.handlers import Handler, typed_info
from journal.app.registry import Registry
from journal.app.session import PendingEvent, Session, Sessions, in_thread
from journal.app.worker.dispatcher import SHUTDOWN_SECONDS, Worker
from journal.values import JobInfo, Recovered
from recovery.retry import Retry, to_seconds

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")
Hook = TypeVar("Hook", bound=Callable[[JobInfo], contextlib.AbstractContextManager[Any]])
LookupHook = TypeVar("LookupHook", bound=Callable[[], contextlib.AbstractContextManager[Any]])
Duration = float | timedelta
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
        grace: How long after an attempt its request may still reach the recipient. A lookup that finds nothing counts
            only after this time. Each effect can override it.
        retention: How long to keep a finished job's content before a worker or `recover` erases it. By default, the
            content is kept forever.
        **options: The other options of `journal.open`.
    """

    def __init__(
        self,
        location: str | os.PathLike[str],
        *,
        concurrency: int = 8,
        grace: Duration = 60,
        retention: Duration | None = None,
        **options: Any,
    ) -> None:
        self._configure(location, concurrency, {"grace": grace, "inline_reconcile": True, **options})
        self._codec = Codec(options.get("enc_hook"), options.get("dec_hook"))
        self._sessions = Sessions(self._open, self._prepare)
        self._registry = Registry(self._sessions)
        if retention is not None:
            self._registry.retention_seconds = to_seconds(retention, "retention")
        self._definitions: dict[str, StepDefinition] = {}
        self._handler_options: dict[str, dict[str, Any]] = {}

    def _configure(self, location: str | os.PathLike[str], concurrency: int, options: dict[str, Any]) -> None:
        inspect.signature(sync.open).bind(location, **options)
        checked = location, check_int(concurrency, "concurrency", 1), options | durations(**options)
        self._location, self._concurrency, self._options = checked

    def _check_types(self) -> None:
        for definition in list(self._definitions.values()):
            definition.function.check_types(definition.stored, is_final=True)
        for function in list(self._registry.handlers.values()):
            function.check_types([*function.signature.parameters][:1], is_final=True)

    def _open(self) -> sync.Journal:
        self._check_types()
        return sync.open(self._location, **self._options)

    def _prepare(self, session: Session) -> None:
        self._check_types()
        ctx, default, handlers = session.ctx, session.handle.hooks.schema, {}
        for name, function in self._registry.handlers.copy().items():
            annotation = function.codec(next(iter(function.signature.parameters))).type
            schema = default if annotation is Any else Schema(ctx.codec, annotation, default.upcasts, ctx.redact)
            handlers[name] = HandlerSpec(name, schema=schema, **self._handler_options[name])
        if ctx.store.owner:
            session.run(queue.register(ctx, list(handlers.values())))
        session.handlers = handlers

    @property
    def journal(self) -> sync.Journal:
        """The open `Journal`."""
        return self._sessions.get().journal

    def close(self) -> None:
        """Stop this process's workers, wait for running effects and close the journal.

        Raises:
            RuntimeError: Closing would deadlock, because it was called from a job, an effect, a worker's event loop, or
                a signal handler that interrupted `recover`.
        """
        self._sessions.close()

    async def close_async(self) -> None:
        """Act like `close` without blocking the event loop."""
        await in_thread(self.close)

    @contextlib.contextmanager
    def override(self, location: str | os.PathLike[str], **options: Any) -> Iterator[Self]:
        """Use another location, and options such as `clock` or `concurrency`, within a test's `with` block.

        The app is closed at both ends of the block.
        """
        original = self._location, self._concurrency, self._options
        self.close()
        self._configure(location, options.pop("concurrency", self._concurrency), self._options | options)
        try:
            yield self
        finally:
            self._configure(*original)
            self.close()

    @overload
    def effect(self, function: Callable[P, R], /) -> Effect[P, R]: ...
    @overload
    def effect(
        self,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        idempotent: bool | Duration = False,
        retry: Retry = _DEFAULT_RETRY,
        not_performed: ExceptionTypes = (),
        permanent: ExceptionTypes = (),
        on_uncertain: Literal["park", "raise", "continue"] = "park",
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
        exclude: Collection[str] = (),
    ) -> Callable[[Callable[P, R]], Effect[P, R]]: ...
    def effect(
        self,
        function: Any = None,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        idempotent: bool | Duration = False,
        retry: Retry = _DEFAULT_RETRY,
        not_performed: ExceptionTypes = (),
        permanent: ExceptionTypes = (),
        on_uncertain: Literal["park", "raise", "continue"] = "park",
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
        exclude: Collection[str] = (),
    ) -> Any:
        """Declare a function that acts on another system. It runs at most once per key, unless it is idempotent.

        Args:
            function: The function, if the decorator is used without options.
            name: Unique among effects and steps; the function's name by default. A changed name is a new effect.
            key: A function that takes any of the effect's arguments by name, and returns a key part or a tuple of
                parts. The key is then `(name, *parts)`. The default key, `(handler, epoch, id, name)`, identifies the
                job and so allows one call per job.
            idempotent: `True` if a failed or interrupted attempt is safe to repeat. A duration allows repeats for that
                long after the first attempt.
            retry: The retry schedule for the function and its `reconcile` lookup. A call outside a job makes only one
                attempt.
            not_performed: Exception types that prove that nothing happened, so that the effect may run again.
            permanent: Exception types that are a final refusal. The call raises `EffectFailedError`, and does so again
                each time the handler is replayed.
            on_uncertain: The action if the outcome is uncertain. "park" parks the job, "raise" raises
                `EffectUncertainError`, and "continue" returns `None`. Outside a job, "park" raises too.
            grace: Overrides the app's `grace` for this effect.
            run_timeout: Overrides the app's `run_timeout` for this effect. See `Journal.effect`.
            exclude: Arguments that are neither stored nor compared between calls, such as clients and secrets. If any
                other argument differs between calls for a key, the later call raises `EffectConflictError`. An excluded
                `str` of 8 or more characters is also masked in stored and logged error text.

        Raises:
            TypeError: An annotation cannot be stored, or `key` or `exclude` names an unknown argument.
            ValueError: The name is taken, or an option is out of range.
        """
        if on_uncertain not in ("park", "raise", "continue"):
            raise ValueError(f"on_uncertain must be 'park', 'raise' or 'continue', not {on_uncertain!r}")
        errors = exception_types(not_performed, "not_performed"), exception_types(permanent, "permanent")

        def decorate(plain: Any) -> Any:
            function = Function(plain, name, self._codec)
            policy = Policy(function.name, key is not None, _check_retry(retry), *errors, on_uncertain)
            return self._declare(
                EffectDefinition(
                    function, policy, key, exclude, idempotent=idempotent, grace=grace, run_timeout=run_timeout
                )
            )

        return decorate if function is None else decorate(function)

    @overload
    def step(self, function: Callable[P, R], /) -> Callable[P, R]: ...
    @overload
    def step(
        self,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        retry: Retry = _DEFAULT_RETRY,
        exclude: Collection[str] = (),
    ) -> Callable[[Callable[P, R]], Callable[P, R]]: ...
    def step(
        self,
        function: Any = None,
        *,
        name: str | None = None,
        key: Callable[..., Any] | None = None,
        retry: Retry = _DEFAULT_RETRY,
        exclude: Collection[str] = (),
    ) -> Any:
        """Declare a computation whose result is recorded after it has run, such as a model call or a random ID.

        A crash can repeat a step. In a job, any exception from it is retried. The options are those of `effect`.
        """

        def decorate(plain: Any) -> Any:
            function = Function(plain, name, self._codec)
            policy = Policy(function.name, key is not None, _check_retry(retry))
            return self._declare(StepDefinition(function, policy, key, exclude))

        return decorate if function is None else decorate(function)

    def _declare(self, definition: StepDefinition) -> Any:
        name = definition.function.name
        definition.function.check_types(definition.stored, is_final=False)
        if self._definitions.setdefault(name, definition) is not definition:
            raise ValueError(f"an effect or step named {name!r} is already declared; pass a unique name=")
        if isinstance(definition, EffectDefinition):
            self._registry.effects[name] = definition
        self._registry.declared.add(declaration(definition.kind, name, definition.policy.is_keyed))
        self._sessions.version += 1
        return definition.wrap(self._sessions)

    def handler(
        self,
        stream: str,
        *,
        name: str | None = None,
        start: Literal["beginning", "end"] | None = None,
        ordered_by: Callable[[Any], Any] | None = None,
        retry: Retry = _DEFAULT_RETRY,
    ) -> _HandlerDecorator:
        """Declare a durable function that runs once for each operation of a stream.

        A job resumes by running the function again from the top. Recorded effects, steps and waits return at once, and
        all other code must be repeatable.

        Args:
            stream: The stream. Its operations are decoded as the annotation of the function's argument.
            name: Unique among handlers; the function's name by default.
            start: Where a new handler starts if its stream already has operations. It requires `name`. If such a
                handler has no `start`, the app's next use raises `ValueError`.
            ordered_by: A function of the operation. Jobs for which it returns equal values run one at a time, in log
                order.
            retry: The schedule for exceptions from the function's own code.

        Raises:
            TypeError: The function does not take one argument, or an annotation cannot be stored.
            ValueError: The name is taken, or `start` is invalid or lacks `name`.
        """
        if callable(stream):
            raise TypeError('handler needs the name of a stream, as in @app.handler("orders")')
        options = {
            "stream": check_stream(stream),
            "start": start,
            "ordered_by": ordered_by,
            "retry": _check_retry(retry),
        }
        if start not in (None, "beginning", "end"):
            raise ValueError(f"start must be 'beginning' or 'end', not {start!r}")
        if start is not None and name is None:
            raise ValueError(
                f"start={start!r} requires name=, so that renaming the function cannot repeat or skip jobs"
            )
        if ordered_by is not None:
            check_function(ordered_by, "ordered_by", ("operation",))

        def decorate(plain: Any) -> Any:
            function = Function(plain, name, self._codec)
            check_function(plain, f"handler {function.name!r}", ("operation",), is_async=True)
            function.check_types([*function.signature.parameters][:1], is_final=False)
            if function.name in self._handler_options:
                raise ValueError(f"a handler named {function.name!r} is already declared; pass a unique name=")
            self._handler_options[function.name] = options
            self._registry.handlers[function.name] = function
            self._sessions.version += 1
            return Handler(self._sessions, function, stream)

        return decorate

    def around_job(self, hook: Hook) -> Hook:
        """Register a function that takes a `JobInfo` and returns a context manager for each execution of a job.

        The context manager runs in the handler's thread or task. It sees the handler's exceptions but cannot suppress
        them, and exits normally if the job is suspended. An exception from the context manager is treated as if the
        handler had raised it.
        """
        check_function(hook, "hook", ("job",))
        self._registry.hooks.append(hook)
        return hook

    def around_lookup(self, hook: LookupHook) -> LookupHook:
        """Register a function whose context manager wraps each `reconcile` lookup that a worker runs outside a job.

        It also wraps an effect that a worker sends again outside a job, at an operator's request.
        The context manager runs in the lookup's thread or task, and does not see the lookup's exceptions.
        """
        check_function(hook, "hook", ())
        self._registry.lookup_hooks.append(hook)
        return hook

    def current_job(self) -> JobInfo | None:
        """Return the calling handler's job. Return `None` outside a job, and inside an effect, step or lookup."""
        scope = self._sessions.scope()
        return info_of(scope.execution.claim) if scope else None

    def sleep(self, name: str, duration: Duration) -> None:
        """Suspend the current job for a duration, without holding a thread.

        The wake-up time is recorded at the first call, and does not change when the handler is replayed.

        To sleep until a given time, pass `max(when - datetime.now(UTC), timedelta())`.

        Raises:
            ValueError: The duration is negative. A replay ignores the duration.
            RuntimeError: There is no current job, or this execution has already used the name.
        """
        self._sessions.call(self._wait(waits.sleep, name, duration))

    def sleep_async(self, name: str, duration: Duration) -> Coroutine[Any, Any, None]:
        """Act like `sleep` in an async handler."""
        return self._sessions.call_async("sleep_async", self._wait(waits.sleep, name, duration))

    def wait_for(self, name: str, *, timeout: Duration | None = None, returns: Any = None, default: Any = ...) -> Any:
        """Suspend the current job until `Job.deliver` supplies a value, and return it as the type `returns`.

        If the timeout expires first, the call returns `default`, and a later delivery has no effect.

        Raises:
            WaitTimeoutError: The timeout expired and there is no default.
            TypeError: The delivered value does not match `returns`.
            RuntimeError: There is no current job, or this execution has already used the name.
        """
        return self._sessions.call(self._wait(waits.wait_for, name, timeout, returns, default))

    def wait_for_async(
        self, name: str, *, timeout: Duration | None = None, returns: Any = None, default: Any = ...
    ) -> Coroutine[Any, Any, Any]:
        """Act like `wait_for` in an async handler."""
        build = self._wait(waits.wait_for, name, timeout, returns, default)
        return PendingEvent(self._sessions.call_async("wait_for_async", build))

    def _wait(self, wait: Callable[..., Steps[Any]], *arguments: Any) -> Callable[..., Steps[Any]]:
        if self._sessions.scope() is None:
            raise RuntimeError(
                f"{wait.__name__}() was called outside a job; call it from a handler, not an effect or step"
            )
        return lambda _, execution: wait(execution, *arguments)

    def jobs(
        self, *, handler: str | Handler[Any, Any, Any] | None = None, status: str | None = None
    ) -> Iterator[JobInfo]:
        """Iterate over jobs in log order. A job whose status changes meanwhile may be missed or appear twice.

        Raises:
            ValueError: The status is unknown.
        """
        if status not in (None, *STATUSES):
            raise ValueError(f"status must be one of {', '.join(STATUSES)}, not {status!r}")
        name = handler.name if isinstance(handler, Handler) else handler
        rows = list_jobs(self._sessions.get().handle.store, name, STATUSES if status is None else [status])
        return (typed_info(row, self._registry.handlers.get(row.record.handler)) for row in rows)

    async def jobs_async(
        self, *, handler: str | Handler[Any, Any, Any] | None = None, status: str | None = None
    ) -> AsyncIterator[JobInfo]:
        """Act like `jobs` without blocking the event loop."""
        jobs = await in_thread(partial(self.jobs, handler=handler, status=status))
        while page := await in_thread(lambda: list(islice(jobs, PAGE_RECORDS))):
            for job in page:
                yield job

    def recover(self) -> Recovered:
        """Run jobs until no work is due, without waiting for timers or other workers.

        This also reconciles interrupted effects that were called outside a job.

        Plain handlers run in pool threads, or in the calling thread if `concurrency` is 1. Async handlers run on a
        background event loop. A job's failure is recorded and not raised.
        """
        self._sessions.reject_in_job("recover()")
        return Worker(self._registry, self._concurrency).recover()

    async def recover_async(self) -> Recovered:
        """Act like `recover`, but run async handlers on the current event loop.

        Cancelling the call stops the work in the same way as leaving a `worker` block.
        """
        self._sessions.reject_in_job("recover_async()")
        await self._sessions.get_async()
        worker = Worker(self._registry, self._concurrency, running_loop())
        try:
            return await in_thread(worker.recover)
        except asyncio.CancelledError:
            await in_thread(worker.stop)
            raise

    @contextlib.contextmanager
    def worker(self, shutdown_timeout: Duration = SHUTDOWN_SECONDS) -> Iterator[None]:
        """Run the work of `recover` continuously in the background, for the duration of a `with` block.

        On exit, each job is suspended at its next effect, step or wait. Running effects get `shutdown_timeout` to
        finish. After that they continue in the background, for as long as the process lives.
        """
        worker = Worker(self._registry, self._concurrency, None, to_seconds(shutdown_timeout, "shutdown_timeout"))
        worker.start()
        try:
            yield
        finally:
            worker.stop()

    @contextlib.asynccontextmanager
    async def worker_async(self, shutdown_timeout: Duration = SHUTDOWN_SECONDS) -> AsyncIterator[None]:
        """Act like `worker`, but run async handlers on the current event loop."""
        seconds = to_seconds(shutdown_timeout, "shutdown_timeout")
        await self._sessions.get_async()
        worker = Worker(self._registry, self._concurrency, running_loop(), seconds)
        try:
            await in_thread(worker.start)
            yield
        finally:
            await in_thread(worker.stop)

    def lifespan(self, application: object = None) -> contextlib.AbstractAsyncContextManager[None]:
        """Run a worker for the lifetime of an ASGI application, as in `FastAPI(lifespan=app.lifespan)`."""
        return self.worker_async()


def _check_retry(retry: object) -> Retry:
    if not isinstance(retry, Retry):
        raise TypeError(f"retry must be a Retry, such as Retry(attempts=3), not {retry!r}")
    return retry
