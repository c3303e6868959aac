"""The command `journal audit providers`, which needs an app."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec
import typer

from journal import JournalError
from journal._support.redaction import error_text
from journal.cli import common
from journal.cli.audit import parse_time
from journal.cli.progress import progress
from journal.cli.worker import AppName, import_app


def providers(
    target: AppName,
    *,
    since: Annotated[
        Any,
        typer.Option(
            "--since",
            metavar="TIME",
            parser=parse_time,
            help="The start of the period: `2027-01-31T02:00` (UTC), or `24h` ago.",
        ),
    ],
    until: Annotated[
        Any, typer.Option("--until", metavar="TIME", parser=parse_time, help="The end of the period. Defaults to now.")
    ] = None,
    as_json: common.AsJson = False,
) -> None:
    """Ask the providers what they have done, to find lost and duplicated effects.

    Each `@effect.audit` function lists its provider's records. The command reports effects that are missing there,
    duplicated, unknown to the journal, or found although they are uncertain or failed.

    Exits with 1 if there are differences.
    """
    app = import_app(target)
    with common.handle_errors(), progress("comparing", hidden=as_json):
        try:
            findings = list(app.audit(since, until))
        except JournalError:
            raise
        except Exception as error:  # noqa: BLE001 - an uncaught one would exit with 1, which means findings
            redact = app._options.get("redact")  # noqa: SLF001 - private to users
            common.fail(f"the audit did not finish: {error_text(error, redact)}")
    for finding in findings:
        if as_json:
            common.print_json(msgspec.to_builtins(finding, enc_hook=repr))  # A result can be any object.
        else:
            common.print_line(f"{finding.kind}: {finding.problem}")
    common.conclude(bool(findings), "no differences found", as_json)
