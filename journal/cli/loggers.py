"""The loggers that commands pass to the journal."""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TextIO

from journal.cli.exits import fail
from journal.cli.operator_log import OperatorLog
from journal.cli.output import warn


@contextlib.contextmanager
def open_logger(log: Path | None = None, output: TextIO | None = None, *, readonly: bool = False) -> Iterator[Any]:
    """Yield a logger that appends JSON lines to the file `log`, or else to `output`. Without either, yield `None`.

    For a command that writes, `log` defaults to `JOURNAL_LOG`, whether or not the command has the option `--log`.
    """
    default = None if readonly else os.environ.get("JOURNAL_LOG")
    if log is None and default:
        log = Path(default)
    if log is None:
        yield None if output is None else _json_logger(output)
        return
    writer = OperatorLog(log)
    try:
        file = writer.open()  # Fail before any change.
    except OSError as error:
        fix = "Set JOURNAL_LOG to another file" if str(log) == default else "Pass another file to --log"
        fail(f"cannot open {log}: {error.strerror}. {fix}.")
    try:
        with file:  # The reader of a named pipe would stop if this were closed earlier.
            yield _json_logger(writer)
    finally:
        if writer.error is not None:
            fail(f"the change was recorded, but writing to {log} failed: {writer.error}")


def _json_logger(output: Any) -> Any:
    import structlog  # noqa: PLC0415 - slow to import, and most commands log nothing
    from structlog.processors import JSONRenderer, TimeStamper, add_log_level  # noqa: PLC0415 - as above

    processors: list[Any] = [_show_warning, add_log_level, TimeStamper(fmt="iso"), JSONRenderer()]
    return structlog.wrap_logger(structlog.WriteLogger(output), processors=processors)


def _show_warning(_: object, __: str, fields: dict[str, Any]) -> dict[str, Any]:
    if fields["event"] == "old_logs_incomplete":
        warn(fields["reason"])
    elif fields["event"] == "lost_effect_repeated":
        warn(f"effect {fields['key']} succeeded before the restore and has run again. Check it with the provider.")
    return fields


def quiet_logger() -> logging.Logger:
    """Return a logger that drops warnings, which would repeat or clutter the command's output."""
    logger = logging.getLogger("journal.cli")
    logger.setLevel(logging.ERROR)
    return logger
