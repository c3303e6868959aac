"""`journal status`."""

from __future__ import annotations

from typing import Final

import typer

from journal.admin import Admin, EffectDetail, Status
from journal.cli import common
from journal.cli.jobs import print_jobs

_LISTED_MAX: Final = 10
"""The most jobs or effects to list, so that the output fits on one screen."""


def status(path: common.JournalPath, as_json: common.AsJson = False) -> None:
    """Show the backlog, the workers and what needs attention.

    Exits with 1 if a job is parked, an effect is uncertain or stalled (no worker will continue it), an outbox entry is
    refused, or a restore is unconfirmed.
    """
    with common.open_journal(path) as j:
        admin = Admin(j)
        current = admin.status()
        if as_json:
            common.print_json(current)
        else:
            _print_status(admin, current)
    if current.needs_operator:
        raise typer.Exit(common.EXIT_FOUND)


def _print_status(admin: Admin, current: Status) -> None:
    common.print_line(
        "An operator is needed." if current.needs_operator else "Nothing is waiting for an operator's decision."
    )
    for each in current.handlers:
        if each.backlog_seconds and not any(each.name in worker.handlers for worker in current.workers):
            common.print_line(
                f"Handler {each.name!r} has due jobs but no worker. Start `journal worker` or call recover()."
            )
    if current.outbox and not current.workers:
        common.print_line("The outbox has entries but no worker. Start `journal worker` or call recover().")
    if current.restore_unconfirmed:
        common.print_line("The journal was restored, and starts no new effect until the restore is confirmed.")
    for pause in current.pauses:
        since = common.format_time(pause.at)
        common.print_line(f"The {pause.kind} {pause.name!r} was paused by {pause.actor} at {since}: {pause.reason}")
    if current.overdue:
        common.print_line(f"Overdue jobs: {current.overdue:,} (past a run_timeout or cancelled, and still in a call)")
    if current.duplicates:
        common.print_line(f"Known duplicates: {current.duplicates:,} (see `journal late`)")
    if current.outbox or current.refused:
        age = f" for up to {common.format_duration(int(current.outbox_seconds * 1e9))}" if current.outbox else ""
        common.print_line(f"Outbox entries: {current.outbox:,} waiting{age}, {current.refused:,} refused")
    if current.handlers:
        print()
        rows = [
            (
                each.name,
                each.pending,
                common.format_duration(int(each.backlog_seconds * 1e9)) if each.backlog_seconds else "-",
                each.running,
                each.waiting,
                each.parked,
                sum(each.name in worker.handlers for worker in current.workers),
            )
            for each in current.handlers
        ]
        common.print_rows(rows, ("handler", "backlog", "oldest", "running", "waiting", "parked", "workers"))
    for worker in current.workers:
        common.print_line(f"worker {worker.pid} on {worker.host} has run since {common.format_time(worker.started_at)}")
    if current.parked:
        print(f"\nParked jobs: {current.parked:,} (see `journal show`, `retry` and `cancel`)")
        print_jobs(admin.jobs(status="parked", limit=_LISTED_MAX).jobs)
    if current.uncertain or current.stalled:
        print(f"\nEffects: {current.uncertain:,} uncertain, {current.stalled:,} stalled (see `journal resolve`)")
        print_effects(admin.attention(limit=_LISTED_MAX))


def print_effects(effects: list[EffectDetail]) -> None:
    """Print a table of effects with their arguments, or with their operations if they have none."""
    rows = [
        (
            common.format_key(each.record.key),
            each.record.phase,
            each.record.position,
            each.op_id,
            common.format_json(each.arguments or each.operation),
        )
        for each in effects
    ]
    common.print_rows(rows, ("key", "phase", "position", "id", "input"))
