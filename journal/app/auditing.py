"""`App.audit`: asks each provider for its own records, and compares them with the journal."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterable, Callable, Iterable
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID

from journal._codec.text import format_time
from journal._core.validation import nanoseconds, to_deadline
from journal.app._engine.queries import audit as comparison
from journal.app.decorators import EffectDefinition
from journal.app.session import Session
from journal.values import Finding
from recovery.retry import to_seconds


def audit(session: Session, since: Any, until: Any, loop: asyncio.AbstractEventLoop | None) -> list[Finding]:
    """Return the findings of all effects that have an audit function. Async ones run on `loop`, if it is given."""
    effects = {
        name: each for name, each in session.registry.callees.copy().items() if isinstance(each, EffectDefinition)
    }
    functions = {name: effect.audit for name, effect in effects.items() if effect.audit is not None}
    if not functions:
        raise ValueError("no effect has an audit function; register one with @effect.audit")
    graces = {name: nanoseconds(effects[name].grace_seconds(session.ctx)) for name in functions}
    start, end = _check_period(session, since, until, max(graces.values()))
    statements = {}
    for name, function in functions.items():
        listed = _call(session, function, _moment(start), _moment(end), loop)
        statements[name] = comparison.Statement(_by_key(name, listed), graces[name])
    findings = list(comparison.compare(session.ctx.store, statements, start, end))

    periods = session.registry.periods
    has_expired = periods is not None and start < session.ctx.now() - periods.retention
    if has_expired and any(finding.kind == "unknown" for finding in findings):
        raise ValueError(
            f"the effects of {format_time(start)} UTC expired during the audit, so the providers' records of them look "
            "unknown; pass a later time as since"
        )
    return findings


def _check_period(session: Session, since: Any, until: Any, grace: int) -> tuple[int, int]:
    """Return the period to compare. It starts late enough that no request of an expired effect can arrive in it."""
    now = session.ctx.now()
    start = _to_time(since, "since", now)
    end = now if until is None else min(_to_time(until, "until", now), now)
    if start >= end:
        raise ValueError(f"since ({format_time(start)} UTC) must be before until and now ({format_time(end)} UTC)")
    periods = session.registry.periods
    if periods is None:
        return start, end
    oldest = now - periods.retention
    if start < oldest or end <= oldest + grace:
        raise ValueError(
            f"the period from {format_time(start)} UTC starts before the retention period or ends within its first "
            f"`grace`, so the journal may no longer know its effects; start after {format_time(oldest + grace)} UTC"
        )
    return max(start, oldest + grace), end


def _to_time(value: Any, name: str, now: int) -> int:
    if isinstance(value, datetime):
        return to_deadline(value, name, now)
    return max(now - nanoseconds(to_seconds(value, name)), 0)


def _moment(at: int) -> datetime:
    return datetime.fromtimestamp(0, UTC) + timedelta(microseconds=at // 1_000)


def _call(
    session: Session,
    function: Callable[..., Any],
    since: datetime,
    until: datetime,
    loop: asyncio.AbstractEventLoop | None,
) -> Any:
    result = function(since, until)
    if not (inspect.isawaitable(result) or isinstance(result, AsyncIterable)):
        return result

    async def collect() -> Any:
        listed = await result if inspect.isawaitable(result) else result
        return [item async for item in listed] if isinstance(listed, AsyncIterable) else listed

    return asyncio.run_coroutine_threadsafe(collect(), session.choose_loop("audit", loop)).result()


def _by_key(name: str, listed: Any) -> dict[str | None, list[Any]]:
    problem = f"the audit function of {name!r} must yield pairs (idempotency_key, proof)"
    if not isinstance(listed, Iterable):
        raise TypeError(f"{problem}, but it returned {type(listed).__name__}")
    proofs: dict[str | None, list[Any]] = {}
    for item in listed:
        match item:
            case (UUID() as key, proof):  # A column of this type accepts the 32 digits.
                proofs.setdefault(key.hex, []).append(proof)
            case (str() | None as key, proof):
                proofs.setdefault(key, []).append(proof)
            case _:
                raise TypeError(f"{problem} whose key is a str or None, but it yielded {item!r}")
    return proofs
