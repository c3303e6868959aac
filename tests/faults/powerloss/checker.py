"""Check that a disk image has every acknowledged write, an intent per request, and no partial transfer or command.

Every image is read. Many hold the same rows, so only each distinct pair of rows and deliveries is also verified, read
by tag and recovered twice.
"""

from __future__ import annotations

import contextlib
import json
import shutil
from collections import Counter
from collections.abc import Iterator
from hashlib import blake2b
from pathlib import Path

import lmdb
import msgspec

import journal
from journal._backends.lmdb import format as layout, pages, paths
from journal._base.codec.keys import decode_key
from journal._base.format.records import CursorRow, OperationRecord, StepRecord, StoredEffectEvent
from journal._base.format.tables import CURSORS
from tests.faults.powerloss.commands import separated_commands
from tests.faults.powerloss.providers import ACCOUNTS, STREAM, Providers
from tests.faults.powerloss.tags import BY_KIND, hidden_events
from tests.faults.powerloss.trace import Mark
from tests.support.lmdb_files import read_rows


class Expectations:
    """The acknowledgements received and the requests sent before the power loss."""

    def __init__(self) -> None:
        self.is_open = False
        self.operations: dict[str, tuple[int, int]] = {}
        self.refused: set[str] = set()
        self.proofs: dict[str, str] = {}
        self.steps: set[str] = set()
        self.cursor = 0
        self.requests: Counter[str] = Counter()
        self.deliveries: Counter[str] = Counter()

    def apply(self, mark: Mark) -> None:
        match mark.fields:
            case ["opened"]:
                self.is_open = True
            case ["appended", str(op_id), int(sequence), int(position)]:
                self.operations[op_id] = sequence, position
            case ["refused", str(op_id)]:
                self.refused.add(op_id)
            case ["called", list(key)]:
                name = json.dumps(key)
                self.requests[name] += 1
                self.deliveries[name] = 1 if "deduplicating" in key else self.deliveries[name] + 1
            case ["settled", list(key), str(proof)]:
                self.proofs[json.dumps(key)] = proof
            case ["stepped", str(name)]:
                self.steps.add(name)
            case ["rejected", str()]:
                pass
            case ["saved", int(cursor)]:
                self.cursor = cursor
            case _:
                raise AssertionError(f"unknown mark: {mark}")


class Contents(msgspec.Struct):
    """The contents of a data file according to its log and cursor rows."""

    digest: bytes
    operations: dict[str, tuple[int, int]]
    attempts: dict[str, int]
    proofs: dict[str, str]
    steps: set[str]
    cursor: int
    transfers: Counter[str]


class Checker:
    """Checks successive images at one path, and caches the results of recovery."""

    def __init__(self, location: Path) -> None:
        self._location = location
        self._known: dict[bytes, Contents] = {}
        self._recovered: dict[tuple[bytes, str], list[str]] = {}
        self.state_count = 0

    def violations(self, expectations: Expectations) -> Iterator[str]:
        """Yield the violations in the current image."""
        directory = str(self._location)
        try:
            if not paths.has_journal(directory):
                if expectations.is_open:
                    yield "the journal is gone"
                return
            pages.check_data_file(str(self._location / paths.DATA_FILE))
            contents = self._contents(read_rows(self._location))
        except (journal.JournalError, lmdb.Error, msgspec.DecodeError) as error:
            yield f"cannot read the journal: {type(error).__name__}: {error}"
            return
        yield from _missing(expectations, contents)
        pair = contents.digest, json.dumps(sorted(expectations.deliveries.items()))
        if pair not in self._recovered:
            self._recovered[pair] = list(_recovery_violations(self._location, expectations.deliveries.copy()))
            self.state_count += 1
        yield from self._recovered[pair]

    def _contents(self, rows: dict[bytes, bytes]) -> Contents:
        digest = blake2b(msgspec.msgpack.encode(rows), digest_size=16).digest()
        if digest not in self._known:
            self._known[digest] = _contents(digest, rows)
        return self._known[digest]


def missing_writes(rows: dict[bytes, bytes], expectations: Expectations) -> Iterator[str]:
    """Yield a violation for each write or intent that a journal's rows lack."""
    return _missing(expectations, _contents(b"", rows))


def _contents(digest: bytes, rows: dict[bytes, bytes]) -> Contents:
    contents = Contents(digest, {}, {}, {}, set(), 0, Counter())
    for key, value in rows.items():
        if not layout.is_valid(key, value):
            raise journal.errors.CorruptRecordError(None, f"row {key.hex()} has a wrong checksum")
        if key[:1] == CURSORS:
            contents.cursor = msgspec.msgpack.decode(value[layout.CONTENT], type=CursorRow).cursor
        if key < layout.log_key(1):
            continue
        position = int.from_bytes(key) - layout.LOG_BASE
        record = layout.decode_value(value)
        if isinstance(record, str):
            raise journal.errors.CorruptRecordError(position, record)
        if isinstance(record, OperationRecord):
            contents.operations[record.op_id] = record.sequence, position
            if record.stream in ACCOUNTS:
                contents.transfers[record.op_id.partition("/")[0]] += 1
        elif isinstance(record, StoredEffectEvent):
            name = json.dumps(decode_key(record.key))
            contents.attempts[name] = record.attempts
            if record.proof is not None:
                contents.proofs[name] = msgspec.json.decode(record.proof)
        elif isinstance(record, StepRecord):
            contents.steps.add(str(decode_key(record.key)))
    return contents


def _missing(expectations: Expectations, contents: Contents) -> Iterator[str]:
    """Yield a violation for each missing write or intent."""
    for op_id, location in expectations.operations.items():
        if contents.operations.get(op_id) != location:
            yield f"operation {op_id!r} was acknowledged at {location} and is at {contents.operations.get(op_id)}"
    for op_id in expectations.refused & contents.operations.keys():
        yield f"operation {op_id!r} was refused and is stored"
    for name, count in contents.transfers.items():
        if count != len(ACCOUNTS):
            yield f"transfer {name!r} has {count} of its {len(ACCOUNTS)} operations"
    for name, count in expectations.requests.items():
        if contents.attempts.get(name, 0) < count:
            yield f"{name} was requested {count} times, with {contents.attempts.get(name, 0)} intents on record"
    for name, proof in expectations.proofs.items():
        if contents.proofs.get(name) != proof:
            yield f"the outcome of {name} was acknowledged and is {contents.proofs.get(name)!r}"
    yield from (f"step {name!r} was acknowledged and is gone" for name in expectations.steps - contents.steps)
    if contents.cursor < expectations.cursor:
        yield f"cursor {expectations.cursor} was saved and is {contents.cursor}"


def _recovery_violations(location: Path, deliveries: Counter[str]) -> Iterator[str]:
    """Recover a copy of the image twice and yield the violations."""
    copy = location.with_name("recovered")
    shutil.copytree(location, copy)
    providers = Providers(deliveries=deliveries)
    try:
        with contextlib.closing(journal.open(copy, tags=[BY_KIND], grace=0)) as j:
            yield from (f"verify: {finding}" for finding in j.store.verify())
            yield from hidden_events(j)
            first, second = (j.recover(j.store.floor(), stream=STREAM, intents=providers.intents) for _ in range(2))
            if first.stopped or second.stopped or second.ran or second.reconciled:
                yield f"the first recovery returned {first!r} and the second {second!r}"
            uncertain = {json.dumps(record.key) for record in j.effects(phase="uncertain")}
            for committed in j.read(STREAM, after=j.store.floor()):
                name = json.dumps(committed.effect_key(committed.data["kind"]))
                if deliveries[name] != 1 and not (deliveries[name] == 0 and name in uncertain):
                    yield f"{name} was delivered {deliveries[name]} times"
            yield from separated_commands(j)
    except journal.JournalError as error:
        yield f"cannot recover the journal: {type(error).__name__}: {error}"
    finally:
        shutil.rmtree(copy)
