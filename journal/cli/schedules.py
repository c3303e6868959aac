"""The table of schedules in `journal status`, and `journal jobs run-schedule`."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from journal._codec.text import format_schedule
from journal.admin import Admin, ScheduleStatus
from journal.cli import change_options, common
from journal.cli.tables import ListCell

_LAST_JOBS: Final = 3


def schedule_row(admin: Admin, schedule: ScheduleStatus) -> common.Row:
    """Describe a schedule with its last jobs."""
    jobs = admin.jobs(handler=schedule.name, limit=_LAST_JOBS).jobs
    return {
        "schedule": schedule.name,
        "when": format_schedule(schedule.when, schedule.timezone),
        "next tick": schedule.next_at and common.format_time(schedule.next_at),
        "late by": common.format_seconds(schedule.late_seconds) if schedule.is_late else "-",
        "last jobs": ListCell([f"{job.id} {job.status}" for job in jobs], ", "),
    }


def run_schedule(
    path: common.JournalPath,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The name of the schedule.")],
    *,
    reason: change_options.Reason,
    actor: change_options.Actor = "",
    log: change_options.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Start a job of a schedule now, in addition to its regular times.

    The handler receives the current time. With `overlap=False`, the job first waits for the schedule's running job.
    """
    with change_options.open_admin(path, log) as admin:
        job_id = admin.run_schedule(name, actor=actor, reason=reason)
    if job_id is None:
        common.fail(f"nothing was changed: {name!r} was already run in this second", common.EXIT_FOUND)
    common.print_report(f"submitted job {job_id} to {name}", as_json, handler=name, id=job_id)
