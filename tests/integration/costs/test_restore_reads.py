"""The rules for restores cost a journal that was never restored no read."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, EffectUnresolvedError, Intent, NotPerformed
from journal._backends.lmdb.reader import Snapshot
from journal._base.format import tables
from journal.testing import ManualClock
from tests.support.restores import Placed
from tests.support.stubs import Stub

RESTORE_PREFIXES = (tables.RESTORED_KEY, tables.LOGGED_EFFECTS, tables.LOGGED_CONTENTS)


@pytest.fixture
def read_keys(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Collect each key that is read from a local journal, and the start of each range, also within commits."""
    keys: list[bytes] = []

    def spy(method: str, keys_of: Callable[[Any], list[bytes]]) -> None:
        real = getattr(Snapshot, method)

        def read(snapshot: Snapshot, wanted: Any, *arguments: Any) -> Any:
            keys.extend(keys_of(wanted))
            return real(snapshot, wanted, *arguments)

        monkeypatch.setattr(Snapshot, method, read)

    spy("get", list)
    spy("locate", lambda ranges: [start for start, _ in ranges])
    for method in ("peek", "scan", "scan_back"):
        spy(method, lambda key: [key])
    return keys


@pytest.mark.parametrize("is_restored", [False, True])
def test_only_a_restored_journal_reads_the_rows_of_restores(
    tmp_path: Path, read_keys: list[bytes], is_restored: bool
) -> None:
    charge = Stub(TimeoutError(), "charged")
    send = Stub(TimeoutError(), "sent")
    find = Stub(NotPerformed("unknown"))

    def intents(event: Committed[Placed]) -> list[Intent]:
        return [
            Intent(event.effect_key("charge"), run=charge, reconcile=find),
            Intent(event.effect_key("receipt"), run=lambda: None, idempotent="forever"),
        ]

    clock = ManualClock()
    with journal.open(tmp_path / "original", create=True, clock=clock) as j:
        j.store.backup(tmp_path / "copy")

    with journal.open(tmp_path / ("copy" if is_restored else "original"), events=Placed, clock=clock) as j:
        if is_restored:
            j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        j.recover("orders", intents=intents)
        clock.advance(3_600)
        read_keys.clear()  # Opening a journal finds out whether it was restored.

        j.append("orders", Placed(), op_id="7")
        assert j.recover("orders", intents=intents).stopped
        with pytest.raises(EffectUnresolvedError):
            j.effect("direct", run=send, reconcile=find)
        clock.advance(3_600)
        assert j.recover("orders", intents=intents).ran == 2
        j.effect("direct", run=send, reconcile=find)

        assert (charge.count, send.count) == (2, 2)
        assert any(key.startswith(RESTORE_PREFIXES) for key in read_keys) == is_restored
