"""`confirm_restored(pass_logged=True)`."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Committed, Intent, Journal
from tests.support.cli import json_logger


class Shop:
    """A restored journal. Before the restore, orders `a` and `b` were charged, and the charge of `c` timed out."""

    def __init__(self, open_journal: Callable[..., Journal], folder: Path, path: Any) -> None:
        self.logs = [folder / "old.log"]
        self.sent: list[str] = []
        live = open_journal(folder / "live", logger=json_logger(self.logs[0]))
        live.store.backup(folder / "backup")
        for order in "abc":
            live.append("orders", {}, op_id=order)
        live.recover(0, intents=lambda event: self.intents(event)[:1])
        self.sent.clear()
        journal.restore(folder / "backup", path)
        self.j = open_journal()

    def intents(self, event: Committed) -> list[Intent]:
        keys = (f"charge {event.op_id}", f"ship {event.op_id}")
        return [Intent(key, run=partial(self._send, key), idempotent=False) for key in keys]

    def _send(self, key: str) -> None:
        self.sent.append(key)
        if key == "charge c":
            raise TimeoutError

    def order(self, op_id: str) -> None:
        self.j.append("orders", {}, op_id=op_id)

    def release(self) -> None:
        self.j.admin.release(["orders"], actor="ann", reason="the others are gone")

    def stops_at(self, **options: Any) -> object:
        stop = self.j.recover(0, **{"intents": self.intents} | options).stopped
        return stop and stop.key


@pytest.fixture
def shop(open_journal: Callable[..., Journal], tmp_path: Path, path: Any) -> Shop:
    return Shop(open_journal, tmp_path, path)


@pytest.mark.parametrize("on_unresolved", ["retry", lambda _intent, _record: "retry"], ids=["default", "function"])
def test_logged_success_is_passed_but_lost_attempt_stops(shop: Shop, on_unresolved: object) -> None:
    shop.order("a")
    shop.order("c")
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.release()
    assert shop.stops_at() == "charge a"

    shop.j.admin.confirm_restored(pass_logged=True, actor="ann", reason="restored")

    assert shop.stops_at(on_unresolved=on_unresolved) == "charge c"
    assert shop.sent == ["ship a"]
    record = shop.j.get_effect("charge a")
    assert record is not None
    assert record.phase == "uncertain"


def test_later_event_is_passed_only_after_another_pass_logged(shop: Shop) -> None:
    shop.order("a")
    shop.j.admin.confirm_restored(logs=shop.logs, pass_logged=True, actor="ann", reason="restored")
    shop.release()
    shop.order("b")
    shop.j.admin.confirm_restored(look_up_for=0, actor="ann", reason="restored")
    assert shop.stops_at() == "charge b"

    shop.j.admin.confirm_restored(pass_logged=True, actor="ann", reason="restored")

    assert shop.stops_at() is None
    assert shop.sent == ["ship a", "ship b"]


def test_generator_still_stops(shop: Shop) -> None:
    shop.order("a")
    shop.j.admin.confirm_restored(logs=shop.logs, pass_logged=True, actor="ann", reason="restored")

    assert shop.stops_at(intents=lambda event: (each for each in shop.intents(event))) == "charge a"
    assert shop.sent == []


def test_effect_with_a_handler_still_stops(shop: Shop) -> None:
    def saga(event: Committed) -> list[Intent]:
        charge, ship = shop.intents(event)
        return [replace(charge, permanent=PermissionError, on_permanent_failure=lambda _: []), ship]

    shop.order("a")
    shop.j.admin.confirm_restored(logs=shop.logs, pass_logged=True, actor="ann", reason="restored")

    assert shop.stops_at(intents=saga) == "charge a"
    assert shop.sent == []


def test_invalid_pass_logged_confirms_nothing(shop: Shop) -> None:
    shop.order("a")

    with pytest.raises(ValueError, match="without the old logs"):
        shop.j.admin.confirm_restored(pass_logged=True, actor="ann", reason="restored")
    with pytest.raises(TypeError, match="pass_logged"):
        shop.j.admin.confirm_restored(logs=shop.logs, pass_logged="no", actor="ann", reason="restored")

    assert shop.stops_at() == "charge a"
    assert shop.sent == []
