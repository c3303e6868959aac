"""The objects behind `App.effect` and `App.step`, which turn a function's arguments into a core call."""

from __future__ import annotations

import functools
import random
from collections.abc import Callable, Collection
from functools import partial
from typing import Any, Final, ParamSpec, Protocol, TypeVar

import msgspec

from journal._codec.keys import decode_key
from journal._codec.payloads import TypeMismatchError, ValueRejectedError
from journal._core.effects import steps
from journal._core.effects.protocol import EffectCall, new_call
from journal._core.jobs import calls
from journal._core.jobs.execution import Execution
from journal._core.jobs.options import Policy
from journal._core.requests import Context, Steps
from journal._limits import VALUE_BYTES_MAX
from journal._records import AT_MOST_ONCE, IDEMPOTENT
from journal._store import Row
from journal.app.functions import Function, is_async, mark_async
from journal.app.session import Session, Sessions
from journal.errors import Key, NotPerformed
from recovery import Intent
from recovery.retry import to_seconds

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)
F = TypeVar("F", bound=Callable[..., Any])


class Effect(Protocol[P, R_co]):
    """The type of a function that is decorated with `App.effect`."""

    __name__: str

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Run the effect unless it has an outcome, and return the function's result."""

    def reconcile(self, lookup: F, /) -> F:
        """Register the function that looks up an open intent at the recipient, and return it unchanged.

        It takes any of the effect's arguments by name. It returns the effect's result, returns `None` if the outcome is
        unknown, or raises `NotPerformed`. The last two count only after `grace`. Any other exception is a failed lookup.

        Raises:
            TypeError: It names an unknown argument, or is `async def` although the effect is not.
            ValueError: The effect already has a lookup.
        """


class StepDefinition:
    """A declared step.

    Attributes:
        stored: The parameters whose values are stored.
    """

    kind = "step"

    def __init__(self, function: Function, policy: Policy, key: Any, exclude: Collection[str]) -> None:
        exclude = [exclude] if isinstance(exclude, str) else list(exclude)
        function.check_names(exclude, "exclude")
        if key is not None and is_async(key):
            raise TypeError(f"key of {function.name!r} must be a plain function, not an async def")
        self.function = function
        self._excluded = exclude
        self._key = key
        self._key_names = [] if key is None else function.names_taken_by(key, "key")
        self.policy = msgspec.structs.replace(
            policy, has_excluded=bool(exclude), key_uses_excluded=any(name in exclude for name in self._key_names)
        )
        self._bound = [name for name in function.signature.parameters if name not in exclude]
        self.stored = self._bound if self.kind == "effect" else []

    def wrap(self, sessions: Sessions) -> Any:
        """Return the function that replaces the decorated one."""
        function = self.function

        # Not an async def: a job has to know about a call even if it is never awaited.
        @functools.wraps(function.call)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            bound = function.signature.bind(*args, **kwargs)
            bound.apply_defaults()
            build = partial(self._call, partial(function.call, *args, **kwargs), bound.arguments)
            return sessions.call_async(function.name, build) if function.is_async else sessions.call(build)

        return mark_async(wrapper) if function.is_async else wrapper

    def _key_for(self, arguments: dict[str, Any], execution: Execution | None) -> Key:
        name = self.function.name
        if self._key is not None:
            parts = self._key(**{name: arguments[name] for name in self._key_names})
            return (name, *parts) if isinstance(parts, tuple) else (name, parts)
        if execution is None:
            raise RuntimeError(
                f"{self.kind} {name!r} was called outside a job; start the handler with submit() and make the call in its "
                "thread, or declare key= to identify a direct call"
            )
        return execution.job.handler, execution.job.epoch, execution.job.op_id, name

    def _hide_secrets(self, arguments: dict[str, Any], session: Session, execution: Execution | None) -> Context:
        """Return a context that masks excluded arguments in error text. The rest of the execution masks them too."""
        if not self._excluded:
            return session.ctx
        mask = _SecretMask([arguments[name] for name in self._excluded], (execution or session).ctx.redact)
        ctx = msgspec.structs.replace(session.ctx, redact=mask)
        if execution is not None:
            execution.ctx = ctx
        return ctx

    def _call(self, run: Any, arguments: dict[str, Any], session: Session, execution: Execution | None) -> Steps[Any]:
        key, returns = self._key_for(arguments, execution), self.function.codec("return").type
        ctx = self._hide_secrets(arguments, session, execution)
        try:
            request = ctx.codec.fingerprint({name: arguments[name] for name in self._bound})
        except TypeError as error:
            raise TypeError(
                f"an argument of {self.function.name!r} cannot be compared: {error}; use exclude="
            ) from error
        if execution is None:
            return (yield from steps.step(ctx, key, self._body(run), returns, request=request))
        return (
            yield from calls.job_step(execution, self.policy, key, self._body(run), returns=returns, request=request)
        )

    def _body(self, run: Callable[[], Any]) -> Callable[[], Any]:
        """Wrap a partial in a plain function, whose signature the core checks much faster."""

        async def run_async() -> Any:
            return await run()

        return run_async if self.function.is_async else lambda: run()  # noqa: PLW0108 - see the docstring


class EffectDefinition(StepDefinition):
    """A declared effect."""

    kind = "effect"

    def __init__(self, *common: Any, idempotent: Any, grace: Any, run_timeout: Any) -> None:
        super().__init__(*common)
        self._guarantee = AT_MOST_ONCE if idempotent is False else IDEMPOTENT
        self._durations: dict[str, Any] = durations(grace=grace, run_timeout=run_timeout)
        if not isinstance(idempotent, bool):
            self._durations["idempotency_window"] = to_seconds(idempotent, "idempotent", allow_zero=False)
        self._lookup: Any = None
        self._lookup_names: list[str] = []
        self._is_lookup_async = False

    def wrap(self, sessions: Sessions) -> Any:
        """Return the `Effect` that replaces the decorated function."""
        wrapper = super().wrap(sessions)
        wrapper.reconcile = self._set_lookup
        return wrapper

    def _set_lookup(self, lookup: F) -> F:
        names = self.function.names_taken_by(lookup, "reconcile")
        if is_async(lookup) and not self.function.is_async:
            raise TypeError(f"effect {self.function.name!r} is a plain function, so its reconcile must be one too")
        if self._lookup is not None:
            raise ValueError(f"effect {self.function.name!r} already has a reconcile function; remove one of them")
        self._lookup, self._lookup_names, self._is_lookup_async = lookup, names, is_async(lookup)
        return lookup

    def _call(self, run: Any, arguments: dict[str, Any], session: Session, execution: Execution | None) -> Steps[Any]:
        key = self._key_for(arguments, execution)
        encoded, request = {}, {}
        for name in self.stored:
            try:
                data, request[name] = self.function.codec(name).dump(arguments[name], VALUE_BYTES_MAX)
            except ValueRejectedError as error:
                raise TypeError(
                    f"argument {name!r} of {self.function.name!r} cannot be stored: {error}; "
                    "if it is a client or a secret, name it in exclude="
                ) from error
            encoded[name] = msgspec.Raw(data)
        ctx = self._hide_secrets(arguments, session, execution)
        call = self._new_call(ctx, key, self._body(run), arguments.__getitem__, request)
        if execution is None:
            return (yield from calls.DirectCall(call, self.policy, msgspec.json.encode(encoded)).run())
        return (yield from calls.JobCall(call, self.policy, msgspec.json.encode(encoded), execution).run())

    def check_stored(self, session: Session, row: Row) -> Steps[None]:
        """Return a generator that reconciles the call in `row`, or runs it if an operator asked for a resend."""
        stored = msgspec.json.decode(row.record.arguments or b"{}", type=dict[str, msgspec.Raw])
        if not row.record.resend and not stored.keys() >= set(self._lookup_names):
            return calls.skip_lookup(row, session.ctx.now())

        def argument(name: str) -> Any:
            return self.function.codec(name).load(bytes(stored[name]))

        def resend() -> Any:
            try:
                self.function.check_names(stored, "the stored call")
                bound = self.function.signature.bind_partial()
                bound.arguments.update({name: argument(name) for name in stored})
                self.function.signature.bind(*bound.args, **bound.kwargs)
            except (TypeError, TypeMismatchError) as error:
                raise NotPerformed(f"the stored arguments no longer fit the function: {error}") from error
            return self.function.call(*bound.args, **bound.kwargs)

        call = self._new_call(session.ctx, decode_key(row.record.key), self._body(resend), argument, None)
        return calls.StoredCall(call, self.policy).run(row, random.random())  # noqa: S311 - jitter

    def _new_call(self, ctx: Context, key: Key, run: Any, argument: Callable[[str], Any], request: Any) -> EffectCall:
        def look_up(_: object) -> Any:
            return self._lookup(**{name: argument(name) for name in self._lookup_names})

        async def look_up_async(signal: object) -> Any:
            return await look_up(signal)

        reconcile = None if self._lookup is None else look_up_async if self._is_lookup_async else look_up
        intent = Intent(key, run, reconcile, request, self.function.codec("return").type, **self._durations)
        return new_call(ctx, intent, self._guarantee)


def durations(**options: Any) -> dict[str, float]:
    """Return the `grace`, `run_timeout` and `wait_timeout` of `options` in seconds, omitting any that are unset."""
    names = [name for name in ("grace", "run_timeout", "wait_timeout") if options.get(name) is not None]
    return {name: to_seconds(options[name], name, allow_zero=name != "run_timeout") for name in names}


def exception_types(value: Any, option: str) -> tuple[type[Exception], ...]:
    """Convert one exception class, or several, to a tuple. `option` names the argument in the `TypeError`."""
    types = tuple(value) if isinstance(value, tuple | list | set) else (value,)
    if not all(isinstance(member, type) and issubclass(member, Exception) for member in types):
        raise TypeError(f"{option} must be a subclass of Exception or a tuple of them, not {value!r}")
    return types


_SECRET_CHARS_MIN: Final = 8
"""A shorter string would also match ordinary words and numbers."""


class _SecretMask:
    """A `redact` function that masks the strings among some values, and then applies another `redact` function."""

    def __init__(self, values: list[Any], redact: Callable[[str], str] | None) -> None:
        self.secrets: set[str] = {
            value for value in values if isinstance(value, str) and len(value) >= _SECRET_CHARS_MIN
        }
        self.redact: Callable[[str], str] | None = redact
        if isinstance(redact, _SecretMask):  # Merge them, because a job can make more calls than the recursion limit.
            self.secrets |= redact.secrets
            self.redact = redact.redact

    def __call__(self, text: str) -> str:
        """Return the masked text."""
        for secret in sorted(self.secrets, key=len, reverse=True):
            text = text.replace(secret, "***").replace(repr(secret)[1:-1], "***")
        return text if self.redact is None else self.redact(text)
