"""What `journal status` says about held streams, and whether its commands release them."""

import contextlib
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal
from journal._ops.reports.depth import Depth
from tests.support.cli import json_logger, printed_command, run, run_json
from tests.support.threads import wait_until

LOG = Path("old.log")
SIGNED: dict[str, Any] = {"actor": "ann", "reason": "asked"}
NAMES = ["bob", "--give-up", "it's $(a) `b`", '"quoted"', '["a",1]', "new\nline"]


@pytest.fixture
def live(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Journal]:
    monkeypatch.chdir(tmp_path)
    with journal.open("live", create=True, grace=0, logger=json_logger(LOG)) as j:
        yield j


@contextlib.contextmanager
def confirmed() -> Iterator[Journal]:
    with journal.open("copy", grace=0) as j:
        j.admin.confirm_restored(logs=[LOG], actor="ann", reason="restored")
        yield j


def paying(paid: list[str]) -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key("pay"), lambda: paid.append(event.stream), idempotent=False)]


def run_printed_commands() -> list[str]:
    """Run each command of a full status in order, and return their names."""
    lines = run("status", "copy", "--full").stdout.splitlines()
    commands = [shlex.split(line)[1:] for line in lines if line.startswith("      journal ")]
    for command in commands:
        result = run(*command)
        assert result.exit_code == 0, (command, result.output)
    return [command[0] for command in commands]


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_lost_dismissal_is_repeated_at_the_current_position(live: Journal, name: str) -> None:
    paid: list[str] = []
    live.recover(name, intents=paying(paid), start="end")
    live.store.backup("copy")
    lost = live.append(name, 1, op_id="1")
    live.admin.park_event(name, lost.position, force=True, **SIGNED)
    live.admin.dismiss_event(name, lost.position, **SIGNED)
    with confirmed() as j:
        j.append(name, 1, op_id="1")

    assert run_printed_commands() == ["park", "dismiss", "store"]

    with journal.open("copy") as j:
        assert j.recover(name, intents=paying(paid)).stopped is None
    assert paid == []
    assert run("status", "copy").exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_lost_erasures_and_pause_are_repeated_with_the_printed_commands(live: Journal, name: str) -> None:
    live.append(name, "secret", op_id="1")
    live.recover(name, intents=lambda _: [], start="end")
    live.step(("quote", name), lambda: "secret")
    live.store.backup("copy")
    live.admin.erase_stream(name, **SIGNED)
    live.admin.erase_effect(("quote", name), **SIGNED)
    live.admin.pause(name, **SIGNED)
    with confirmed():
        pass

    assert sorted(run_printed_commands()) == ["erase", "erase", "pause", *3 * ["store"]]

    (status,) = run_json("status", "copy")
    assert (status["held_streams"], len(status["pauses"])) == (0, 1)
    assert "secret" not in run("log", "copy", "--json").stdout


@pytest.mark.slow
def test_park_that_the_backup_has_is_not_suggested_again(live: Journal) -> None:
    live.recover("pay", intents=lambda _: [], start="end")
    event = live.append("bob", 1, op_id="1")
    live.admin.park_event("pay", event.position, force=True, **SIGNED)
    live.store.backup("copy")
    live.admin.dismiss_event("pay", event.position, **SIGNED)
    with confirmed():
        pass

    assert run(*printed_command(run("status", "copy").stdout, "dismiss")).exit_code == 0

    assert run_printed_commands() == ["store"]
    assert run_json("status", "copy")[0]["cursors"][0]["parked"] == []


@pytest.mark.slow
def test_status_advises_only_on_the_kinds_that_are_lost(live: Journal) -> None:
    live.store.backup("copy")
    live.append("changed", 1, op_id="1")
    live.append_all("swapped", [("1", 1), ("2", 2)])
    live.append("reordered", 1, op_id="1")
    with journal.open("copy") as j:
        j.append("reordered", 1, op_id="new-id")
        j.append_all("swapped", [("2", 2), ("1", 1)])
    with confirmed() as j:
        j.append("changed", 2, op_id="1")

    status = run("status", "copy").stdout

    for advice in ("A changed request", "is out of order", "under a new ID", "Resubmit each missing"):
        assert status.count(advice) == 1
    assert "fire_timer" not in status
    assert "--full" not in status
    run_printed_commands()
    assert run("status", "copy").exit_code == 0


def test_status_names_the_streams_that_only_wait_for_their_release(live: Journal) -> None:
    live.store.backup("copy")
    live.append("ann", 1, op_id="1")
    live.append("bob", 1, op_id="1")
    with confirmed() as j:
        j.append("ann", 1, op_id="1")

    assert "only wait for their release: ann\n" in run("status", "copy").stdout


def test_status_says_when_its_list_is_cut(live: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    live.store.backup("copy")
    for number in range(12):
        live.append(f"order-{number}", 1, op_id="1")
    with confirmed():
        pass
    short = run("status", "copy").stdout
    assert (short.count("order-"), "Only the oldest losses are listed" in short) == (10, True)
    assert run("status", "copy", "--full").stdout.count("order-") == 12

    monkeypatch.setattr("journal.cli.status.command.THOROUGH", Depth(listed=10, losses=5))
    with journal.open("copy") as j:
        for number in range(11):
            j.append(f"order-{number}", 1, op_id="1")
    assert "The oldest 5 lost requests are back. `journal status --full`" in run("status", "copy").stdout
    assert "order-11" in run("status", "copy", "--full").stdout


@pytest.mark.parametrize("name", NAMES)
def test_status_prints_the_release_for_the_stream_at_which_recover_has_stopped(live: Journal, name: str) -> None:
    paid: list[str] = []
    live.append(name, "ordered", op_id="1")
    live.append("cy", "ordered", op_id="1")
    live.store.backup("copy")
    live.append(name, "cancelled", op_id="2")
    with confirmed() as j:
        assert j.recover("pay", intents=paying(paid), start="beginning").stopped

    section = run("status", "copy").stdout.partition("Consumer 'pay'")[2]

    assert "other streams too" in section
    assert run(*printed_command(section, "store release")).exit_code == 0
    with journal.open("copy", grace=0) as j:
        assert j.recover("pay", intents=paying(paid)).stopped is None
    assert paid == [name, "cy"]


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("concurrency", [1, 2])
def test_status_prints_the_release_for_a_stream_that_has_refused_a_consumer(
    live: Journal, name: str, concurrency: int
) -> None:
    live.append("orders", "ordered", op_id="1")
    live.store.backup("copy")
    live.append(name, "restocked", op_id="1")
    with confirmed() as j:

        def intents(_event: Committed) -> list[Intent]:
            j.append(name, "reserved", op_id="2")
            return []

        with j.consumer("stock", intents=intents, start="beginning", concurrency=concurrency):
            wait_until(lambda: any(cursor.reason == "restored" for cursor in j.admin.consumers()))

    section = run("status", "copy").stdout.partition("Consumer 'stock'")[2]

    assert ("other streams too" in section.rpartition("Consumer 'stock'")[2]) == (concurrency == 1)
    assert "journal park" not in section
    assert "journal dismiss" not in section
    assert run(*printed_command(section, "store release")).exit_code == 0
    assert run_json("status", "copy")[0]["held_streams"] == 0


def test_release_with_an_unknown_name_changes_nothing(live: Journal) -> None:
    live.store.backup("copy")
    live.append("order-7", 1, op_id="1")
    with confirmed():
        pass

    result = run("store", "release", "copy", "order-7", "order7", "--reason", "checked")

    assert (result.exit_code, "no stream named 'order7' is held" in result.stderr) == (2, True)
    assert run_json("status", "copy")[0]["held_streams"] == 1
