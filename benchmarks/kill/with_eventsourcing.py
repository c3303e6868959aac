"""The charge in the policy of a process application of `eventsourcing`, on SQLite."""

from contextlib import closing
from pathlib import Path
from typing import Any
from uuid import UUID

from eventsourcing.application import Application, ProcessingEvent
from eventsourcing.dispatch import singledispatchmethod
from eventsourcing.domain import Aggregate
from eventsourcing.system import ProcessApplication

from benchmarks.kill.bank import ORDER, Bank


class _Order(Aggregate):
    def __init__(self, name: str) -> None:
        self.name = name


class _Payment(Aggregate):
    def __init__(self, receipt: str) -> None:
        self.receipt = receipt


def _settings(path: Path) -> dict[str, str]:
    return {"PERSISTENCE_MODULE": "eventsourcing.sqlite", "SQLITE_DBNAME": str(path)}


def serve(directory: Path, bank: Bank, *, is_restart: bool) -> str:
    """Place the order or recover it, and return the state of its charge."""

    class Payments(ProcessApplication[UUID]):
        @singledispatchmethod
        def policy(self, event: Any, processing_event: ProcessingEvent[UUID]) -> None:
            receipt = bank.find(event.name) if bank.case.has_lookup else None
            if receipt is None:
                receipt = bank.charge(event.name, idempotency_key=f"{event.originator_id}-{event.originator_version}")
            processing_event.collect_events(_Payment(receipt))  # commits together with the position in the log

    with (
        closing(Application[UUID](_settings(directory / "orders.db"))) as orders,
        closing(Payments(_settings(directory / "payments.db"))) as payments,
    ):
        payments.follow(orders.name, orders.notification_log)
        if not is_restart:
            orders.save(_Order(ORDER))
        payments.pull_and_process(orders.name)
        return "done" if payments.recorder.max_notification_id() else "unfinished"
