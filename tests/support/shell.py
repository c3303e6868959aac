"""Pastes the commands that the library suggests into a real shell."""

import subprocess

from typer.testing import CliRunner, Result

from journal.cli.app import app

_PRINT_ARGUMENTS = r"""journal() { printf '%s\0' "$@"; }"""


def paste(command: str) -> Result:
    """Let bash split a line that starts with `journal`, and run the command in this process. Put off any question."""
    printed = subprocess.run(["bash", "-c", f"{_PRINT_ARGUMENTS}\n{command}"], capture_output=True, check=True).stdout
    arguments = printed.decode(errors="surrogateescape").split("\0")[:-1]
    return CliRunner().invoke(app, arguments, input="later\n" * 10, catch_exceptions=False)
