"""Tests of `OpenTelemetryLogger` with the real SDK."""

import asyncio
import contextlib
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.trace import StatusCode

import journal
from journal import Accepted, EffectUnresolvedError
from journal.contrib.opentelemetry import OpenTelemetryLogger
from tests.integration.observation.telemetry import Telemetry


@pytest.fixture
def telemetry() -> Iterator[Telemetry]:
    with contextlib.closing(Telemetry()) as providers:
        yield providers


def time_out() -> None:
    raise TimeoutError("no answer")


def test_span_has_the_exact_text_of_a_key_with_control_characters(tmp_path: Path, telemetry: Telemetry) -> None:
    with journal.open(tmp_path / "journal", create=True, logger=telemetry.logger()) as j:
        j.effect("mail\n7", run=lambda: "sent")

    (span,) = telemetry.spans
    assert span.attributes is not None
    assert span.attributes["journal.effect.key"] == "mail\n7"


def test_run_and_reconcile_create_spans_in_the_callers_trace(tmp_path: Path, telemetry: Telemetry) -> None:
    with journal.open(tmp_path / "journal", create=True, logger=telemetry.logger()) as j:
        with telemetry.tracers.get_tracer("test").start_as_current_span("request") as request:
            with pytest.raises(EffectUnresolvedError):
                j.effect(("mail", 7), run=time_out, reconcile=lambda: None)
            for _ in range(2):
                j.effect(("mail", 7), run=time_out, reconcile=lambda: "msg-7")
        journal_id = j.journal_id

    unresolved, accepted, _ = telemetry.spans
    assert unresolved.status.status_code is StatusCode.ERROR
    assert unresolved.attributes is not None
    assert unresolved.attributes["error.type"] == "TimeoutError"
    assert accepted.parent == request.get_span_context()
    assert accepted.attributes == {
        "journal.id": journal_id,
        "journal.position": 3,
        "journal.effect.key": '["mail",7]',
        "journal.effect.attempt": 1,
        "journal.effect.outcome": "accepted",
        "journal.effect.via": "reconcile",
    }
    assert accepted.start_time is not None
    assert accepted.end_time is not None
    assert accepted.start_time <= accepted.end_time
    assert telemetry.counts("journal.effect.outcomes") == {"unresolved": 1, "accepted": 1, "reused": 1}
    assert telemetry.counts("journal.effect.duration") == {"unresolved": 1, "accepted": 1}


def test_failed_reconcile_records_a_duration(tmp_path: Path, telemetry: Telemetry) -> None:
    with journal.open(tmp_path / "journal", create=True, logger=telemetry.logger()) as j:
        for _ in range(2):
            with pytest.raises(EffectUnresolvedError):
                j.effect("mail-7", run=time_out, reconcile=time_out)

    assert telemetry.counts("journal.effect.duration") == {"unresolved": 2}


def test_histogram_has_subsecond_buckets(tmp_path: Path, telemetry: Telemetry) -> None:
    with journal.open(tmp_path / "journal", create=True, logger=telemetry.logger()) as j:
        j.run_effect("mail-7", lambda: "msg-7")

    (point,) = telemetry.points("journal.effect.duration")
    assert point.count == 1
    assert len([bound for bound in point.explicit_bounds if bound < 1]) > 5


def test_manual_resolution_is_counted_without_a_span(tmp_path: Path, telemetry: Telemetry) -> None:
    with journal.open(tmp_path / "journal", create=True, logger=telemetry.logger()) as j:
        with pytest.raises(EffectUnresolvedError):
            j.effect("mail-7", run=time_out, reconcile=lambda: None)
        j.admin.resolve("mail-7", Accepted("msg-7"), expected_position=2, actor="ann", reason="seen in the outbox")

    assert len(telemetry.spans) == 1
    assert telemetry.counts("journal.effect.outcomes") == {"unresolved": 1, "accepted": 1}


def test_concurrent_tasks_keep_their_own_traces(tmp_path: Path, telemetry: Telemetry) -> None:
    tracer = telemetry.tracers.get_tracer("test")

    async def serve(a: journal.AsyncJournal, number: int) -> None:
        async def run() -> int:
            await asyncio.sleep(0)
            return number

        with tracer.start_as_current_span(f"request {number}"):
            await a.effect(f"mail-{number}", run=run, reconcile=lambda: None)

    async def main() -> None:
        async with journal.open_async(tmp_path / "journal", create=True, logger=telemetry.logger()) as a:
            await asyncio.gather(*(serve(a, number) for number in range(3)))

    asyncio.run(main())

    names = {span.context.span_id: span.name for span in telemetry.spans if span.context is not None}
    parents = {
        span.attributes["journal.effect.key"]: names[span.parent.span_id]
        for span in telemetry.spans
        if span.attributes and span.parent is not None
    }
    assert parents == {f"mail-{number}": f"request {number}" for number in range(3)}


def test_events_are_forwarded_to_the_standard_logger(
    tmp_path: Path, telemetry: Telemetry, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.INFO, "journal"):
        with journal.open(tmp_path / "one", create=True, logger=telemetry.logger()) as j:
            j.append("orders", {"order": 7}, op_id="order-7")
        with journal.open(tmp_path / "other", create=True) as j:
            j.append("orders", {"order": 7}, op_id="order-7")

    events = [record.getMessage().partition(" journal_id=")[0] for record in caplog.records]
    assert events == ["journal_created", "operation_committed"] * 2


def test_span_is_recorded_if_the_logger_raises(tmp_path: Path, telemetry: Telemetry) -> None:

    class FailingLogger:
        def info(self, event: str, **fields: Any) -> None:
            raise OSError("no space left")

        debug = warning = error = info

    with journal.open(tmp_path / "journal", create=True, logger=telemetry.logger(FailingLogger())) as j:
        j.run_effect("mail-7", lambda: "msg-7")

    assert [span.name for span in telemetry.spans] == ["journal.effect"]


def test_invalid_logger_raises_type_error() -> None:
    with pytest.raises(TypeError, match="logger must have the methods debug, info, warning, error"):
        OpenTelemetryLogger("journal.log")
