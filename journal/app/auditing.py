"""`App.audit`: asks each recipient for its own records, and compares them with the journal."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterable, Callable, Iterable
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID

from journal._core.maintenance import comparison
from journal._core.validation import nanoseconds, to_deadline
from journal._text import format_time
from journal.app.decorators import EffectDefinition
from journal.app.session import Session
from journal.values import Finding
from recovery.retry import to_seconds


def audit(session: Session, since: Any, until: Any, loop: asyncio.AbstractEventLoop | None) -> list[Finding]:
    """Return the findings of all effects that have an audit function. Async ones run on `loop`, if it is given."""
    start, end = _check_period(session, since, until)
    statements = {}
    for name, effect in session.registry.callees.copy().items():
        if isinstance(effect, EffectDefinition) and effect.audit is not None:
            listed = _call(session, effect.audit, _moment(start), _moment(end), loop)
            statements[name] = comparison.Statement(
                _by_key(name, listed), nanoseconds(effect.grace_seconds(session.ctx))
            )
    if not statements:
        raise ValueError("no effect has an audit function; register one with @effect.audit")
    return list(comparison.compare(session.ctx.store, statements, start, end))


def _check_period(session: Session, since: Any, until: Any) -> tuple[int, int]:
    now = session.ctx.now()
    start = _to_time(since, "since", now)
    end = now if until is None else min(_to_time(until, "until", now), now)
    if start >= end:
        raise ValueError(f"since ({format_time(start)} UTC) must be before until and now ({format_time(end)} UTC)")
    periods = session.registry.periods
    if periods is not None and start < (oldest := now - periods.retention):
        raise ValueError(
            f"since ({format_time(start)} UTC) is before the retention period, so the journal may no longer know the "
            f"effects of that time; pass {format_time(oldest)} UTC or later"
        )
    return start, end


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

    return asyncio.run_coroutine_threadsafe(collect(), loop or session.background_loop()).result()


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
