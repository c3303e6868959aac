"""An operator unblocks consumers with only the commands that `journal status` prints."""

import os
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from prometheus_client import CollectorRegistry

import journal
from journal.admin import Admin
from journal.contrib.prometheus import JournalCollector
from tests.support.cli import run, run_json
from tests.support.interpreter import Interpreter
from tests.support.receipts import Receipts, recorded, status_of, wait_until_current, wait_until_stuck
from tests.support.stubs import Stub
from tests.support.threads import BackgroundCall, wait_until

HOSTILE = "--force '\" $(id) `id` \\\n\x1b[2J\u202e"
SHIPPED = {"mail ann": "accepted", "ship ann": "accepted"}


@pytest.fixture(params=["lmdb", "postgres"])
def receipts(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Receipts:
    if request.param == "lmdb":
        return Receipts(tmp_path / "the shop's", HOSTILE)
    url = request.getfixturevalue("postgres_url")
    monkeypatch.setenv("PGUSER", urlsplit(url).username or "")  # Printed commands have no credentials.
    monkeypatch.setenv("PGPASSWORD", urlsplit(url).password or "")
    return Receipts(url, "Ann's $receipts")


class Terminal:
    """Runs commands in another process, because the consumer has the journal open in this one."""

    def __init__(self, interpreter: Interpreter) -> None:
        self._interpreter = interpreter
        interpreter.run("from tests.support.cli import CliRunner, app")

    def status(self, receipts: Receipts, exit_code: int) -> str:
        return self._execute(["status", str(receipts.location)], exit_code)

    def paste(self, output: str, command: str, answers: str = "") -> str:
        line = next(line for line in output.splitlines() if line.startswith(f"    journal {command} "))
        return self._execute(shlex.split(line)[1:], 0, answers)

    def _execute(self, arguments: list[str], exit_code: int, answers: str = "") -> str:
        credentials = {name: os.environ.get(name) for name in ("PGUSER", "PGPASSWORD")}
        options = {"input": answers, "env": credentials, "catch_exceptions": False}
        self._interpreter.run(f"result = CliRunner().invoke(app, {arguments!r}, **{options!r})")
        output: str = self._interpreter.evaluate("result.output")
        assert self._interpreter.evaluate("result.exit_code") == exit_code, output
        assert output.replace("\n", "").isprintable()
        return output


@pytest.fixture(scope="module")
def terminal() -> Iterator[Terminal]:
    """Provide one process for all tests, because starting it takes far longer than a command."""
    with closing(Interpreter()) as interpreter:
        yield Terminal(interpreter)


def metric(j: journal.Journal, name: str, **labels: str) -> float | None:
    registry = CollectorRegistry()
    registry.register(JournalCollector(j))
    return registry.get_sample_value(name, {"path": j.path, "cursor": status_of(j).name, **labels})


def test_refused_address_is_skipped_and_runs_once_it_is_fixed(receipts: Receipts, terminal: Terminal) -> None:
    receipts.order("gone", "ann")
    with receipts.running() as j:
        wait_until_stuck(j, "failed")
        assert metric(j, "journal_consumer_stuck", reason="failed") == 1
        output = terminal.status(receipts, 1)
        assert "may have happened" not in output
        terminal.paste(output, "skip")
        wait_until_current(j)
        assert recorded(j) == SHIPPED | {"mail gone": "failed"}
        assert metric(j, "journal_consumer_stuck", reason="failed") is None
        assert metric(j, "journal_consumer_skipped_events") == 1

        receipts.refused.clear()
        terminal.paste(terminal.status(receipts, 0), "retry")
        wait_until(lambda: not status_of(j).skipped)
    assert receipts.done == [*SHIPPED, "mail gone", "ship gone"]


def test_event_that_cannot_be_decoded_is_skipped(receipts: Receipts, terminal: Terminal) -> None:
    receipts.order(7, "ann")
    with receipts.running() as j:
        wait_until_stuck(j, "error")
        terminal.paste(terminal.status(receipts, 1), "skip")
        wait_until_current(j)
        assert "Event 'order-7'" in terminal.status(receipts, 0)
        assert (recorded(j), receipts.done) == (SHIPPED, [*SHIPPED])


def test_hung_call_names_its_process_and_is_resolved_after_a_restart(receipts: Receipts, terminal: Terminal) -> None:
    receipts.order("ann")
    with receipts.hanging() as pid:
        output = terminal.status(receipts, 1)
        assert f":{pid}\n" in output
        assert "    journal skip" not in output
    with receipts.running() as j:
        wait_until_stuck(j, "uncertain")
        assert "later effects" in terminal.paste(terminal.status(receipts, 1), "resolve", "no\nnot in the mail log\n")
        wait_until_current(j)
        assert (recorded(j), receipts.done) == (SHIPPED, [*SHIPPED])


def test_abandoned_cursor_is_previewed_and_deleted(receipts: Receipts, terminal: Terminal) -> None:
    receipts.abandon()

    preview = terminal.paste(terminal.status(receipts, 1), "cursor")
    assert "leaves 1 event" in preview
    terminal.status(receipts, 1)
    terminal.paste(preview, "cursor")

    terminal.status(receipts, 0)
    with journal.open(receipts.location) as j:
        assert not j.cursors()
        assert recorded(j) == {}


@pytest.mark.parametrize("is_skipped", [False, True])
def test_resolve_warns_only_if_later_effects_can_run(tmp_path: Path, is_skipped: bool) -> None:
    receipts = Receipts(tmp_path)
    receipts.order("slow")
    with receipts.running() as j:
        wait_until_stuck(j, "uncertain", "unresolved")
    if is_skipped:
        assert run("skip", tmp_path, "receipts", 1, "--reason=x").exit_code == 2
        assert run_json("skip", tmp_path, "receipts", 1, "--reason=x", "--force") == [
            {"consumer": "receipts", "position": 1}
        ]

    result = run("resolve", tmp_path, '["orders",1,"order-slow","mail"]', "--uncertain", "--reason=x")

    with receipts.running() as j:
        wait_until_current(j)
    assert result.exit_code == 0
    assert ("later effects" in result.stderr) == ("ship slow" in receipts.done) == (not is_skipped)


def test_move_back_warns_of_new_keys_and_needs_force_for_unhandled_events(tmp_path: Path) -> None:
    Receipts(tmp_path).abandon()
    move = ("cursor", tmp_path, "receipts", "--reason=x")
    assert run_json(*move, "--to=end")[0]["events"] == 1

    assert "has a new key runs for every event" in run(*move, "--to=0", "--dry-run").stdout
    assert run(*move, "--to=0").exit_code == 2
    assert run_json(*move, "--to=0", "--force")[0]["cursor"] == 0


@pytest.mark.parametrize(
    "line, exit_code, message",
    [
        ("cursor receipts --reason=x", 2, "exactly one"),
        ("cursor receipts --delete", 2, "--reason"),
        ("cursor receipts --to=start --reason=x", 2, "not a position"),
        ("cursor receipts --delete --at=9 --reason=x", 2, "receipts"),
        ("retry --consumer=receipts --dry-run", 2, "no option for jobs"),
        ("retry --consumer=receipts --reason=x", 1, "no failed event"),
        ("retry 1 --consumer=receipts --reason=x", 1, "no skipped event"),
    ],
)
def test_command_that_does_not_apply_changes_nothing(tmp_path: Path, line: str, exit_code: int, message: str) -> None:
    Receipts(tmp_path).abandon()
    command, *arguments = line.split()

    result = run(command, tmp_path, *arguments)

    assert (result.exit_code, message in result.stderr) == (exit_code, True), result.output
    assert run_json("status", tmp_path)[0]["cursors"][0]["actions"] == []


@pytest.mark.parametrize("reason", ["failed", "unresolved", "uncertain"])
def test_effect_that_may_have_happened_is_skipped_with_force(
    receipts: Receipts, terminal: Terminal, reason: str
) -> None:
    def send() -> None:
        raise OSError("550 no such mailbox")

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("mail"), send, idempotent="forever" if reason == "failed" else False)]

    with ThreadPoolExecutor() as pool, journal.open(receipts.location) as j:
        j.append("orders", "gone", op_id="order")
        retry = journal.Retry(attempts=1, initial=600, maximum=600)
        pool.submit(j.consume, "mail", intents=intents, start="beginning", retry=retry)
        wait_until(lambda: j.cursors() and status_of(j).is_stuck)
        if reason == "uncertain":
            Admin(j).retry_consumer("mail", actor="ann", reason="try again")
        wait_until_stuck(j, reason)
        output = terminal.status(receipts, 1)
        assert "may have happened, so a skip needs --force" in output
        terminal.paste(output, "skip")
        assert [each.op_id for each in status_of(j).skipped] == ["order"]


def run_printed_resolve(location: Path | str) -> str:
    """Run the first `journal resolve` that `status` prints, and return the status."""
    output = run("status", location).output
    line = next(line for line in output.splitlines() if line.startswith("    journal resolve "))
    result = run(*shlex.split(line)[1:])
    assert result.exit_code == 0, result.output
    return output


@pytest.mark.parametrize("has_cursor", [True, False])
def test_printed_command_resolves_a_result_that_cannot_be_stored(receipts: Receipts, has_cursor: bool) -> None:
    charge = Stub(object())

    def fees(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("fee"), run=charge, idempotent="forever")]

    receipts.order("ann")
    with journal.open(receipts.location) as j:
        settled = j.recover(intents=fees)
        if has_cursor:
            j.save_cursor("fees", settled)

    output = run_printed_resolve(receipts.location)

    assert "Wait" not in output
    assert ("Consumer 'fees' is stuck" in output) == has_cursor
    with journal.open(receipts.location) as j:
        assert (j.recover(intents=fees).stopped, charge.count) == (None, 1)


def test_consumer_is_shown_as_resolved_once_its_rejected_result_is_replaced(tmp_path: Path) -> None:
    with journal.open(tmp_path) as j:
        j.append("orders", 1, op_id="1")
        fee = journal.Intent("fee", run=object, idempotent=False)
        retry = journal.Retry(initial=3_600, maximum=3_600)
        consumer = BackgroundCall(lambda: j.consume("fees", intents=lambda _: [fee], start="beginning", retry=retry))
        wait_until(j.cursors)
        wait_until_stuck(j, "result-rejected")
    consumer.result()

    run_printed_resolve(tmp_path)

    with journal.open(tmp_path) as j:
        assert status_of(j).reason == "resolved"


def test_printed_command_continues_a_job_whose_result_cannot_be_stored(tmp_path: Path) -> None:
    app = journal.App(tmp_path)
    charge = Stub(object())

    @app.effect
    def fee() -> None:
        return charge()  # type: ignore[no-any-return]  # the mistake under test

    @app.handler
    def bill() -> None:
        fee()

    bill.submit(id="7")
    assert app.recover().parked == 1
    app.close()

    run_printed_resolve(tmp_path)

    assert (app.recover().completed, charge.count) == (1, 1)
    app.close()
