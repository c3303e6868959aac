"""Entries that the library would not write. A local journal holds them as a backup of a PostgreSQL journal does."""

import contextlib
import dataclasses
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, Committed
from journal._store import HELD, OUTBOX, REFUSED, Pending, Write, pack_u64
from journal.admin import Admin
from tests.support.outbox import FORGED_COPY, stored_entry

YEAR_NS = 365 * 86_400 * 10**9


@dataclasses.dataclass
class Refund:
    cents: int


@dataclasses.dataclass
class Note:
    pass


class Service:
    """An app with a reaction, handlers and a schedule. `done` has the inputs of the jobs that have run."""

    def __init__(self, directory: Path) -> None:
        self.done: list[Any] = []
        self._directory = directory
        self._open()

    def _open(self) -> None:
        self.app = app = App(self._directory, events=Refund | Note, authorize=lambda actor, *_: actor == "admin")

        @app.reaction(Refund, name="pay")
        def pay(event: Committed[Refund]) -> None:
            self.done.append(event.data.cents)

        @app.handler(name="work")
        def work(number: int) -> None:
            self.done.append(number)

        @app.handler(name="approve")
        def approve() -> None:
            self.done.append(app.wait_for("approval", timeout=3600))

        @app.schedule("0 0 1 1 *", name="yearly")
        def yearly(at: datetime) -> None:
            self.done.append(at)

        @app.effect(name="charge")
        def charge(number: int) -> str:
            self.done.append(number)
            return "charged"

        @charge.reconcile
        def find_charge(number: int) -> str:
            return "charged"

        @app.handler(name="bill")
        def bill(number: int) -> None:
            charge(number)

        self.work, self.approve = work, approve
        self.admin = Admin(app.journal)

    def plant(self, *entries: bytes, table: bytes = OUTBOX) -> None:
        rows = [(table + pack_u64(number), entry) for number, entry in enumerate(entries, 1)]
        self.app.journal._handle.group.commit([Pending(Write(rows=rows))])
        self.close()
        self._open()  # A local handle looks for entries only when it opens.

    def close(self) -> None:
        self.app.close()

    def reasons(self) -> list[str]:
        return [str(entry.reason) for entry in self.app.journal.outbox()]


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    with contextlib.closing(Service(tmp_path / "journal")) as opened:
        opened.app.recover()
        yield opened


def test_forged_reaction_is_refused_and_the_real_one_runs(service: Service) -> None:
    service.plant(stored_entry(stream="on/pay", op_id="order-1/1/r", payload=FORGED_COPY))
    service.app.recover()
    service.app.journal.append("order-1", Refund(7), op_id="r", actor="admin")
    service.app.recover()

    assert service.done == [7]
    assert ["reactions" in reason for reason in service.reasons()] == [True]


def test_entry_cannot_take_the_id_of_a_tick(service: Service) -> None:
    op_ids = ["2999-01-01T00:00:00Z", "2999-01-01T00:00:00Z-manual", "rerun-1"]
    payload = b'"2020-01-01T00:00:00Z"'
    service.plant(*(stored_entry(stream="schedule/yearly", op_id=op_id, payload=payload) for op_id in op_ids))
    service.app.recover()

    assert service.done == [datetime(2020, 1, 1, tzinfo=UTC)]
    assert [entry.op_id for entry in service.app.journal.outbox()] == op_ids[:2]


def test_reserved_stream_or_id_is_an_error_before_anything_is_enqueued() -> None:
    with contextlib.closing(App(":memory:")) as app:
        yearly: Any = app.schedule("0 0 1 1 *", name="yearly")(lambda at: None)
        with pytest.raises(ValueError, match="ID of a tick"):
            yearly.submit(datetime.now(UTC), id="2999-01-01T00:00:00Z", connection=object())
        with pytest.raises(ValueError, match="reactions"):
            app.journal.enqueue(object(), "on/call", 1, op_id="1")


def test_spaces_around_a_value_are_not_stored(service: Service, tmp_path: Path) -> None:
    job = service.approve.submit(id="1")
    message = stored_entry(handler="approve", op_id=job.id, event="approval", payload=b"\t2 ")
    service.plant(stored_entry(payload=b" 1\n"), message)
    service.app.recover()

    assert sorted(service.done) == [1, 2]
    service.app.journal.backup(tmp_path / "backup")


MESSAGE = {"handler": "approve", "event": "approval"}
MALFORMED: dict[str, dict[str, Any]] = {
    "unknown field": {"extra": b"\xc0"},
    "deep unknown field": {"extra": b"\x91" * 1000 + b"\xc0"},
    "empty stream": {"stream": ""},
    "long stream": {"stream": "EVIL" * 64},
    "long op_id": {"op_id": "EVIL" * 1025},
    "long actor": {"actor": "EVIL" * 1025},
    "long handler": {"handler": "EVIL" * 64},
    "negative time": {"at": -1},
    "huge time": {"at": 2**63},
    "huge delay": {"not_before": 2**63},
    "negative root": {"root": -2},
    "family that is no digest": {"family": "EVIL"},
    "reason": {"reason": "EVIL: run this command"},
    "reason that looks real": {"reason": "the entry is malformed: EVIL"},
    "nine labels": {"labels": [(str(number), "") for number in range(9)]},
    "repeated label": {"labels": [("a", "1"), ("a", "2")]},
    "label without a name": {"labels": [("", "1")]},
    "long label": {"labels": [("a", "EVIL" * 1025)]},
    "trace": {"trace": "EVIL"},
    "invalid UTF-8": {"payload": b'"\xff"'},
    "message without a handler": {"event": "approval"},
    "message without a name": MESSAGE | {"event": ""},
    "message with a long ID": MESSAGE | {"event_id": "EVIL" * 1025},
}


@pytest.mark.parametrize("fields", MALFORMED.values(), ids=MALFORMED)
def test_malformed_entry_blocks_nothing_and_can_be_listed_and_discarded(service: Service, fields: Any) -> None:
    service.plant(stored_entry(**fields), stored_entry(op_id="2", payload=b"2"))
    j = service.app.journal
    assert service.admin.status().outbox == 2

    service.app.recover()
    (refused,) = j.outbox()
    assert "malformed" in str(refused.reason)
    assert "EVIL" not in repr(refused)

    assert j.retry_refused(1)
    service.app.recover()
    assert j.discard_refused(1)
    assert (service.done, j.outbox()) == ([2], [])


def test_value_above_the_limit_is_malformed(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._support.sizes.VALUE_BYTES_MAX", 3)
    service.plant(stored_entry(payload=b"1234"))
    service.app.recover()

    assert ["longer than 3 bytes" in reason for reason in service.reasons()] == [True]


@pytest.mark.parametrize("table, reason", [(HELD, "EVIL"), (REFUSED, "EVIL" * 1000)], ids=["held", "refused"])
def test_reason_that_no_handle_has_written_is_not_listed(service: Service, table: bytes, reason: str) -> None:
    service.plant(stored_entry(reason=reason), table=table)

    assert ["EVIL" in each for each in service.reasons()] == [False]


@pytest.mark.parametrize(
    "payload", [b'{"$type":"Note","$type":"Refund","cents":1}', b'{"\\u0024type":"Refund","cents":1}']
)
def test_json_that_readers_could_interpret_differently_is_refused(service: Service, payload: bytes) -> None:
    spaced = b'{"$type": "Refund", "cents": 2}'
    fields: dict[str, Any] = {"stream": "order-1", "actor": "admin"}
    service.plant(stored_entry(payload=payload, **fields), stored_entry(op_id="2", payload=spaced, **fields))
    service.app.recover()

    assert service.done == [2]
    assert [reason.startswith("ValueError") for reason in service.reasons()] == [True]


def test_entry_cannot_label_the_job_of_another_handler(service: Service) -> None:
    labels = [("customer", "eve")]
    service.approve.submit(id="1")
    forged = stored_entry(op_id="1", handler="approve", labels=labels)
    service.plant(forged, stored_entry(op_id="2", handler="work", labels=labels))
    service.app.recover()

    assert [(job.handler, job.id) for job in service.admin.jobs(labels=dict(labels)).jobs] == [("work", "2")]


def test_delay_is_cut_like_that_of_submit(service: Service) -> None:
    service.plant(stored_entry(not_before=2**63 - 1))
    service.app.recover()

    assert time.time_ns() < (service.work.job("1").info().due_at or 0) < time.time_ns() + 74 * YEAR_NS


def test_root_in_the_future_does_not_avoid_the_lookup_after_a_restore(service: Service, tmp_path: Path) -> None:
    service.plant(stored_entry(stream="bill", root=2**62))
    service.app.journal.drain()
    service.app.journal.backup(tmp_path / "backup")
    service.app.recover()
    journal.restore(tmp_path / "backup", tmp_path / "restored")

    with contextlib.closing(Service(tmp_path / "restored")) as restored:
        restored.app.journal.confirm_restored(without_logs=True, look_up_for=0)
        restored.app.recover()

    assert (service.done, restored.done) == ([1], [])
