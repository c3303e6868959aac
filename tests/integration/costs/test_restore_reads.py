"""The rules for restores cost a journal that was never restored no read."""

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal import App, Committed, EffectUnresolvedError, Intent, NotPerformed, _store
from journal._storage.lmdb.reader import Snapshot
from journal.testing import ManualClock
from tests.support.restores import Placed

RESTORE_PREFIXES = (_store.RESTORED_KEY, _store.LOGGED_EFFECTS, _store.LOGGED_GROUPS, _store.HOLD_NOTICES)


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
    clock = ManualClock()
    app = App(tmp_path / "original", events=Placed, clock=clock)
    attempts: list[str] = []

    @app.effect(once_per=lambda what: what, limit=app.limit("provider", concurrency=2))
    def send(what: str) -> None:
        attempts.append(what)
        if attempts.count(what) == 1:
            raise TimeoutError

    @send.reconcile
    def find() -> None:
        raise NotPerformed("unknown")

    @app.handler
    def ship(order: str) -> None:
        app.sleep("packing", 60)
        send(f"parcel {order}")

    @app.reaction(Placed)
    def fulfil(event: Committed[Placed]) -> None:
        send(f"charge {event.op_id}")
        ship.submit(event.op_id, id=event.op_id, delay=60)

    app.schedule(3_600, name="sweep")(lambda tick: None)

    def intents(event: Committed[Placed]) -> list[Intent]:
        return [Intent(event.effect_key(name), run=lambda: None, idempotent="forever") for name in ("mail", "receipt")]

    with contextlib.ExitStack() as stack:
        stack.callback(app.close)
        if is_restored:
            app.journal.backup(tmp_path / "copy")
            stack.enter_context(app.override(tmp_path / "copy")).journal.confirm_restored(without_logs=True)
            clock.advance(3_600)
        app.recover()
        read_keys.clear()  # Opening a journal finds out whether it was restored.

        app.journal.append("orders", Placed(), op_id="7")
        with pytest.raises(EffectUnresolvedError):
            send("direct")
        for _ in range(8):  # `fast_forward` would call `Admin.status`, which reports restores.
            app.recover()
            clock.advance(3_600)
        assert app.journal.recover(0, intents=intents, stream="orders").ran == 2

        assert ship.job("7").info().status == "completed"
        assert any(key.startswith(RESTORE_PREFIXES) for key in read_keys) == is_restored
