"""Compares the journal with the results that the workers have recorded, and with the provider's record."""

import pathlib
import shutil
from collections import defaultdict
from typing import Final

import msgspec

import journal
from journal import Committed
from journal.values import EffectEvent, EffectRecord
from tests.faults.chaos.provider import Provider
from tests.faults.chaos.soak.roles import PROCESS_COUNTS, SoakSite
from tests.faults.crash.support.service import lmdb_of

FILE_FACTOR_MAX: Final = 3
FILE_SLACK_BYTES: Final = 256 * 1024 * 1024
"""Bounds on the file size relative to a compacted copy. A suspended or killed reader delays the reuse of pages."""


class FinalState(msgspec.Struct, frozen=True):
    """The contents of the journal after all processes have exited."""

    recovery: dict[str, int]
    stopped: str | None
    head: int
    operations: list[Committed]
    records: dict[str, EffectRecord]
    events: list[EffectEvent]
    findings: list[str]
    file_bytes: int
    live_bytes: int


def inspect_journal(site: SoakSite) -> FinalState:
    """Recover from position 0 and read the whole journal."""
    with site.open() as j:
        settled = j.recover(0, intents=site.intents)
        records = {repr(record.key): record for record in j.effects()}
        return FinalState(
            recovery={"ran": settled.ran, "reconciled": settled.reconciled, "reused": settled.reused},
            stopped=str(settled.stopped) if settled.stopped else None,
            head=int(j.head()),
            operations=list(j.read()),
            records=records,
            events=[event for record in records.values() for event in j.store.history(record.key)],
            findings=[repr(finding) for finding in j.store.verify()],
            file_bytes=j.store.stats().file_bytes,
            live_bytes=compacted_bytes(j, site.directory / "compacted"),
        )


def compacted_bytes(j: journal.Journal, directory: pathlib.Path) -> int:
    """Return the size of the data file without its free pages."""
    directory.mkdir()
    lmdb_of(j).copy(str(directory), compact=True)
    size = (directory / "data.mdb").stat().st_size
    shutil.rmtree(directory)
    return size


def check(site: SoakSite, provider: Provider, found: FinalState) -> None:
    assert found.findings == []
    assert found.stopped is None
    check_log(found)
    check_effects(provider, found)
    check_acknowledged(site, found)
    check_readers(site, found)
    assert found.file_bytes <= FILE_FACTOR_MAX * found.live_bytes + FILE_SLACK_BYTES, "the file grew without bound"


def check_log(found: FinalState) -> None:
    """Check that positions and sequences have no gaps."""
    positions = sorted([one.position for one in found.operations] + [event.position for event in found.events])
    assert positions == list(range(1, found.head + 1))
    sequences: dict[str, list[int]] = {}
    for committed in found.operations:
        sequences.setdefault(committed.stream, []).append(committed.sequence)
    for stream, numbers in sequences.items():
        assert numbers == list(range(1, len(numbers) + 1)), stream


def check_effects(provider: Provider, found: FinalState) -> None:
    """Check that every effect is settled and that no at-most-once effect was delivered twice."""
    deliveries: dict[str, list[str | None]] = defaultdict(list)
    for entry in provider.entries:
        deliveries[entry.request.key].append(entry.receipt)
    for committed in found.operations:
        key = repr((committed.stream, committed.op_id, "deliver"))
        record, messages = found.records[key], deliveries.pop(key, [])
        if record.phase == "accepted":
            assert record.proof in messages, key
        else:
            assert (record.phase, messages) == ("uncertain", []), key
        if committed.data.kind == "once":
            assert len(messages) <= 1, f"{key} was delivered {len(messages)} times"
    assert deliveries == {}, "delivered without an operation"


def check_acknowledged(site: SoakSite, found: FinalState) -> None:
    """Check that acknowledged results survived and that rejected appends were not committed."""
    operations = {committed.op_id: committed for committed in found.operations}
    for result in site.all_results():
        if result.call == "append":
            committed = operations[result.name]
            assert [committed.stream, committed.sequence, committed.position] == result.value
        elif result.call == "settle":
            record = found.records[result.name]
            assert (record.phase, record.proof) == (
                ("accepted", result.value) if result.value is not None else ("uncertain", None)
            )
        elif result.call.startswith("rejected") and result.name:
            assert result.name not in operations, f"{result.name} was rejected but committed"


def check_readers(site: SoakSite, found: FinalState) -> None:
    """Check that each reader saw a prefix of the operations, once each and in order, across its restarts."""
    positions = [committed.position for committed in found.operations]
    for number in range(PROCESS_COUNTS["reader"]):
        seen = [position for (position,) in site.results(f"reader-{number}").read()]
        assert seen == positions[: len(seen)], f"reader {number}"
        assert seen, f"reader {number} saw nothing"
