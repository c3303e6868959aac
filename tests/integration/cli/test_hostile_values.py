"""Customers choose names and events. The suggested commands must still work, and the output must stay short."""

import contextlib
import html
import json
import re
import shutil
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from starlette.testclient import TestClient

import journal
from journal import Committed, Execute, Intent, Journal, Retry, Transaction
from journal.ui import create_app
from tests.support.cli import json_logger, run, run_json
from tests.support.refusals import DeclinedError
from tests.support.shell import paste
from tests.support.threads import wait_until

NAMES = [
    "Ann\N{NO-BREAK SPACE}Lee",
    "\N{EM DASH}force",
    "--force",
    "[x",
    '["a",1]',
    "(1, 2)",
    '"quoted"',
    "it's  $(exit) `exit` !! * ~ \\ #",
    "a\n\0\x1b[2J\N{RIGHT-TO-LEFT OVERRIDE}",
    "https://shop.example/ann@example.org?password=x",
    "Zo\N{LATIN SMALL LETTER E WITH DIAERESIS} \N{PACKAGE}",
]
LOCATION = "shop.journal"
SIGNED: dict[str, Any] = {"actor": "ann", "reason": "asked"}
with_each_name = pytest.mark.parametrize("name", NAMES, ids=range(len(NAMES)))


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def fail(error: type[Exception]) -> None:
    raise error


def commands_in(output: str) -> list[str]:
    return re.findall(r"(?m)^ {4,}(journal .*)", output)


def check_commands(commands: list[str], *expected: str) -> None:
    """Check that some commands have these names, and that each of them works on the journal as it is now."""
    assert {command.split()[1] for command in commands} == set(expected)
    shutil.copytree(LOCATION, "original")
    for command in dict.fromkeys(commands):
        result = paste(command)
        assert result.exit_code == 0, (command, result.output)
        shutil.rmtree(LOCATION)
        shutil.copytree("original", LOCATION)


def quoted(name: str) -> str:
    """Return a name as an operator can always type it."""
    return json.dumps(name)


@contextlib.contextmanager
def site(j: Journal) -> Iterator[TestClient]:
    with TestClient(create_app(j, authorize=lambda _: "ann", allow_writes=True), base_url="http://localhost") as client:
        yield client


@with_each_name
def test_commands_for_a_permanent_failure_and_its_stream_work(name: str) -> None:
    charge = Intent(name, partial(fail, DeclinedError), idempotent=False, permanent=DeclinedError)
    with journal.open(LOCATION, create=True) as j:
        j.append(name, "placed", op_id="placed")
        for number in range(20):
            j.append(name, "viewed", op_id=f"{name}{number}")
        j.recover(name, intents=lambda event: [charge] * (event.data == "placed"), start="beginning")
        j.schedule(f"{name}!", "expired", op_id=name, after=timedelta(days=1))
        for number in range(20):
            j.append(f"{name}!", "viewed", op_id=f"{name}!{number}")

    outputs = [
        run("status", LOCATION),
        run("status", LOCATION, "--stream", quoted(name)),
        run("show", LOCATION, quoted(name)),
        run("show", LOCATION, quoted(f"{name}!")),
        run("cursor", LOCATION, quoted(name), "--delete", "--dry-run"),
    ]

    commands = commands_in("".join(each.stdout for each in outputs))
    check_commands(commands, "show", "log", "resolve", "dismiss", "retry", "cancel-timer", "cursor")


@with_each_name
def test_commands_for_a_blocked_stream_and_a_parked_event_work(name: str) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), partial(fail, TimeoutError), idempotent=False)]

    with journal.open(LOCATION, create=True, grace=0) as j:
        parked, *_ = (j.append(name, "placed", op_id=f"{name}{number}") for number in range(3))
        with j.consumer(name, intents=intents, start="beginning", concurrency=2, retry=Retry(initial=0.01)):
            wait_until(lambda: j.admin.status().uncertain == 1 and j.admin.consumers()[0].is_stuck)
            j.admin.park_event(name, parked.position, force=True, **SIGNED)
            wait_until(lambda: j.admin.status().uncertain == 2 and j.admin.consumers()[0].is_stuck)
        j.admin.pause(name, **SIGNED)

    commands = commands_in(run("status", LOCATION).stdout)

    check_commands(commands, "resolve", "resume", "park", "retry", "dismiss")


@with_each_name
def test_commands_that_repeat_lost_decisions_work(name: str) -> None:
    with journal.open("live", create=True, logger=json_logger(Path("old.log"))) as j:
        j.step(name, lambda: "secret")
        j.effect((name, 1), run=lambda: "secret")
        j.append(f"{name}!", "secret", op_id="1")
        j.recover(name, intents=lambda _: [], start="end")
        j.schedule(name, "expired", op_id=name, after=timedelta(days=1))
        j.store.backup(LOCATION)
        j.admin.erase_effect(name, **SIGNED)
        j.admin.erase_effect((name, 1), **SIGNED)
        j.admin.erase_stream(f"{name}!", **SIGNED)
        j.admin.cancel_timer(name, name, **SIGNED)
        j.admin.pause(name, **SIGNED)
    with journal.open(LOCATION) as j:
        j.admin.confirm_restored(logs=["old.log"], **SIGNED)

    commands = commands_in(run("status", LOCATION, "--full").stdout)

    assert sum("--effect=" in command for command in commands) == 2
    check_commands(commands, "erase", "cancel-timer", "pause", "store")


def test_lost_erasure_gets_no_command_if_the_logs_could_mean_two_keys() -> None:
    with journal.open("live", create=True, logger=json_logger(Path("old.log"))) as j:
        j.step('["a",1]', lambda: "secret")
        j.step(("a", 1), lambda: "needed")
        j.store.backup(LOCATION)
        j.admin.erase_effect('["a",1]', **SIGNED)
    with journal.open(LOCATION) as j:
        j.admin.confirm_restored(logs=["old.log"], **SIGNED)

    status = run("status", LOCATION).stdout

    assert "Erase it again" in status
    assert "--effect=" not in status


@with_each_name
def test_key_of_a_missing_effect_can_be_acknowledged_as_it_is_listed(name: str) -> None:
    with journal.open("live", create=True, logger=json_logger(Path("old.log"))) as j:
        j.store.backup(LOCATION)
        j.effect(name, run=lambda: "sent")
    with journal.open(LOCATION) as j:
        j.admin.confirm_restored(logs=["old.log"], **SIGNED)

    (key,) = re.findall(r"(?m)^succeeded +\S+ +(.*)", run("status", LOCATION).stdout)

    assert run("effects", "acknowledge", "--reason=refunded", "--", LOCATION, key).exit_code == 0


@with_each_name
def test_options_that_errors_suggest_work(name: str) -> None:
    with journal.open(LOCATION, create=True) as j:
        event = j.append("orders", "placed", op_id="placed")
        j.save_cursor(name, 0)
    compact = f"journal store compact {LOCATION} orders --through {event.position}"

    option = paste(compact).stderr.partition("delete the cursor or pass ")[2]

    assert paste(f"{compact} {option}").exit_code == 0


@with_each_name
def test_commands_on_the_pages_work(name: str) -> None:
    def notify_all(tx: Transaction) -> None:
        for number in range(11):
            tx.append(f"user-{number}", "notified")

    with journal.open(LOCATION, create=True) as j, site(j) as client:
        j.append(name, "placed", op_id=name)
        j.recover(0, intents=lambda event: [Execute(notify_all, name=name)] * (event.data == "placed"))
        j.schedule(name, "expired", op_id=f"{name}!", after=timedelta(days=1))
        pages = client.get("/stream", params={"name": name}).text + client.get("/search?q=13").text

    commands = [html.unescape(each) for each in re.findall(r">(journal [\w-]+ [^<]+)<", pages)]

    check_commands(commands, "show", "cancel-timer", "log")


@pytest.mark.parametrize("directory", ["-shop", "my\N{NO-BREAK SPACE}shop", "it's\n$(exit)"])
def test_commands_work_for_a_hostile_directory(directory: str) -> None:
    with journal.open(directory, create=True) as j:
        j.append("orders", "placed", op_id="placed")

    (command,) = commands_in(run("show", f"./{directory}", "orders").stdout)

    assert paste(command).exit_code == 0


@pytest.mark.parametrize("field", ["type", "$type", "note"])
def test_huge_event_is_cut_short_unless_json_is_asked_for(field: str) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), partial(fail, TimeoutError), idempotent=False)]

    huge = "x" * 1_000_000
    key = '["hooks",1,"hook-1","mail"]'
    with journal.open(LOCATION, create=True, grace=0) as j, site(j) as client:
        for stream, op_id in (("hooks", "hook-1"), ("other", "hook-2")):
            j.append(stream, {field: huge}, op_id=op_id)
        j.schedule("hooks", {field: huge}, op_id="later", after=timedelta(days=1))
        with j.consumer("mails", intents=intents, start="beginning", concurrency=2, retry=Retry(initial=0.01)):
            wait_until(lambda: sum(event.is_stuck for each in j.admin.consumers() for event in each.waiting) == 2)
        for path in (
            "/",
            "/effects",
            f"/effect?key={key}",
            "/stream?name=hooks",
            "/stream?name=hooks&id=hook-1",
            "/consumer?name=mails",
            "/search?q=1",
            "/repair?name=mails&stream=hooks&action=dismiss-stream",
        ):
            assert len(client.get(path).raise_for_status().text) < 50_000, path

    for command, *arguments in (
        ("status", "--full"),
        ("status", "--json"),
        ("show", "hooks"),
        ("show", "hook-1"),
        ("show", key),
        ("resolve", key),
        ("dismiss", "mails", "--stream=hooks", "--force", "--dry-run"),
        ("dismiss", "mails", "--stream=hooks", "--force", "--dry-run", "--json"),
    ):
        result = run(command, LOCATION, *arguments)
        assert result.exit_code in (0, 1), result.output
        assert len(result.output) < 10_000, (command, arguments)
    assert run_json("show", LOCATION, key)[0]["data"] == {field: huge}
