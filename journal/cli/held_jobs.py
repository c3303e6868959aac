"""Prints what an operator needs to decide a job that is held after a restore."""

from __future__ import annotations

import shlex
from typing import Final

from journal._codec.text import format_call
from journal.admin import Hold
from journal.admin._reports.hold_reasons import describe_answers, describe_logged
from journal.cli import common
from journal.cli.tables import print_prose
from journal.values import JobInfo

_SUMMARY_CALLS_MAX: Final = 5
"""The most logged calls in a summary. A family can have thousands."""
_COMMANDS: Final = {
    # Without `--force`, the job would start its cleanup, whose commands are not held.
    "force": "journal cancel {job} --force --reason declined",
    "accept-changes": "journal retry {job} --accept-changes --reason same",
    "as-new": "journal retry {job} --as-new --reason new",
}


def print_hold(job: JobInfo, hold: Hold, path: str, *, is_summary: bool) -> None:
    """Print the held call, the logged calls that hold it, and the answers. `path` is quoted for the shell."""
    indent = "    " if is_summary else ""
    target = _target(path, job.handler, job.id)
    if is_summary or hold.call.arguments is None:
        call = format_call(hold.call.name, hold.call.arguments)
    else:
        call = f"{hold.call.name} {common.format_json(hold.call.arguments)}"
    common.print_line(f"{indent}Held call: {call}")

    # The position keeps a repeated command from answering for the job's next held call.
    pinned = f"{target} --at {job.position}"
    if hold.accepting == "resumes":
        print_prose("Its hold has ended or changed. If no worker resumes the job, retry it:", indent)
        common.print_line(f"{indent}journal retry {pinned} --reason 'hold has ended'")
        return

    shown = hold.logged_calls[:_SUMMARY_CALLS_MAX] if is_summary else hold.logged_calls
    count = common.format_count(len(hold.logged_calls), "call")
    print_prose(f"Held by {count} that the old logs show, and that the restored journal lacks:", indent)
    for logged in shown:
        print_prose(f"{logged.name or 'an effect'}: {describe_logged(logged)}", f"{indent}  ")
        common.print_line(f"{indent}    key {logged.key}")
        common.print_line(f"{indent}    idempotency key {logged.idempotency_key}")
    if omitted := len(hold.logged_calls) - len(shown):
        common.print_line(f"{indent}  and {omitted:,} more: journal show {target}")
    print_prose("The logs have no arguments, so ask the provider what it got under each idempotency key.", indent)
    print_prose("The job resumes by itself once those calls are made again. If they will not be, choose:", indent)

    for number, answer in enumerate(describe_answers(hold), 1):
        common.print_line(f"{indent}{number}. {answer.title}")
        print_prose(answer.condition, f"{indent}   ")
        print_prose(answer.consequence, f"{indent}   ")
        if answer.action == "as-new":
            _print_released(hold, path, f"{indent}     ")
        if answer.is_possible:
            common.print_line(f"{indent}   {_COMMANDS[answer.action].format(job=pinned)}")


def _print_released(hold: Hold, path: str, indent: str) -> None:
    """Print the calls of the other jobs that `--as-new` would release."""
    for job in hold.released_jobs:
        common.print_line(f"{indent}{format_call(job.call.name, job.call.arguments)}")
        common.print_line(f"{indent}  journal show {_target(path, job.handler, job.id)}")
    if omitted := sum(hold.released_counts.values()) - len(hold.released_jobs):
        common.print_line(f"{indent}and {omitted:,} more, among: journal jobs {path} --status parked")


def _target(path: str, handler: str, job_id: str) -> str:
    """Return the arguments that select a job in a command."""
    return f"{path} {shlex.quote(common.format_key(job_id))} --handler {shlex.quote(handler)}"
