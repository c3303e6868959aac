"""Times are `datetime` objects in UTC, although the journal stores and logs nanoseconds."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pydantic
import pytest

import journal
from journal import Accepted, Committed, EffectUnresolvedError, Envelope, Intent, Journal, NotPerformed, RetryAfter
from journal._base.codec.payloads import Codec
from journal._base.support.times import to_nanoseconds
from journal.errors import EffectConflictError
from tests.support.journals import leave_open
from tests.support.stubs import Clock, RecordingLogger, Stub, unused

NOW_NS = 1_700_000_000_123_456_789
ROUNDED_DOWN = datetime(2023, 11, 14, 22, 13, 20, 123_456, UTC)
ROUNDED_UP = datetime(2023, 11, 14, 22, 13, 20, 123_457, UTC)
MINUTE = timedelta(minutes=1)


class Report(pydantic.BaseModel):
    event: Committed


@pytest.fixture
def event(j: Journal, clock: Clock) -> Committed:
    clock.now = NOW_NS
    j.append("orders", 5, op_id="1", actor="ann")
    return next(j.read())


def envelope_of(event: Committed) -> Envelope[int]:
    return Envelope(event.data, event.sequence, event.op_id, event.actor, event.at_ns)


def test_event_has_a_datetime_and_its_exact_time(event: Committed) -> None:
    assert (event.at, event.at.tzinfo, event.at_ns) == (ROUNDED_DOWN, UTC, NOW_NS)
    assert envelope_of(event).at == ROUNDED_DOWN


@pytest.mark.parametrize("at_ns, year", [(10**40, 9999), (10**21, 9999), (-(10**21), 1)])
def test_time_that_datetime_cannot_hold_becomes_the_nearest_one(at_ns: int, year: int) -> None:
    assert Committed("orders", 1, 1, "1", "", at_ns, None).at.year == year


# Each digest is the one that 1.0.0rc7 has recorded for this request. They must never change.
REQUESTS: dict[str, tuple[Callable[[Committed], object], str]] = {
    "event": (lambda event: event, "fe3b5c9b3d3bcdea5ed54f64082d43e1"),
    "in-dict": (lambda event: {"cause": event}, "d0287d31f5012a45186e06be6916b974"),
    "json": (msgspec.json.encode, "3b590168d126106199bba8a1a0569dc0"),
    "model": (lambda event: Report(event=event), "be5a93a577e0209cabca8f3afb7a8e1b"),
    "envelope": (envelope_of, "65825250470522f585dac74b6e4490b5"),
    "envelope-json": (lambda event: msgspec.json.encode(envelope_of(event)), "b3e617f4266e83537068ffaf2e851d4f"),
}


def test_unfinished_effects_whose_requests_contain_an_event_continue_after_an_upgrade(
    j: Journal, event: Committed, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as as_in_rc7:
        as_in_rc7.setattr(Codec, "fingerprint", lambda _, digest: bytes.fromhex(digest))
        for key, (_, digest) in REQUESTS.items():
            leave_open(j, key, request=digest)

    for key, (request_of, _) in REQUESTS.items():
        outcome = j.effect(key, run=unused(), reconcile=Stub("found"), request=request_of(event))
        assert outcome == Accepted("found", "reconcile")


# These requests name the event's time, which was `at` until 1.0.0rc8.
RENAMED_REQUESTS: dict[str, tuple[Callable[[Committed], object], str]] = {
    "repr": (repr, "9c7f91479880ad2a9793ad5d57c85c7d"),
    "vars": (vars, "745b2cc61a0e38d8624af907b72abbfa"),
    "model-json": (lambda event: Report(event=event).model_dump_json(), "4d3f9e39f2df462a44dabdc352fa58fd"),
    "envelope-repr": (lambda event: repr(envelope_of(event)), "d2314d226f155c968092ec6cbc139560"),
}


@pytest.mark.parametrize("request_of, digest", RENAMED_REQUESTS.values(), ids=RENAMED_REQUESTS)
def test_request_that_shows_an_events_fields_is_a_conflict_after_an_upgrade(
    j: Journal, event: Committed, monkeypatch: pytest.MonkeyPatch, request_of: Callable[..., object], digest: str
) -> None:
    with monkeypatch.context() as as_in_rc7:
        as_in_rc7.setattr(Codec, "fingerprint", lambda _, digest: bytes.fromhex(digest))
        leave_open(j, "charge", request=digest)

    with pytest.raises(EffectConflictError):
        j.effect("charge", run=unused(), reconcile=unused(), request=request_of(event))


def test_event_can_be_rebuilt_from_its_vars_or_its_repr(event: Committed) -> None:
    assert Committed(**vars(event)) == event
    assert eval(repr(event)) == event
    assert eval(repr(envelope_of(event))) == envelope_of(event)


def test_end_of_a_grace_period_is_rounded_up(j: Journal, event: Committed, clock: Clock) -> None:
    run = Stub(TimeoutError(), "paid")

    def intents(_: Committed) -> list[Intent]:
        return [Intent("charge", run, reconcile=Stub(NotPerformed()), grace=MINUTE)]

    j.recover(0, intents=intents)
    stop = j.recover(0, intents=intents).stopped
    assert stop is not None
    assert isinstance(stop.error, EffectUnresolvedError)
    assert stop.retry_at == stop.error.retry_at == ROUNDED_UP + MINUTE

    clock.now = to_nanoseconds(ROUNDED_UP + MINUTE)
    assert j.recover(0, intents=intents) >= event.position


def test_end_of_a_providers_delay_is_rounded_up(path: Any) -> None:
    def intents(_: Committed) -> list[Intent]:
        return [Intent("mail", Stub(RetryAfter(MINUTE)), idempotent="forever")]

    with journal.open(path, create=True, clock=lambda: NOW_NS) as j:
        j.append("orders", 5, op_id="1")
        stop = j.recover("mails", intents=intents, start="beginning").stopped
        (cursor,) = j.admin.status().cursors

    assert stop is not None
    assert stop.retry_at == cursor.retry_at == ROUNDED_UP + MINUTE


def test_log_line_of_a_move_has_nanoseconds(path: Any) -> None:
    log = RecordingLogger()
    with journal.open(path, create=True, clock=lambda: NOW_NS, logger=log) as j:
        j.append("orders", 5, op_id="1")
        j.save_cursor("export", 0)
        move = j.admin.move_cursor("export", "end", actor="ann", reason="not needed")

    assert move.oldest_at == ROUNDED_DOWN
    assert log.only("operator_action").values["result"]["oldest_at"] == NOW_NS
