"""A service that reaches each kind of effect by each route, and the operator who resolves uncertain effects."""

import contextlib
import logging
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import journal
from journal import Accepted, Committed, Intent, NotPerformed, Retry, Transaction
from journal.errors import (
    EffectFailedError,
    EffectInFlightError,
    EffectUnresolvedError,
    JournalBusyError,
    JournalUnavailableError,
    Key,
)
from journal.values import EffectRecord
from recovery.intents import Stop
from tests.faults.operations.restores.provider import LOOKUP_KINDS, Order, Provider, SoldOutError
from tests.support.lines import append_line
from tests.support.processes import TIMEOUT_SECONDS, receive_from_parent, send_to_parent
from tests.support.threads import wait_until

RETRY = Retry(initial=0.001, maximum=0.25)
POLL_SECONDS = 0.25


@dataclass
class Queued:
    order: Order


@dataclass
class Placed:
    order: Order


def place(tx: Transaction, order: Order) -> None:
    tx.append(order.id, Placed(order))


def effect_name(key: Key) -> str:
    """Return the provider's name for an effect, which is the last part of its key."""
    return str(key[-1] if isinstance(key, tuple) else key)


def waits_for_restore(stop: Stop) -> bool:
    """Return whether `recover` has stopped for a confirmation or a release."""
    return isinstance(stop.error, EffectUnresolvedError) and stop.error.reason == "restored"


class Service:
    def __init__(self, location: str, directory: Path) -> None:
        self._location = location
        self.provider = Provider(directory)
        self.j = journal.open(location, create=True, events=Queued | Placed, grace=0)

    def is_unconfirmed(self) -> bool:
        restored = self.j.admin.restored()
        return restored is not None and not restored.confirmed_at

    def request(self, order: Order) -> None:
        try:
            if order.route == "direct":
                self._call(order)
            elif order.route in {"recover", "consume"}:
                self.j.append(order.route, Queued(order), op_id=order.name)
            else:
                self.j.execute(place, order, key=order.name)
        except JournalBusyError as error:
            if error.stream != order.stream:  # The client of a held stream retries later.
                raise

    def recover(self, stream: str, cursor: int | str = 0, **options: Any) -> None:
        """Run the effects of a stream of queued orders, up to its end or to one that waits for the restore."""
        while True:  # The provider fails only once for each planted fault.
            stop = self.j.recover(cursor, intents=self._intents, stream=stream, **options).stopped
            if stop is None or waits_for_restore(stop) or self.is_unconfirmed():
                return

    def consumer(self) -> contextlib.AbstractContextManager[object]:
        return self.j.consumer("orders", intents=self._intents, stream="consume", start="beginning", retry=RETRY)

    def wait_for_consumer(self) -> None:
        events = list(self.j.read("consume"))
        self.j.wait_for_cursor("orders", events[-1].position if events else 0, timeout=TIMEOUT_SECONDS)
        for event in events:  # A consumer does not return to an effect that was uncertain when it passed.
            record = self.j.get_effect(event.op_id)
            if record and record.phase in {"failed", "intent"}:
                self._call(event.data.order)

    def fulfil(self) -> int:
        """Take each order that a command has placed as far as it can go. Return the number that have stopped."""
        streams = dict.fromkeys(event.stream for event in self.j.read(types=Placed))
        return sum(not self._finish_stream(stream) for stream in streams)

    def decide(self) -> None:
        """Act as an operator who checks each uncertain effect with the provider."""
        delivered = self.provider.counts()
        for record in list(self.j.effects(phase="uncertain")):
            name = effect_name(record.key)
            if name in delivered:
                choice = "accepted"
                self._resolve(record, Accepted(name))
            else:
                choice = "not performed"
                self._resolve(record, NotPerformed("not delivered"))
            append_line(self.provider.directory / "decisions", [name, record.reason or "interrupted", choice])

    def count_unfinished(self) -> int:
        """Count the effects that have neither succeeded nor been compensated."""
        return sum(record.phase != "accepted" and record.reason != "handled" for record in self.j.effects())

    def _finish_stream(self, stream: str) -> bool:
        """Run a stream's effects, one at a time so that a kill interrupts only one. Return whether all have settled."""
        while True:
            sequence = self.j.sequence(stream)
            try:
                stop = self.j.recover(0, intents=self._fulfilment, stream=stream).stopped
            except JournalBusyError as error:
                if error.stream != stream:
                    raise
                return False  # The stream is held, and the chain's second command is not among its lost ones.
            if stop is None:
                if self.j.sequence(stream) == sequence:  # Otherwise, a chain has added its second event.
                    return True
            elif self._is_uncertain(stop.key) or waits_for_restore(stop) or self.is_unconfirmed():
                return False
            else:
                assert stop.reason != "conflict", stop

    def _is_uncertain(self, key: Key | None) -> bool:
        record = None if key is None else self.j.get_effect(key)
        return record is not None and record.phase == "uncertain"

    def _fulfilment(self, event: Committed[Placed]) -> Iterator[Intent]:
        order = event.data.order

        def step(action: str, **options: Any) -> Intent:
            effect = order.then(action)
            self.provider.reach(effect, "kill-between")
            key = effect.name if order.kind == "once" else event.effect_key(effect.name)
            return self._intent(key, effect, **options)

        yield step(order.action)
        if order.route == "saga":
            yield step("ship", permanent=SoldOutError, on_permanent_failure=lambda _: [step("refund")])
        elif order.route == "chain" and order.action == "send":
            follow_up = order.then("follow")
            self.j.step(event.effect_key("follow"), lambda: len(self.j.execute(place, follow_up, key=follow_up.name)))

    def _resolve(self, record: EffectRecord, outcome: Accepted[str] | NotPerformed) -> None:
        resolve = partial(
            self.j.admin.resolve,
            record.key,
            outcome,
            expected_position=record.position,
            actor="operator",
            reason="checked",
        )
        try:
            resolve()
        except EffectInFlightError as error:  # A restored database cannot know that the backup's processes ended.
            assert error.silent_owner
            command = ["journal", "store", "owners", "retire", self._location, error.silent_owner]
            subprocess.run([sys.executable, "-m", *command], check=True)
            resolve()

    def _intents(self, event: Committed[Queued]) -> list[Intent]:
        return [self._intent(event.op_id, event.data.order, on_uncertain="continue")]

    def _intent(self, key: Key, order: Order, **options: Any) -> Intent:
        return Intent(
            key,
            run=partial(self.provider.send, order),
            reconcile=(lambda: self.provider.look_up(order)) if order.kind in LOOKUP_KINDS else None,
            idempotent="forever" if order.kind == "idempotent" else False,
            **options,
        )

    def _call(self, order: Order) -> None:
        intent = self._intent(order.name, order)
        with contextlib.suppress(EffectFailedError, EffectUnresolvedError, NotPerformed):  # The client retries later.
            if intent.idempotent:
                self.j.run_effect(intent.key, run=intent.run)
            else:
                assert intent.reconcile != "repeat"
                self.j.effect(intent.key, run=intent.run, reconcile=intent.reconcile)


def serve(location: str, directory: Path, orders: list[Order], *, has_operator: bool, has_workers: bool) -> int:
    """Take the orders, do all work that isn't left to workers, and return the number of unfinished effects."""
    logging.basicConfig(level="INFO", filename=directory / "service.log")
    service = Service(location, directory)
    with service.j:
        is_unconfirmed = service.is_unconfirmed()
        if has_operator:
            service.decide()
        for order in orders:
            service.request(order)
        service.recover("recover")
        if not has_workers:
            service.fulfil()
        if service.j.admin.status().held_streams:  # Waiting for the consumer could take until the release.
            if not has_workers:
                service.recover("consume", cursor="orders", start="beginning")
        elif not is_unconfirmed:
            with contextlib.nullcontext() if has_workers else service.consumer():
                service.wait_for_consumer()
        return service.count_unfinished()


def work(location: str, directory: Path, number: int) -> None:
    """Run the consumer until the process is killed, and fulfil the orders whenever the parent asks."""
    logging.basicConfig(level="INFO", filename=directory / f"worker-{number}.log")
    service = Service(location, directory)

    def try_to_fulfil() -> bool:
        try:
            send_to_parent(service.fulfil())
        except JournalUnavailableError:  # A failover has broken a connection.
            return False
        return True

    with service.consumer():
        send_to_parent("started")
        while receive_from_parent():
            wait_until(try_to_fulfil)
