"""The operator's tools work on a journal from which `forget_events` has deleted events, or also their streams."""

from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, Journal
from journal.errors import CompactedCursorError
from tests.support.cli import json_logger, run
from tests.support.stubs import Clock


class Shop:
    """A service that sends a mail for each order, and forgets the old ones."""

    def __init__(self, j: Journal, clock: Clock, *, with_streams: bool) -> None:
        self.journal = j
        self.sent: list[str] = []
        self._clock = clock
        self._with_streams = with_streams

    def intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), partial(self.sent.append, event.op_id), idempotent=False)]

    def sell(self, order: str) -> None:
        self._clock.advance(2 * 10**9)
        self.journal.append(f"order-{order}", 1, op_id=order)
        self.journal.recover("mail", intents=self.intents)
        self.journal.store.forget_events("order-", older_than=timedelta(seconds=1), with_streams=self._with_streams)

    def check(self, j: Journal) -> None:
        """Check that a journal has the state after the fixture's orders, and can go on."""
        assert list(j.store.verify(deep=True)) == []
        assert j.streams() == [f"order-{each}" for each in ("cd" if self._with_streams else "abcd")]
        assert [event.op_id for event in j.read(after=j.store.floor())] == ["d"]
        with pytest.raises(CompactedCursorError):
            list(j.read())
        assert j.append("order-c", 1, op_id="c").sequence == 2


@pytest.fixture(params=[False, True], ids=["events", "streams"])
def shop(request: pytest.FixtureRequest, path: Path, tmp_path: Path, clock: Clock) -> Iterator[Shop]:
    with journal.open(path, create=True, clock=clock, grace=0, logger=json_logger(tmp_path / "log")) as j:
        shop = Shop(j, clock, with_streams=request.param)
        for order in "abcd":
            shop.sell(order)
        yield shop


def output_of(*arguments: object) -> str:
    result = run(*arguments)
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.slow
def test_logs_match(shop: Shop, path: Path, tmp_path: Path) -> None:
    shop.check(shop.journal)
    shop.journal.close()

    output_of("audit", "logs", path, tmp_path / "log", "--complete")
    assert "* " not in (tmp_path / "log").read_text()


@pytest.mark.slow
def test_commands_show_no_placeholder(shop: Shop, path: Path) -> None:
    shop.journal.close()

    for command in (["status"], ["effects"], ["store", "verify"], ["store", "stats"], ["store", "stats", "--streams"]):
        assert "order-*" not in output_of(*command, path)
    assert "order-d" in output_of("show", path, "d")
    assert run("show", path, "c").exit_code == 1
    assert output_of("log", path, "--stream", "order-c") == ""
    assert "* " not in output_of("log", path, "--json")


@pytest.mark.slow
def test_restore_with_logs_repeats_no_effect_that_was_forgotten_after_the_backup(
    shop: Shop, tmp_path: Path, clock: Clock
) -> None:
    shop.journal.append("order-e", 1, op_id="e")
    shop.journal.store.backup(tmp_path / "backup")
    for order in "efg":
        shop.sell(order)
    output_of("store", "restore", tmp_path / "backup", tmp_path / "copy")

    with journal.open(tmp_path / "copy", clock=clock, grace=0) as copy:
        copy.admin.confirm_restored(logs=[tmp_path / "log"], pass_logged=True, actor="ann", reason="restored")
        assert copy.recover("mail", intents=shop.intents).stopped is None
        assert list(copy.store.verify(deep=True)) == []
    assert shop.sent == list("abcdefg")


@pytest.mark.lmdb
def test_move(shop: Shop, path: Path, tmp_path: Path) -> None:
    shop.journal.close()
    output_of("store", "move", path, tmp_path / "moved")

    with journal.open(tmp_path / "moved") as moved:
        shop.check(moved)


@pytest.mark.lmdb
@pytest.mark.postgres
@pytest.mark.slow
def test_move_to_postgres_and_back(shop: Shop, path: Path, tmp_path: Path, postgres_url: str) -> None:
    shop.journal.close()
    output_of("store", "move", path, postgres_url)

    with journal.open(postgres_url, create=True) as moved:
        assert list(moved.store.verify(deep=True)) == []
    output_of("store", "move", postgres_url, tmp_path / "back")
    with journal.open(tmp_path / "back", create=True) as moved:
        shop.check(moved)


@pytest.mark.lmdb
def test_reindex(shop: Shop) -> None:
    shop.journal.store.reindex()

    shop.check(shop.journal)
