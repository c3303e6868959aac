"""A sample service that appends operations and delivers one effect for each."""

import json
import pathlib
from collections.abc import Callable
from typing import Any, Literal

import lmdb
import msgspec

import journal
from journal import Accepted, Committed, Intent, NotPerformed
from journal._backends.lmdb import paths
from tests.support.lines import append_line, read_lines
from tests.support.processes import Child
from tests.support.provider import KINDS, FileProvider, Kind, message_id

STREAM = "deliveries"
JOURNAL_FILES = {paths.DATA_FILE, paths.LMDB_LOCK_FILE, paths.OWNERS_FILE, paths.WRITER_LOCK_FILE}
Key = str | tuple[str | int, ...]
ProviderFailure = Literal["rejects", "disconnects"]
"""An injected failure: the provider rejects the request, or delivers it and then drops the connection."""


class Delivery(msgspec.Struct, frozen=True):
    """An operation that requests one delivery."""

    provider: Kind
    content: str = ""


class Acknowledgement(msgspec.Struct, frozen=True):
    """The result of a journal call, recorded as soon as the call returns."""

    call: str
    name: str
    value: Any = None


class Observation(msgspec.Struct, frozen=True):
    """The state of an effect as read by a second process just before `run` called the provider."""

    key: str
    phase: str | None
    attempts: int
    last_event: str | None


def key_text(key: Key) -> str:
    return json.dumps(key)


def key_of(committed: Committed) -> Key:
    return (committed.stream, committed.op_id, "deliver")


class Workspace(msgspec.Struct, frozen=True):
    """A directory that holds a journal, the providers' files and the acknowledgements across crashes."""

    directory: str

    @property
    def path(self) -> pathlib.Path:
        return pathlib.Path(self.directory) / "journal"

    def provider(self, kind: Kind) -> FileProvider[str]:
        return FileProvider(pathlib.Path(self.directory) / kind, kind, message_id)

    def providers(self) -> list[FileProvider[str]]:
        return [self.provider(kind) for kind in KINDS]

    def open(self, *, create: bool = True, **options: Any) -> journal.Journal:
        return journal.open(self.path, create=create, events=Delivery, grace=0, **options)

    def acknowledge(self, call: str, name: str, value: object = None) -> None:
        self._append("acknowledged", Acknowledgement(call, name, value))

    def acknowledged(self, *calls: str) -> list[Acknowledgement]:
        found = msgspec.convert(self._read("acknowledged"), list[Acknowledgement])
        return [acknowledgement for acknowledgement in found if acknowledgement.call in calls]

    def record_observation(self, observation: Observation) -> None:
        self._append("observations", observation)

    def observations(self) -> list[Observation]:
        return msgspec.convert(self._read("observations"), list[Observation])

    def record_violation(self, text: str) -> None:
        self._append("violations", text)

    def violations(self) -> list[str]:
        return msgspec.convert(self._read("violations"), list[str])

    def _append(self, kind: str, value: object) -> None:
        append_line(pathlib.Path(self.directory) / f"{kind}.jsonl", value)

    def _read(self, kind: str) -> list[Any]:
        return read_lines(pathlib.Path(self.directory) / f"{kind}.jsonl")


def lmdb_of(j: Any) -> lmdb.Environment:
    """Return the LMDB environment of an open journal."""
    environment: lmdb.Environment = j._store._environment.lmdb
    return environment


def observe(workspace: Workspace, key: Key) -> None:
    """Record the committed state of an effect. Runs in a separate process."""
    with workspace.open(readonly=True) as j:
        record = j.get_effect(key)
        events = j.store.history(key)
    workspace.record_observation(
        Observation(
            key=key_text(key),
            phase=record.phase if record else None,
            attempts=record.attempts if record else 0,
            last_event=events[-1].phase if events else None,
        )
    )


class Service:
    """Runs effects through a journal.

    `reach` is called at each crash point and may kill the process. With `check_intent`, a second process reads the
    journal before each delivery, to show that the intent is already committed.
    """

    def __init__(
        self,
        workspace: Workspace,
        *,
        reach: Callable[[str], None] = lambda point: None,
        failure: ProviderFailure | None = None,
        check_intent: bool = True,
    ) -> None:
        self.workspace = workspace
        self.reach = reach
        self.failure = failure
        self.check_intent = check_intent

    def intent(self, committed: Committed) -> Intent:
        """Return the operation's effect. It has no `reconcile` if the provider deduplicates."""
        key = key_of(committed)
        provider = self.workspace.provider(committed.data.provider)
        if provider.kind == "deduplicating":
            return Intent(key, run=lambda: self.deliver(provider, key), idempotent="forever")
        return Intent(
            key,
            run=lambda: self.deliver(provider, key),
            reconcile=lambda: self.lookup(provider, key),
            on_uncertain="continue",
        )

    def intents(self, committed: Committed) -> list[Intent]:
        return [self.intent(committed)]

    def append(self, j: journal.Journal, kind: Kind, op_id: str) -> Committed:
        committed = j.append(STREAM, Delivery(kind), op_id=op_id)
        assert isinstance(committed, Committed)
        self.workspace.acknowledge("append", op_id, [committed.position, committed.sequence])
        return committed

    def settle(self, j: journal.Journal, committed: Committed) -> str | None:
        """Run the operation's effect directly. Return the message ID, or `None` if the outcome is uncertain."""
        intent = self.intent(committed)
        message: str | None
        if intent.reconcile is None:
            message = j.run_effect(intent.key, intent.run)
        else:
            assert intent.reconcile != "repeat"
            outcome = j.effect(intent.key, run=intent.run, reconcile=intent.reconcile)
            message = outcome.proof if isinstance(outcome, Accepted) else None
        self.workspace.acknowledge("settle", key_text(key_of(committed)), message)
        return message

    def deliver(self, provider: FileProvider[str], key: Key) -> str:
        if self.check_intent:
            Child.processes.run(observe, self.workspace, key)
        self.reach("before delivery")
        if self.failure == "rejects":
            raise NotPerformed("the provider refused")
        message = provider.deliver(key_text(key))
        self.reach("after delivery")
        if self.failure == "disconnects":
            raise ConnectionError("connection lost before the response")
        return message

    def lookup(self, provider: FileProvider[str], key: Key) -> str | None:
        message = provider.find(key_text(key))
        self.reach("after lookup")
        if message is None and provider.kind == "authoritative":
            raise NotPerformed(f"{provider.kind} provider has no record of {key}")
        return message
