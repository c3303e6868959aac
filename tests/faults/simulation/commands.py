"""The workload for `execute` and metadata: transfers and deposits that race on a few accounts.

In some histories, each event also sends a notice. Its intent is bare, and its provider doesn't deduplicate.
"""

from __future__ import annotations

from operator import methodcaller
from typing import Any, Final

import msgspec

import journal
from journal import Committed, Intent, Reducer, Refused, Settled, Transaction
from journal._base.codec.keys import decode_key
from journal._base.format.records import OperationRecord, StepRecord
from journal._base.storage import StoredRow
from tests.faults.simulation.processes import Process, current_call
from tests.faults.simulation.providers import Provider
from tests.faults.simulation.scheduler import ViolationError
from tests.faults.simulation.simulation import Events, Simulation
from tests.support.stubs import Boom

ACCOUNTS: Final = ("ann", "bob", "cat")
OPENING_CENTS: Final = 5


def transfer(tx: Transaction, sender: str, recipient: str, cents: int) -> None:
    """Move money, and tell the simulation what this run has seen. A transfer of nothing has no events."""
    call = current_call.get()
    sim: Any = call.process.sim
    seen = {name: tx.load(name) for name in sorted({sender, sim.random.choice(ACCOUNTS)})}
    sim.may_raise()
    if seen[sender] < cents:
        raise Refused("insufficient funds")
    if cents:
        tx.append(sender, -cents)
        tx.append(recipient, cents)
    sim.decisions[repr(call)] = seen


class BankProcess(Process):
    """A process whose journal computes balances."""

    reducer = Reducer(lambda: OPENING_CENTS, lambda total, cents: total + cents, int)


class CommandSimulation(Simulation):
    """Clients send each request many times, with different metadata."""

    name = "commands"
    event_probabilities = (0.05, 0.1, 0.3)
    process_type = BankProcess

    def set_up(self) -> Events:
        choose = self.random.choice
        keys = [f"request-{number}" for number in range(choose((1, 4, 20)))]
        self._requests = {key: (choose(ACCOUNTS), choose(ACCOUNTS), self.random.randint(0, 7)) for key in keys}
        self.decisions: dict[str, dict[str, int]] = {}
        """The balances that each call's last complete run loaded."""
        return {self.interrupt: (0, 2, 20), self.restore: (0, 0, 1), self._resolve: (0,)}

    def start_random_call(self) -> None:
        if self.bare_share and self.chance(0.3):
            self.start("recover", self._send_notices, self._check_notices, (Boom,))
        elif self.chance(0.2):
            self._deposit()
        else:
            self._transfer(self.random.choice(list(self._requests)))

    def _deposit(self) -> None:
        account = self.random.choice(ACCOUNTS)
        op_id = f"deposit-{self.random.randrange(4)}"
        self.start("deposit", lambda j: j.append(account, 2, op_id=op_id, metadata=_metadata()), self._check_metadata)

    def _transfer(self, key: str) -> None:
        def execute(j: Any) -> Any:
            return j.execute(transfer, *self._requests[key], key=key, metadata=_metadata())

        def check(events: list[Committed]) -> None:
            self.check(key in self._stored_keys(), "command returned without storing its key", key)
            rows = self.audit.rows(OperationRecord)
            stored = [row.position for row in rows if row.record.op_id.partition("#")[0] == key]
            self.check([event.position for event in events] == stored, "command returned wrong events", events)
            for event in events:
                self._check_metadata(event)
                is_own = event.metadata == _metadata()
                self.check(event.repeated != is_own, "wrong value of repeated", event)

        # Once the key is stored, nothing that the command raises may reach the caller.
        errors = () if key in self._stored_keys() else (Refused, Boom, journal.SequenceConflictError)
        self.start(key, execute, check, errors)

    def _send_notices(self, j: Any) -> Any:
        return j.recover(0, intents=self._intents, concurrency=self.random.choice((1, 2)))

    def _intents(self, event: Committed) -> list[Intent]:
        self.may_raise()
        key = (event.stream, event.op_id)
        if key not in self.providers:
            self.providers[key] = Provider(self, key)
            self.providers[key].make_bare()
        return [self.providers[key].intent]

    def _check_notices(self, settled: Settled) -> None:
        for row in self.audit.rows(OperationRecord):
            key = (row.record.stream, row.record.op_id)
            if row.position <= settled:
                self.check(key in self.providers and self.audit.has_settled(key), "cursor is past a notice", key)

    def _check_metadata(self, event: Committed) -> None:
        expected = msgspec.json.decode(self.audit.at(event.position).record.metadata)
        self.check(event.metadata == expected, "event lacks the metadata of its first request", event)

    def _stored_keys(self) -> list[str]:
        return [_key_of(row) for row in self.audit.rows(StepRecord)]

    def _balance(self, account: str) -> int:
        records = (row.record for row in self.audit.rows(OperationRecord))
        return OPENING_CENTS + sum(int(record.payload) for record in records if record.stream == account)

    def check_commit(self, rows: list[StoredRow]) -> None:
        keys = [_key_of(row) for row in rows if isinstance(row.record, StepRecord)]
        records = [row.record for row in rows if isinstance(row.record, OperationRecord)]
        if not keys:
            self.check(all(each.op_id.startswith("deposit") for each in records), "events without their key", rows)
            return
        sender, recipient, cents = self._requests[keys[0]]
        events = [(record.stream, int(record.payload)) for record in records]
        self.check(events == ([(sender, -cents), (recipient, cents)] if cents else []), "key without its events", rows)
        if not records:
            return
        call = msgspec.json.decode(records[0].metadata)["call"]  # Tasks commit in another thread.
        for account, seen in self.decisions[call].items():
            self.check(seen == self._balance(account), "command committed on an old state", call, account)
        self.check(self._balance(sender) >= cents, "account was overdrawn", sender)

    def recover_and_check(self) -> None:
        for key, (sender, _, cents) in self._requests.items():
            is_covered = self._balance(sender) >= cents
            self._transfer(key)
            self.drain(self.checked_step)
            self.check(key in self._stored_keys() or not is_covered, "command failed without a fault", key)
        for account in ACCOUNTS:
            loaded = self.finish("load", methodcaller("load", account))
            self.check(loaded.state == self._balance(account), "state differs from the events", account)
        for event in self.finish("read", lambda j: list(j.read()), is_sync=True):
            self._check_metadata(event)
        if self.bare_share:
            self._finish_notices()

    def _finish_notices(self) -> None:
        """Check that each notice is sent, and that only an uncertain one needs an operator."""
        self.confirm()
        self.drain(self.checked_step)
        while stop := self.finish("recover", self._send_notices).stopped:
            if stop.reason == "uncertain":
                self.check(self.resolve_bare_doubts(), "recovery stopped at a notice that is not uncertain", stop)
            elif getattr(stop.error, "reason", None) == "proof-rejected":
                self.resolve_truthfully(stop.key)
            else:
                raise ViolationError(f"recovery stopped without a fault: {stop}")
            self.drain(self.checked_step)
        for row in self.audit.rows(OperationRecord):
            self.audit.check_settled((row.record.stream, row.record.op_id))


def _metadata() -> dict[str, str]:
    return {"call": repr(current_call.get())}


def _key_of(row: StoredRow) -> str:
    key: Any = decode_key(row.record.key)
    return str(key[-1])
