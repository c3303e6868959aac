"""The commands that `status` prints select one cause each, and work as they are printed."""

import re
import shlex
from functools import partial
from pathlib import Path

import pytest
from typer.testing import CliRunner

import journal
from journal.cli.app import app as cli
from journal.testing import ManualClock
from tests.support.checkout import DECLINED, Checkout
from tests.support.cli import not_found, printed_command, run, run_json


def paste(path: Path, cause: str, command: str, answers: str = "") -> str:
    """Run the first such command that `status` prints after a cause."""
    status = run("status", path).stdout
    line = re.findall(rf"journal ({command} [^`\n]*)", status.partition(cause)[2])[0]
    result = CliRunner().invoke(cli, shlex.split(line), input=answers)
    assert result.exit_code == 0, result.output
    return result.stdout


def fail(text: str) -> None:
    raise OSError(text)


def fail_events(j: journal.Journal, errors: dict[str, str], *, is_permanent: bool = False) -> None:
    """Append an event for each ID in `errors`, whose effect raises an error with the given text."""

    def intents(event: journal.Committed) -> list[journal.Intent]:
        send = partial(fail, event.data)
        permanent = OSError if is_permanent else ()
        return [
            journal.Intent(
                event.effect_key("send"), run=send, idempotent=False, permanent=permanent, on_uncertain="continue"
            )
        ]

    j.append_all("orders", list(errors.items()))
    for _ in range(len(errors) + 1):
        j.recover("sender", intents=intents)


@pytest.mark.slow
def test_incident_with_four_causes_is_cleared_by_the_printed_commands(tmp_path: Path) -> None:
    """If different causes shared a group, resending it would duplicate the effects that were delivered."""
    shop = Checkout(tmp_path)
    shop.cause_incident()
    with journal.open(shop.location) as j, pytest.raises(ValueError, match="needs the outcome NotPerformed"):
        j.admin.resolve_all([], journal.Uncertain(), failed=True, actor="a", reason="r")
    failed = ["resolve", shop.location, "--all", "--failed", "--reason", "new key"]
    resend = [*failed, "--not-performed", "refused", "--resend"]
    assert "several causes" in run(*resend, "--error", "HTTP").stderr
    assert "no other outcome" in run(*failed, "--error", "401", "--accepted", "null").stderr

    assert "queued 20 effects to be sent again" in run(*resend, "--error", "401").stdout
    with journal.open(shop.location) as j:
        with_old_key = Checkout(tmp_path)
        with_old_key.recover(j)

    paste(shop.location, "connection refused", "resolve", "no\nnot in the log\ny\n" * 3)
    paste(shop.location, "was interrupted", "resolve", "yes\nin the log\nnull\n")
    assert "queued 20 effects to be sent again" in run(*resend, "--error", "401").stdout
    for order in DECLINED:
        shown = run("show", shop.location, f'["{order}",1,"{order}","charge"]').stdout
        assert run(*printed_command(shown, "dismiss")).exit_code == 0
    shop.assert_cleared()


@pytest.mark.slow
@pytest.mark.parametrize(
    "cause,other", [("reset", "reset after sending"), ("HTTP 503", "HTTP 504"), ("code=20003", "code=21211")]
)
def test_printed_command_spares_a_similar_cause(tmp_path: Path, cause: str, other: str) -> None:
    with journal.open(tmp_path, create=True) as j:
        fail_events(j, {"1": cause, "2": cause, "3": other})

    paste(tmp_path, f"    OSError: {cause}\n", "resolve", "yes\nchecked\nnull\n" * 3)

    assert [each["op_id"] for each in run_json("resolve", tmp_path, "--dry-run")] == ["3"]
    assert other in run("resolve", tmp_path, "--dry-run").stdout


@pytest.mark.parametrize("key", ["mail-1", "-1"])
def test_command_for_a_stuck_consumer_asks_only_about_its_effect(tmp_path: Path, key: str) -> None:
    send = partial(fail, "no answer")
    with journal.open(tmp_path, create=True) as j:
        j.append("orders", 1, op_id="1")
        for _ in range(2):
            j.recover(0, intents=lambda _: [journal.Intent(key, run=send, reconcile=not_found)])
        j.save_cursor("receipts", 0)
        with pytest.raises(journal.EffectUnresolvedError):
            j.effect(f"{key}0", run=send, reconcile=not_found)
        effect = j.admin.attention()[0]
        assert (effect.record.phase, effect.cause) == ("uncertain", "OSError: no answer")

    paste(tmp_path, "Consumer 'receipts'", "resolve", "yes\nchecked\nnull\n" * 2)

    assert [each["record"]["key"] for each in run_json("resolve", tmp_path, "--dry-run")] == [f"{key}0"]


def test_failed_idempotent_effect_is_not_uncertain_while_a_consumer_repeats_it() -> None:
    clock = ManualClock()
    with journal.open(":memory:", clock=clock) as j:
        j.append("orders", 1, op_id="1")
        mail = journal.Intent("mail", run=partial(fail, "down"), idempotent="forever")
        j.save_cursor("receipts", j.recover(0, intents=lambda _: [mail]))
        status = j.admin.status()
        assert (status.uncertain, status.cursors[0].reason) == (0, "failed")

        j.admin.move_cursor("receipts", None, actor="ann", reason="retired", force=True)
        assert j.admin.status().uncertain == 0  # The program may still call recover() with a numeric cursor.
        clock.advance(3600)
        assert j.admin.status().uncertain == 1


@pytest.mark.parametrize("text", ["refused ({}1)", "refused [{}001]", "ACH return R0{}", "550 5.{}.1", "result: {}"])
def test_errors_with_different_codes_are_different_causes(text: str) -> None:
    with journal.open(":memory:") as j:
        fail_events(j, {"a": text.format(1), "b": text.format(1), "c": text.format(7)})

        assert len({effect.group for effect in j.admin.attention()}) == 2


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
def test_lone_number_is_a_code_unlike_an_id_a_time_or_an_amount(text: str, groups: int) -> None:
    errors = {"ann": text.format(id="ann", code=51), "bob": text.format(id="bob", code=43)}
    with journal.open(":memory:") as j:
        fail_events(j, errors, is_permanent=True)

        assert len({effect.group for effect in j.admin.attention(failed=True)}) == groups


@pytest.mark.parametrize(
    "text,groups",
    [
        ("Card declined for order {}", 1),
        ("Order #{} was declined", 1),
        ("declined (order_id={})", 1),
        ("No address for parcel {}", 1),
        ("Can't pay ${0} or {0} EUR", 1),
        ("Declined for order 123: HTTP {}", 5),
        ("Can't charge the order: {} Error", 5),
        ("No retry for status {}", 6),
    ],
)
def test_number_of_an_order_does_not_split_a_group_even_if_it_looks_like_a_code(text: str, groups: int) -> None:
    errors = {f"event-{number}": text.format(number) for number in (42, 123, 402, 503, 7, 98765)}
    with journal.open(":memory:") as j:
        fail_events(j, errors, is_permanent=True)

        assert len({effect.group for effect in j.admin.attention(failed=True)}) == groups
