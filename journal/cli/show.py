"""`journal show`."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator
from typing import Annotated

import msgspec
import typer

from journal import EffectEvent, EffectPrunedError, LogEntry
from journal.admin import Admin, JobDetail, Traceback
from journal.cli import common
from journal.cli.jobs import HandlerName, explain_expiry, print_jobs

KeyArgument = Annotated[
    str,
    typer.Argument(
        metavar="KEY",
        help="An ID or an effect key. Write a tuple as a JSON array: '[\"mail\",7]'.",
        show_default=False,
    ),
]

_DETAILS = ("key", "wait", "operation", "arguments", "proof", "value", "result", "reason", "error", "actor", "note")
_EFFECT_DETAILS = ("attempt", "via", "reason", "error", "proof")
_HINTS = {
    "intent": "the effect may have happened; the next call with this key reconciles or retries it",
    "failed": "the next call with this key retries the effect",
    "uncertain": "the outcome is unknown and the effect is not retried; check with the provider",
}


def show(
    path: common.JournalPath, key: KeyArgument, handler: HandlerName = None, as_json: common.AsJson = False
) -> None:
    """Show the history of a job, an operation or an effect, with its tracebacks.

    Pass the ID of a job or of an operation (a stored event), or the key of an effect. If an ID is also an effect's key,
    pass `--handler` to see the job. Exits with 1 if nothing has this key, or if its records were deleted to save space.
    """
    with common.open_journal(path) as j:
        effect_key = common.parse_key(key)
        try:
            record, events, missing = (
                j.record(effect_key),
                j.history(effect_key),
                common.unknown_key_message(effect_key),
            )
            missing += "; list job IDs with `journal jobs`"
        except EffectPrunedError as error:
            record, events, missing = (
                None,
                [],
                f"{common.format_key(error.key)} was accepted, and its history has been pruned",
            )
        admin = Admin(j)
        if isinstance(effect_key, str) and (handler or not events) and _show_id(admin, effect_key, handler, as_json):
            return
        detail = admin.effect(effect_key) if record else None
        tracebacks = admin.tracebacks(effect_key)
    names = ("op_id", "operation", "arguments", "worker")
    context = {name: value for name in names if (value := getattr(detail, name, None))}
    if as_json:
        common.print_json(
            {"record": record, "history": events, **context, **({"tracebacks": tracebacks} if tracebacks else {})}
        )
    if not events:
        common.fail(missing, common.EXIT_FOUND)
    if not as_json:
        _print_effect(events)
        for name, value in context.items():
            common.print_line(f"{name} {common.format_json(value)}")
        _print_tracebacks(tracebacks)
        if record is not None and record.phase in _HINTS and sys.stderr.isatty():
            command = shlex.join(
                ["journal", "resolve", str(path), common.format_key(effect_key), "--at", str(record.position)]
            )
            common.warn(f"{_HINTS[record.phase]}. To record the outcome manually: {command} ...")


def _show_id(admin: Admin, op_id: str, handler: str | None, as_json: bool) -> bool:
    """Print the jobs with this ID or, if there are none, the operations with this ID. Return whether there are any."""
    jobs = admin.jobs(handler=handler, id=op_id).jobs
    for job in jobs:
        detail = admin.job(job.handler, job.id)
        if as_json:
            common.print_json(detail)
        else:
            print_jobs([detail.job])
            for line in _describe_job(detail):
                common.print_line(line)
            print("\nIts content was erased.\n" if detail.is_erased else "")
            _print_timeline(detail.timeline)
            _print_tracebacks(detail.tracebacks)
    if jobs:
        return True
    timeline = [] if handler else [entry for entry in admin.timeline(op_id) if entry.kind != "pruned"]
    if timeline:
        if as_json:
            common.print_json({"timeline": timeline})
        else:
            _print_timeline(timeline)
    if expired := explain_expiry(admin, op_id, handler):
        common.fail(expired, common.EXIT_FOUND)
    return bool(timeline)


def _describe_job(detail: JobDetail) -> Iterator[str]:
    job = detail.job
    if job.is_cancelling:
        yield "cancelled, and has yet to finish its cleanup"
    if job.labels:
        yield f"labels: {', '.join(f'{name}={value}' for name, value in job.labels.items())}"
    if job.parent:
        yield f"parent: {'/'.join(job.parent)}"
    if detail.children:
        yield f"children: {', '.join(f'{count:,} {status}' for status, count in detail.children.items())}"
    awaited = [f"job {each.handler}/{each.id}" for each in detail.awaited_jobs]
    awaited += [f"event {name}" for name in detail.awaited_events]
    if awaited:
        yield f"waits for: {', '.join(awaited)}"
    for name, event_id in detail.unread_events:
        yield f"unread message: {name} {event_id or ''}".rstrip()
    for title, call in (("recorded call", detail.missing_call), ("new call", detail.new_call)):
        if call is not None:
            yield f"{title}: {call.kind} {common.format_key(call.key)} {common.format_json(call.arguments)}".rstrip()


def _print_tracebacks(tracebacks: list[Traceback]) -> None:
    """Print the latest of each set of equal tracebacks. Their lines are indented, so that they cannot forge others."""
    for failure in sorted({each.text: each for each in tracebacks}.values(), key=lambda each: each.at):
        print()
        common.print_line(f"The {failure.kind} {failure.name!r} failed at {common.format_time(failure.at)}:")
        for line in failure.text.split("\n"):
            common.print_line(f"  {line}")


def _print_timeline(entries: list[LogEntry], names: tuple[str, ...] = _DETAILS) -> None:
    rows = []
    for entry in entries:
        fields, kind = entry.fields, entry.kind.removeprefix("durability/")
        event = f"job {fields['status']}" if "status" in fields else f"{kind} {fields.get('phase', '')}"
        details = [f"{name} {common.format_json(fields[name])}" for name in names if fields.get(name) not in (None, "")]
        details += [f"due {common.format_time(fields['due_at'])}"] if fields.get("due_at") else []
        rows.append((entry.position, common.format_time(entry.at), event, "  ".join(details)))
    common.print_rows(rows)


def _print_effect(events: list[EffectEvent]) -> None:
    first = events[0]
    common.print_line(f"{common.format_key(first.key)}  ({first.guarantee.replace('_', ' ')})")
    entries = [LogEntry(event.position, "effect", event.at, msgspec.structs.asdict(event)) for event in events]
    _print_timeline(entries, _EFFECT_DETAILS)
