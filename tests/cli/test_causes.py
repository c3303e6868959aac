"""The commands that `status` prints select one cause each, and work as they are printed."""

import contextlib
import re
import shlex
import time
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest
from typer.testing import CliRunner

import journal
from journal.admin import Admin
from journal.cli.app import app as cli
from journal.testing import ManualClock
from tests.support.checkout import Checkout
from tests.support.cli import not_found, run, run_json


def paste(path: Path, cause: str, command: str, answers: str = "") -> str:
    """Run the first such command that `status` prints after a cause."""
    status = run("status", path).stdout
    line = re.findall(rf"journal ({command} [^`\n]*)", status.partition(cause)[2])[0]
    result = CliRunner().invoke(cli, shlex.split(line), input=answers)
    assert result.exit_code == 0, result.output
    return result.stdout


def fail(text: str) -> None:
    raise OSError(text)


@pytest.mark.slow
def test_incident_with_four_causes_is_cleared_by_the_printed_commands(tmp_path: Path) -> None:
    shop = Checkout(tmp_path)
    with contextlib.closing(shop.app):
        shop.cause_incident()
        with pytest.raises(ValueError, match="needs the outcome NotPerformed"):
            Admin(shop.app.journal).resolve_all("charge", [], journal.Uncertain(), failed=True, actor="a", reason="r")
    failed = ["resolve", shop.location, "--all", "--name", "charge", "--failed", "--reason", "new key"]
    assert "several causes" in run(*failed, "--not-performed", "refused").stderr
    assert "several causes" in run(*failed, "--error", "HTTP", "--not-performed", "refused").stderr
    assert "no other outcome" in run(*failed, "--error", "401", "--accepted", "null").stderr

    assert "resolved 20 effects" in run(*failed, "--error", "401", "--not-performed", "refused").stdout
    with contextlib.closing(Checkout(tmp_path).app) as with_old_key:
        with_old_key.recover()

    paste(shop.location, "connection refused", "resolve", "no\nnot in the log\n" * 3)
    paste(shop.location, "was interrupted", "resolve", "yes\nin the log\nnull\n")
    assert "resolved 20 effects" in paste(shop.location, "HTTP 401", "resolve")
    paste(shop.location, "HTTP 402", "cancel")
    with contextlib.closing(shop.app):
        shop.assert_cleared()


@pytest.mark.parametrize(
    "cause,other", [("reset", "reset after sending"), ("HTTP 503", "HTTP 504"), ("code=20003", "code=21211")]
)
def test_printed_command_spares_a_similar_cause(tmp_path: Path, cause: str, other: str) -> None:
    with contextlib.closing(journal.App(tmp_path)) as app:
        app.handler(name="send")(app.effect(fail)).submit_all([("1", cause), ("2", cause), ("3", other)])
        app.recover()

    paste(tmp_path, f"2 calls of fail\n    OSError: {cause}\n", "resolve", "no\nchecked\n" * 3)

    assert [each["op_id"] for each in run_json("resolve", tmp_path, "--dry-run")] == ["3"]
    assert other in run("resolve", tmp_path, "--dry-run").stdout


@pytest.mark.parametrize("key", ["mail-1", "-1"])
def test_command_for_a_stuck_consumer_asks_only_about_its_effect(tmp_path: Path, key: str) -> None:
    send = partial(fail, "no answer")
    with journal.open(tmp_path) as j:
        j.append("orders", 1, op_id="1")
        for _ in range(2):
            j.recover(0, intents=lambda _: [journal.Intent(key, run=send, reconcile=not_found)])
        j.save_cursor("receipts", 0)
        with pytest.raises(journal.EffectUnresolvedError):
            j.effect(f"{key}0", run=send, reconcile=not_found)
        effect = Admin(j).attention()[0]
        assert (effect.record.phase, effect.cause) == ("uncertain", "OSError: no answer")

    paste(tmp_path, "Consumer 'receipts' is stuck", "resolve", "yes\nchecked\nnull\n" * 2)

    assert [each["record"]["key"] for each in run_json("resolve", tmp_path, "--dry-run")] == [f"{key}0"]


def test_failed_idempotent_effect_is_not_uncertain_while_a_consumer_repeats_it() -> None:
    with journal.open(":memory:") as j:
        j.append("orders", 1, op_id="1")
        j.save_cursor("receipts", j.recover(0, intents=lambda _: [journal.Intent("mail", run=partial(fail, "down"))]))
        status = Admin(j).status()
        assert (status.uncertain, status.cursors[0].reason) == (0, "failed")

        j.delete_cursor("receipts")
        assert Admin(j).status().uncertain == 1


def test_commands_for_a_schedule_from_the_future_work_as_printed(tmp_path: Path) -> None:
    clock = ManualClock()
    clock.advance((time.time_ns() - clock.now) / 1e9 - 86_400)
    with contextlib.closing(journal.App(tmp_path, clock=clock)) as app:

        @app.schedule("@daily", name="-ann's backup", missed="all", overlap=True)
        def back_up(_at: datetime) -> None:
            pass

        @app.schedule("@daily", name="-ann's report", overlap=False)
        def report(_at: datetime) -> None:
            app.sleep("later", 60)

        app.recover()
        clock.advance(4 * 86_400)
        app.recover()

    paste(tmp_path, "ahead of the clock", "resume")
    paste(tmp_path, "from the future", "cancel")

    assert run("status", tmp_path).exit_code == 0


@pytest.mark.parametrize("text", ["refused ({}1)", "refused [{}001]", "ACH return R0{}", "550 5.{}.1", "result: {}"])
def test_errors_with_different_codes_are_different_causes(text: str) -> None:
    with contextlib.closing(journal.App(":memory:")) as app:
        send = app.effect(fail)

        @app.handler
        def order(digit: int) -> None:
            send(text.format(digit))

        order.submit_all([("a", 1), ("b", 1), ("c", 7)])
        app.recover()

        assert len({effect.group for effect in Admin(app.journal).attention()}) == 2


@pytest.mark.parametrize(
    "text,groups",
    [
        ("response {code}", 2),
        ("response {code}: declined", 2),
        ("order {id} was declined", 1),
        ("declined at 12:{code}", 1),
        ("cannot pay {code}.50", 1),
    ],
)
def test_lone_number_is_a_code_unless_it_is_the_id_of_the_job(text: str, groups: int) -> None:
    with contextlib.closing(journal.App(":memory:")) as app:
        charge = app.effect(permanent=OSError)(fail)

        @app.handler
        def order(error: str) -> None:
            charge(error)

        order.submit(text.format(id=17, code=51), id="17")
        order.submit(text.format(id=18, code=43), id="18")
        app.recover()

        assert len(Admin(app.journal).failures()) == groups
