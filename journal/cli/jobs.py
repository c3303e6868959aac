"""`journal jobs`, `retry`, `cancel`, `deliver`, `pause`, `resume`, `retire` and `erase`."""

from __future__ import annotations

import shlex
from typing import Annotated, Any, cast

import typer

from journal import JobInfo
from journal.admin import Admin
from journal.cli import actions, common

JobId = Annotated[str, typer.Argument(metavar="ID", help="The job's ID.", show_default=False)]
OptionalJobId = Annotated[str | None, typer.Argument(metavar="[ID]", help="The job's ID.", show_default=False)]
HandlerName = Annotated[str | None, typer.Option("--handler", metavar="NAME", help="Select only this handler's jobs.")]
_Kind = Annotated[str, typer.Argument(metavar="KIND", help="`handler` or `effect`.")]
_Name = Annotated[str, typer.Argument(metavar="NAME", help="The name of the handler or effect.")]


def jobs(
    path: common.JournalPath,
    *,
    handler: HandlerName = None,
    status: Annotated[
        str | None,
        typer.Option(
            "--status", metavar="STATUS", help="One of pending, running, waiting, parked, completed, cancelled."
        ),
    ] = None,
    job_id: Annotated[str | None, typer.Option("--id", metavar="ID", help="Show only jobs with this ID.")] = None,
    after: Annotated[str | None, typer.Option("--after", metavar="PAGE", help="Continue an earlier listing.")] = None,
    limit: Annotated[int, typer.Option("--limit", metavar="N", min=1, help="Print at most N jobs.")] = 50,
    as_json: common.AsJson = False,
) -> None:
    """List jobs, most recently submitted first."""
    with common.open_journal(path) as j:
        page = Admin(j).jobs(
            handler=handler, status=status, id=job_id and common.parse_name(job_id), after=after, limit=limit
        )
    if as_json:
        for job in page.jobs:
            common.print_json(job)
    else:
        print_jobs(page.jobs)
    if page.next:
        common.warn(f"there are more jobs; continue with --after {shlex.quote(page.next)}")


def print_jobs(found: list[JobInfo]) -> None:
    """Print a table of jobs."""
    rows = [
        (
            common.format_key(job.id),
            job.handler,
            job.status,
            job.reason,
            common.format_time(job.updated_at),
            job.position,
            job.error,
        )
        for job in found
    ]
    common.print_rows(rows, ("id", "handler", "status", "reason", "updated", "position", "error"))


def retry(
    path: common.JournalPath,
    job_id: OptionalJobId = None,
    *,
    every: Annotated[bool, typer.Option("--all", help="Retry all parked jobs.")] = False,
    accept_changes: Annotated[
        bool, typer.Option("--accept-changes", help="Let a diverged job go on without its recorded effects.")
    ] = False,
    reason: actions.Reason,
    handler: HandlerName = None,
    position: actions.Position = None,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Resume a parked job, and reset the attempts counted against its retry limits.

    An uncertain effect is not repeated; use `journal resolve`. Exits with 1 if the job is not parked.
    """
    if every == (job_id is not None) or (every and position is not None):
        common.fail("pass either an ID, or --all without --at")
    with actions.open_admin(path, log) as admin:
        if job_id is None:
            found = admin.jobs(handler=handler, status="parked", limit=admin.status().parked + 1).jobs[::-1]
        else:
            found = [_find(admin, job_id, handler)]
        for job in found:
            applied = admin.retry(
                job.handler,
                job.id,
                actor=actor,
                reason=reason,
                accept_changes=accept_changes,
                expected_position=position,
            )
            _report(admin, job, None if applied or every else "only a parked job can be retried", as_json)
            if applied and job.reason == "uncertain":
                common.warn(
                    f"job {common.format_key(job.id)} has an uncertain effect, which is not repeated; use `journal resolve`"
                )


def cancel(
    path: common.JournalPath,
    job_id: JobId,
    *,
    children: Annotated[bool, typer.Option("--children", help="Also cancel the job's descendants.")] = False,
    reason: actions.Reason,
    handler: HandlerName = None,
    position: actions.Position = None,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Cancel a job, so that it starts no further effect.

    Exits with 1 if the job has already finished.
    """
    with actions.open_admin(path, log) as admin:
        job = _find(admin, job_id, handler)
        applied = admin.cancel(
            job.handler, job.id, actor=actor, reason=reason, children=children, expected_position=position
        )
        _report(admin, job, None if applied else "the job had already finished", as_json)


def deliver(
    path: common.JournalPath,
    job_id: JobId,
    name: Annotated[str, typer.Argument(metavar="EVENT", help="The name that the job passes to `wait_for`.")],
    value: Annotated[str, typer.Argument(metavar="[JSON]", help="The event's value.")] = "null",
    *,
    event_id: Annotated[
        str | None, typer.Option("--id", metavar="ID", help="Identifies the value. Values with different IDs queue up.")
    ] = None,
    reason: actions.Reason,
    handler: HandlerName = None,
    position: actions.Position = None,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Deliver an event to a job.

    Exits with 1 if a different value was delivered first, the wait has expired or the job has finished.
    """
    parsed = actions.parse_json(value, "the value")
    with actions.open_admin(path, log) as admin:
        job = _find(admin, job_id, handler)
        try:
            applied = admin.deliver(
                job.handler,
                job.id,
                name,
                parsed,
                actor=actor,
                reason=reason,
                event_id=event_id,
                expected_position=position,
            )
        except TypeError as error:
            common.fail(str(error))
        _report(admin, job, None if applied else "a different value, the timeout or the job's end came first", as_json)
        if job.reason == "event" and job.wait != name:
            common.warn(f"the event {name!r} was stored, but the job is waiting for {job.wait!r}")


def pause(
    path: common.JournalPath,
    kind: _Kind,
    name: _Name,
    *,
    reason: actions.Reason,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Stop a handler's jobs, or an effect's attempts, from starting. Running ones finish."""
    with actions.open_admin(path, log) as admin:
        changed = admin.pause(cast("Any", kind), name, actor=actor, reason=reason)
    _report_pause(kind, name, "paused", changed, as_json)


def resume(
    path: common.JournalPath,
    kind: _Kind,
    name: _Name,
    *,
    reason: actions.Reason,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """End a pause of a handler or an effect."""
    with actions.open_admin(path, log) as admin:
        changed = admin.resume(cast("Any", kind), name, actor=actor, reason=reason)
    _report_pause(kind, name, "active", changed, as_json)


def _report_pause(kind: str, name: str, state: str, changed: bool, as_json: bool) -> None:
    if as_json:
        common.print_json({"kind": kind, "name": name, "state": state, "changed": changed})
    else:
        common.print_line(f"{kind} {name!r} is {'now' if changed else 'already'} {state}")


def retire(
    path: common.JournalPath,
    handler: Annotated[str, typer.Argument(metavar="HANDLER", help="The handler's name.")],
    *,
    reason: actions.Reason,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Cancel the jobs of a handler that was removed from the code, and delete its cursor.

    Asks for confirmation on a terminal. Fails if a running worker still has the handler.
    """
    with actions.open_admin(path, log) as admin:
        actions.confirm(f"Cancel all unfinished jobs of {common.format_key(handler)}?")
        count = admin.retire(handler, actor=actor, reason=reason)
    if as_json:
        common.print_json({"cancelled": count})
    else:
        common.print_line(f"retired {handler} (jobs cancelled: {count:,})")


def erase(
    path: common.JournalPath,
    job_id: OptionalJobId = None,
    *,
    stream: Annotated[str | None, typer.Option("--stream", metavar="NAME", help="Erase a whole stream.")] = None,
    effect: Annotated[str | None, typer.Option("--effect", metavar="KEY", help="Erase one effect or step.")] = None,
    reason: actions.Reason,
    handler: HandlerName = None,
    position: actions.Position = None,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Permanently remove the content of a finished job, a stream or an effect.

    IDs and keys remain, so nothing runs again. Asks for confirmation on a terminal. Run `journal vacuum` afterwards.
    """
    targets = [target for target in (job_id, stream, effect) if target is not None]
    if len(targets) != 1 or (job_id is None and (handler, position) != (None, None)):
        common.fail("pass exactly one of ID, --stream and --effect; --handler and --at need an ID")
    with actions.open_admin(path, log) as admin:
        actions.confirm(f"Permanently erase the content of {targets[0]}?")
        if stream is not None:
            count = admin.erase_stream(common.parse_name(stream), actor=actor, reason=reason)
        elif effect is not None:
            count = admin.erase_effect(common.parse_key(effect), actor=actor, reason=reason)
        else:
            handler = handler or _find(admin, targets[0], None, ", or pass --handler if its handler is retired").handler
            count = admin.erase(
                handler, common.parse_name(targets[0]), actor=actor, reason=reason, expected_position=position
            )
    if as_json:
        common.print_json({"erased": count})
    else:
        common.print_line(f"records erased: {count:,}; now run `journal vacuum`")


def _find(admin: Admin, job_id: str, handler: str | None, hint: str = "") -> JobInfo:
    found = admin.jobs(handler=handler, id=common.parse_name(job_id)).jobs
    if not found:
        common.fail(f"no job has the ID {job_id}; list jobs with `journal jobs`{hint}")
    if len(found) > 1:
        common.fail(
            f"several jobs have the ID {job_id}; pass --handler with one of: {', '.join(job.handler for job in found)}"
        )
    return found[0]


def _report(admin: Admin, job: JobInfo, problem: str | None, as_json: bool) -> None:
    (job,) = admin.jobs(handler=job.handler, id=job.id).jobs
    if as_json:
        common.print_json(job)
    else:
        common.print_line(f"job {common.format_key(job.id)} of {job.handler} is {job.status}")
    if problem:
        common.fail(f"nothing was changed: {problem}", common.EXIT_FOUND)
