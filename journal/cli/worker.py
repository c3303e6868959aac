"""`journal worker`, `check` and `rebuild`: the commands that import an application."""

from __future__ import annotations

import importlib
import sys
from pathlib import Path
from typing import Annotated

import typer

from journal import App
from journal._codec.text import mask_varying
from journal._support.redaction import error_text
from journal._support.shadowing import check_recovery_in
from journal.app import checking
from journal.app.read_models.model import ReadModel
from journal.app.worker.process import default_logging, stop_signals
from journal.cli.common import (
    AsJson,
    conclude,
    fail,
    format_count,
    handle_errors,
    open_logger,
    print_json,
    print_line,
    print_report,
    warn,
)
from journal.cli.progress import progress
from journal.values import Finding

AppName = Annotated[str, typer.Argument(metavar="MODULE:APP", help="The App, such as `shop.tasks:app`.")]


def worker(
    target: AppName,
    *,
    handlers: Annotated[
        list[str] | None,
        typer.Option("--handler", metavar="NAME", help="Run only this handler or read model. May be repeated."),
    ] = None,
    concurrency: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Run N jobs at once, instead of the app's number.")
    ] = None,
    shutdown_timeout: Annotated[
        float, typer.Option(min=0, metavar="SECONDS", help="How long to wait for running effects on exit.")
    ] = 30,
    as_json: AsJson = False,
) -> None:
    """Run an application's jobs and read models until SIGINT or SIGTERM.

    A second signal exits without waiting for running effects.

    Unless the application configures logging, the worker logs to stderr at level INFO. Keep those logs for a restore.
    """
    app = import_app(target)
    with (
        handle_errors(TypeError),
        default_logging(),
        stop_signals(shutdown_timeout) as wait_for_signal,
        app.worker(shutdown_timeout, handlers=handlers or None, concurrency=concurrency),
    ):
        session = app._opener.current()  # noqa: SLF001 - `app.journal` would wait for the database
        location = session and session.journal.path
        where = f"in {location}" if location else "once the journal is available"
        print_report(
            f"running the jobs of {target} {where}; press Ctrl+C to stop",
            as_json,
            event="worker_started",
            journal=location,
        )
        sys.stdout.flush()
        wait_for_signal()


def check(
    target: AppName,
    *,
    no_events: Annotated[
        bool, typer.Option("--no-events", help="Do not check the stored events and snapshots.")
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Try new code on the unfinished jobs and stored events, before you deploy it.

    No effect, step or lookup runs, and nothing is written. Exits with 1 if a job would be parked or would raise, if the
    journal has a handler that the code lacks, if a changed type would be misread, if an event would be unreadable or
    change its meaning, if a tag lacks an event or cannot be built, if a snapshot differs from a replay, if a compacted
    stream cannot be loaded, or if a read model has a problem such as a missing column. A note about an added field does
    not fail the check.

    The command opens the location given to `App(...)`. A relative path depends on the current directory, so use an
    absolute one.
    """
    app = import_app(target)
    with handle_errors(TypeError), app._checking() as session:  # noqa: SLF001 - `App.check` has one progress bar
        review = session.handle.type_check.review()
        with progress("replaying jobs", hidden=as_json) as on_progress:
            findings = checking.check(session, review, on_progress)
        if not no_events:
            with progress("reading events", hidden=as_json) as on_progress:
                findings += checking.check_events(session, review, on_progress)
            with progress("replaying snapshots", hidden=as_json) as on_progress:
                findings += checking.check_snapshots(session, on_progress)
    if not as_json:
        for note in dict.fromkeys(review.added_fields):
            print_line(f"note: {note}")
    if as_json:
        for finding in findings:
            print_json(finding)
    elif findings:
        _print_findings(findings)
    conclude(bool(findings), "no problems found", as_json)


def rebuild(
    target: AppName,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The read model.")],
    *,
    as_json: AsJson = False,
) -> None:
    """Empty a read model's tables, and apply all events again.

    Until it ends, queries see only part of the data. Workers can keep running, and finish an interrupted rebuild.
    If events were compacted, it fails before it deletes anything.
    """
    app = import_app(target)
    with open_logger() as logger:
        if logger is not None:
            app._options["logger"] = logger  # noqa: SLF001 - private to users
        _rebuild(app, target, name, as_json)
    print_report(f"rebuilt read model {name!r}", as_json, event="rebuilt", name=name)


def _rebuild(app: App, target: str, name: str, as_json: bool) -> None:
    opener = app._opener  # noqa: SLF001 - private to users
    if name not in opener.registry.read_models:
        fail(f"{target} has no read model named {name!r}; it has {sorted(opener.registry.read_models) or 'none'}")
    with handle_errors(TypeError):
        redact = opener.get().ctx.redact
    try:
        with progress(f"rebuilding {name}", hidden=as_json) as on_progress:
            ReadModel(opener, name)._rebuild(on_progress)  # noqa: SLF001 - `rebuild` reports no progress
    except Exception as error:  # noqa: BLE001 - the read model's functions can raise anything
        fail("; ".join([error_text(error, redact), *getattr(error, "__notes__", ())]))


def _print_findings(findings: list[Finding]) -> None:
    """Print one example of each cause, and the total."""
    groups: dict[object, list[Finding]] = {}
    for finding in findings:
        text = finding.problem
        if finding.id is not None:
            text = mask_varying(text.replace(repr(finding.id), "*"), {finding.id})
        groups.setdefault((finding.handler, text), []).append(finding)
    for first, *others in groups.values():
        print_line(first.problem)
        if others:
            print_line(f"  and {format_count(len(others), 'similar job')}; --json lists them all")
    print_line(f"{format_count(len(findings), 'problem')} found")


def import_app(target: str) -> App:
    """Import the `App` that `MODULE:APP` names."""
    module, _, attribute = target.partition(":")
    if not all(part.isidentifier() for part in [*module.split("."), attribute]):
        fail(f"{target!r} is not of the form MODULE:APP; for `app` in shop/tasks.py, pass shop.tasks:app")
    directory = str(Path.cwd())
    try:
        check_recovery_in(directory)
    except ImportError as error:  # This matters only if the app imports that module, and would get the library's.
        warn(str(error))
    sys.path.insert(0, directory)
    try:
        app = getattr(importlib.import_module(module), attribute, None)
    except ModuleNotFoundError as error:
        fail(f"cannot import {module!r}: {error}; check the working directory and the virtual environment")
    if not isinstance(app, App):
        fail(f"module {module!r} has no App named {attribute!r}; pass the name of the variable that holds it")
    return app
