"""`journal status` in an 80-column terminal, and the commands that it prints."""

import contextlib
import shlex
import shutil
from pathlib import Path
from unittest import mock

import pytest
from typer.testing import CliRunner

import journal
from journal.cli.app import app
from tests.support.cli import Screen
from tests.support.five_states import JOURNAL, STATES, outage
from tests.support.restores import Placed, Shop, deny
from tests.support.stubs import Stub

COMMAND_START = "      journal "


def status_on_a_terminal(j: journal.Journal) -> str:
    """Run the command on the service's own handle, because a process can open a journal only once."""
    with (
        mock.patch.dict("os.environ", COLUMNS="80", TERM="dumb"),
        mock.patch("journal.cli.opening.open_journal", return_value=contextlib.nullcontext(j)),
        contextlib.redirect_stdout(Screen()) as screen,
    ):
        app(["status", JOURNAL], standalone_mode=False)
    return screen.getvalue()


def run_each_command(output: str, folder: Path) -> list[str]:
    """Run the printed commands, and return their names. They are alternatives, so each gets the journal as it was."""
    output = output.replace("--logs old/*", "--without-logs")  # Only the operator knows where the logs are.
    commands = [shlex.split(line)[1:] for line in output.splitlines() if line.startswith(COMMAND_START)]
    for number, arguments in enumerate(commands):
        copy = shutil.copytree(folder / JOURNAL, folder / str(number) / JOURNAL)
        with contextlib.chdir(copy.parent):
            result = CliRunner().invoke(app, arguments, input="yes\nin the provider's log\nnull\n")
        assert result.exit_code == 0, (arguments, result.output)
    return [arguments[0] for arguments in commands]


@pytest.mark.parametrize(
    "state, headline, commands",
    [
        ("healthy", "No action required.", []),
        (
            "uncertain_effect",
            "Action required: 1 uncertain effect, 1 stuck consumer.",
            ["resolve", "park", "dismiss"],
        ),
        ("outage", "Action required: 1 stuck consumer. 'hooks': The consumer has reached its", ["retry", "show"]),
        ("failing_timer", "Action required: 1 failing timer.", ["cancel-timer"]),
        ("restore", "Action required: unconfirmed restore.", ["store"]),
    ],
    ids=list(STATES),
)
def test_status_fits_80_columns_and_its_commands_run_as_printed(
    tmp_path: Path, state: str, headline: str, commands: list[str]
) -> None:
    with STATES[state](tmp_path) as j:
        output = status_on_a_terminal(j)

    prose = [line for line in output.splitlines() if not line.startswith(COMMAND_START)]
    paragraphs = output.split("\n\n")
    assert prose[0] == headline
    assert [line for line in prose if len(line) > 80 or JOURNAL in line] == []
    assert len(set(paragraphs)) == len(paragraphs)
    assert run_each_command(output, tmp_path) == commands


def test_advice_at_the_in_doubt_limit_puts_ordered_by_before_concurrency(tmp_path: Path) -> None:
    with outage(tmp_path) as j:
        output = status_on_a_terminal(j)

    assert output.index("in-doubt limit") < output.index("ordered_by") < output.index("concurrency")


def test_printed_commands_resolve_a_resend_whose_attempt_was_lost(tmp_path: Path) -> None:
    intents = Stub([journal.Intent("k", Stub(TimeoutError()), idempotent=False)])
    with contextlib.ExitStack() as stack:
        shop = Shop(tmp_path, stack, [tmp_path / JOURNAL])
        shop.j.append("orders", Placed(), op_id="7")
        shop.j.recover("mail", intents=intents)
        deny(shop)
        shop.lose(lambda: shop.j.recover("mail", intents=intents))
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
        shop.j.recover("mail", intents=intents)
        assert shop.doubt() == ("attempt-lost", None)
        output = status_on_a_terminal(shop.j)

    assert "sent again" in output
    assert "--not-performed" in output
    assert "resolve" in run_each_command(output, tmp_path)
