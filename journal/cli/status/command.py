"""`journal status`."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Annotated, Final

import typer
from msgspec.structs import replace

from journal._consumers.repairs.cursor_actions import needs_operator
from journal._consumers.repairs.resolutions import needs_resolution
from journal._effects.after_restore import logged_effects
from journal._log.cursors import EFFECT_KINDS, READ_MODEL_KINDS, RECOVER_KIND
from journal._operator.reports import missing_effects, permanent_failures
from journal._operator.reports.cursors import consumer_state
from journal._operator.reports.effect_states import UNHANDLED_STATES, state_of
from journal._operator.reports.overview import troubled_first
from journal._operator.reports.timers import count_unlisted
from journal._operator.reports.waiting import COUNTED_MAX, describe_waiting, failures_max
from journal._support.generics import T
from journal._timers.reports import summarize
from journal.admin import Admin, CursorStatus, Duplicate, EffectDetail, Status, TimerStatus, WaitingEvent
from journal.cli import common, timers
from journal.cli.backup import describe_restore
from journal.cli.consumers import Stream, dismiss_command, retry_command, stream_command
from journal.cli.effects import duplicate_row, print_advice, read_listed, remark, resolutions_after_failure
from journal.cli.tables import Prose, print_pair, print_prose
from journal.values import EffectEvent

_LISTED_MAX: Final = 10
"""The most rows in each list, so that the output stays short."""
_PERMANENT_FAILURES_MAX: Final = 3
"""Most refusals, such as declined cards, need no operator."""
_ERROR_CHARS_MAX: Final = 160
_EFFECTS_MAX: Final = 500
"""The most uncertain effects that are grouped without `--full`, because each takes several reads."""
_SKIPPABLE: Final = ("failed", "error", "conflict", "changed", "orphaned", "skipped")
"""The reasons for which a skip is suggested. An uncertain effect can be skipped only with `--force`."""
_ACCEPT_REJECTED: Final = "--accepted null --reason 'result cannot be stored'"
"""The options of `journal resolve` for an effect that happened, but whose result was rejected."""
_GROUP_COMMANDS: Final = {
    "proof-rejected": (
        "If your code uses their result, replace null with JSON that each caller then gets:",
        "{resolve} --all " + _ACCEPT_REJECTED,
    ),
    "found-after-restore": (
        "List the found results, and then accept them:",
        "{resolve} --dry-run",
        "{resolve} --all --as-found --reason 'checked the results'",
    ),
    "result-lost": (
        "Replace RESULT with JSON of the return type, such as null or '\"lost\"', which each caller then gets:",
        "{resolve} --all --accepted RESULT --reason 'in the old logs'",
    ),
    "attempt-lost": (
        "Only if the provider has a record of none of them, let them run again:",
        "{resolve} --all --not-performed 'no record' --reason 'checked the provider'",
    ),
}
"""The commands that decide a whole group of effects, by their stored reason."""


def status(
    path: common.JournalPath,
    *,
    full: Annotated[bool, typer.Option("--full", help="Do not shorten lists.")] = False,
    stream: Stream = None,
    as_json: common.AsJson = False,
) -> None:
    """Show what is wrong, and the state of the consumers and timers.

    Problems are grouped by cause, each with the command to run.

    Exits with 1 if something needs an operator: a consumer is stuck; an effect is uncertain or happened twice; the
    journal refused an enqueued event (an outbox entry); a restore is not confirmed; the disk is full; or the mirror has
    a problem. So does an enqueued event that has waited five minutes for a process with `validate` or `authorize`, and
    a consumer's event whose retry has failed, or that was resolved but not retried.

    After a restore, it also exits with 1 until each logged effect that may have happened is redone or acknowledged.
    While the consumers are catching up you only have to wait, and `--json` has `is_catching_up` set instead of
    `needs_operator`. Its `not_redone` lists all effects that only the old logs name, even failed or acknowledged ones.

    A timer needs an operator if it is failing, held or five minutes late, or if the queue of timers is damaged.

    A running effect needs an operator once it's a minute past its `run_timeout`, or has run for an hour without one.

    If you have only skipped an event, the command only warns. The same applies while a cursor only waits for a grace
    period, or for the next call of `recover`. It also counts each consumer's permanent failures. With `--json`,
    `refusals` has those counts. They need an operator only if one effect is refused ten times in a row. So does an
    event that has been skipped or failing for a week.

    For a consumer with `concurrency`, it counts the streams that wait after a failure, and lists the first of them. It
    is stuck if one of them is, or if too many effects may have happened. `--stream` shows only the failed and skipped
    events of one stream, with their commands, and exits with 1 if one is stuck.
    """
    limit = None if full else _LISTED_MAX
    with common.open_journal(path) as j:
        admin = Admin(j)
        if stream is not None:
            _show_stream(admin, common.parse_name(stream), common.shell_location(path), limit, as_json=as_json)
            return
        current = admin.status()
        if full:  # The status may have left out some of each.
            current = replace(current, cursors=admin.consumers(limit=None), uncertain=len(admin.attention(limit=None)))
            current = replace(current, needs_operator=current.needs_operator or current.uncertain > 0)
            current = replace(current, timers=_all_blocking_timers(admin, current))
        failures = _permanent_failures(admin, current, full=full)
        if as_json:
            details = {
                "not_redone": _missing_since_restore(admin),
                "refusals": {name: len(effects) for name, effects in failures.items()},
                "timers": timers.summary_json(current.timers),
            }
            common.print_json(vars(current) | details)
        else:
            _print_status(admin, current, failures, common.shell_location(path), limit)
    common.conclude(current.needs_operator or current.is_catching_up)


def _show_stream(admin: Admin, stream: str, path: str, limit: int | None, *, as_json: bool) -> None:
    cursors = [
        replace(each, skipped=tuple(last for last in each.skipped if last.stream == stream))
        for each in admin.consumers(stream=stream)
    ]
    failed = [each for each in cursors if each.waiting or (each.reason and each.stream == stream)]
    if as_json:
        common.print_json({"cursors": [each for each in cursors if each in failed or each.skipped]})
    else:
        common.print_line(f"Stream {stream!r} has a failed event in {common.format_count(len(failed), 'consumer')}.")
        for cursor in (each for each in cursors if each.deferred_events and each not in failed):
            print_prose(
                f"Consumer {cursor.name!r} has waiting events. This stream's are among them if it is at its bound, "
                "or if `ordered_by` puts them behind a failed one. Run `journal status` without --stream.",
                "",
            )
        for cursor in failed:
            _print_cursor(admin, cursor, path, limit)
        for cursor in (each for each in cursors if each.skipped):
            _print_skipped(admin, cursor, path, limit, is_selection=True)
        print("\nTo count its given-up events, and then without --dry-run to resend them:")
        for cursor in [each for each in cursors if each.kind in EFFECT_KINDS][:limit]:
            common.print_line(f"    {stream_command(path, cursor.name, stream, is_resend=True)}")
    common.conclude(any(each.is_stuck for each in failed))


def _print_status(
    admin: Admin, current: Status, failures: dict[str, list[EffectEvent]], path: str, limit: int | None
) -> None:
    no_alarm = (
        "There is no alarm, but calls were refused." if failures else "Nothing is waiting for an operator's decision."
    )
    if current.is_catching_up:
        no_alarm = "The restore is not finished: consumers are catching up."
    common.print_line("An operator is needed." if current.needs_operator else no_alarm)
    for line in _notices(current, path, limit):
        print_prose(line)
    if current.can_pass_logged:
        _print_pass_logged(path)
    cursors = troubled_first(current.cursors, failures)
    for cursor in [each for each in cursors if each.reason][:limit]:
        _print_cursor(admin, cursor, path, limit)
    for cursor in [each for each in cursors if each.skipped][:limit]:
        _print_skipped(admin, cursor, path, limit)
    for name in list(failures)[:limit]:
        _print_permanent_failures(admin, name, failures[name], path, None if limit is None else _PERMANENT_FAILURES_MAX)
    _print_omitted(len(failures), limit)
    _print_failures(admin, current, path, limit)
    timers.print_summary(current, path)
    _print_table(cursors, _cursor_row, limit)


def _print_pass_logged(path: str) -> None:
    print("\nConsumers and recover() stop at each effect that the old logs show as succeeded")
    print_prose("To resolve those effects together, first let the consumers continue past them.", "    ")
    print_prose("Do so only if no new event has the ID of a lost one, and no effect needs a lost result:", "    ")
    common.print_line(f"    journal store confirm-restored {path} --pass-logged --reason 'in the old logs'")


def _print_failures(admin: Admin, current: Status, path: str, limit: int | None) -> None:
    """Print a section for each kind of problem that effects have."""
    if current.uncertain:
        print(f"\nResolve: {common.format_count(current.uncertain, 'effect')}")
        effects_max = None if limit is None else _EFFECTS_MAX
        effects = admin.attention(limit=None) if limit is None else admin._shown_attention(_EFFECTS_MAX)  # noqa: SLF001 - it reads less
        _print_uncertain(effects, path, limit)
        _print_omitted(current.uncertain, effects_max)
    if current.hung_effects:
        _print_hung(current, path, limit)
    if current.duplicates:
        _print_duplicates(admin, path, limit)
    if current.missing_effects:
        _print_missing(admin, current, path, limit)


def _print_missing(admin: Admin, current: Status, path: str, limit: int | None) -> None:
    store = admin._ctx.store  # noqa: SLF001 - no public call lists these effects
    print(f"\nMissing since the restore ({current.missing_effects:,}): outcome, idempotency key, key")
    for row in islice(missing_effects.read_missing(store), limit):
        effect = missing_effects.describe(store, row)
        common.print_line(f"  {effect['outcome']:9}  {effect['idempotency_key']}  {effect['key']}")
    _print_omitted(current.missing_effects, limit)
    if current.is_catching_up or current.restore_unconfirmed:
        print_prose("Consumers may still redo these effects. Check again before you undo any of them.", "  ")
        return
    print_prose(
        "The old logs show that these effects may have happened. Repeat their requests, and make sure that their "
        "consumers are running. If an effect can't be redone, undo it at the provider or decide to keep it. "
        "Then end this alarm, or replace --lost with a key to acknowledge only that effect:",
        "  ",
    )
    common.print_line(f"    journal effects acknowledge {path} --lost --reason 'checked the provider'")


def _print_hung(current: Status, path: str, limit: int | None) -> None:
    print(f"\nHung effects ({len(current.hung_effects):,})")
    print_prose(
        "Restart the process, so that the effect can't send anything more, and give its requests a timeout. "
        "Then check with the provider whether the effect happened, and record the outcome.",
        "  ",
    )
    for effect in current.hung_effects[:limit]:
        key = common.format_key(effect.key)
        print()
        common.print_line(f"  Effect:   {key}")
        common.print_line(f"  Running:  {common.format_duration(current.at - effect.started_at)}")
        common.print_line(f"  Process:  {effect.worker or 'has just stopped'}")
        common.print_line(f"    journal resolve {path} {shlex.quote(key)}")
    _print_omitted(len(current.hung_effects), limit)


def _print_duplicates(admin: Admin, path: str, limit: int | None) -> None:
    duplicates = admin.duplicates()
    repeated = [each for each in duplicates if each.effect.record.phase != "failed"]
    failed = [each for each in duplicates if each.effect.record.phase == "failed"]
    if repeated:
        print(f"\nKnown duplicates: {len(repeated):,} (see `journal effects acknowledge`)")
        _print_table(repeated, duplicate_row, limit)
    for each in failed[:limit]:
        print()
        _print_late_success(each, path)
    _print_omitted(len(failed), limit)


def _print_late_success(late: Duplicate, path: str) -> None:
    key = shlex.quote(common.format_key(late.effect.record.key))
    is_handled = state_of(late.effect) == "handled"
    common.print_line(f"Effect {key} succeeded after it was {'compensated' if is_handled else 'recorded as failed'}")
    if late.result is not None:
        common.print_line(f"  Result: {common.format_json(late.result)}")
    if is_handled:
        common.print_line("  Undo it at the provider, for example by a refund. Then end this alarm:")
        common.print_line(f"    journal effects acknowledge {path} {key} --reason undone")
    else:
        outcome = f"--accepted {shlex.quote(json.dumps(late.result))} --at {late.effect.record.position}"
        common.print_line("  If its event was dismissed, check whether to undo the effect. Record the success:")
        common.print_line(f"    journal resolve {path} {key} {outcome} --reason 'succeeded late'")


def _all_blocking_timers(admin: Admin, current: Status) -> TimerStatus:
    if not count_unlisted(current.timers):
        return current.timers
    store = admin._ctx.store  # noqa: SLF001 - `Journal.timers` would read the pending ones too
    return summarize(store, current.at, limit=max(current.timers.failing, current.timers.held))


def _missing_since_restore(admin: Admin) -> list[dict[str, str]]:
    store = admin._ctx.store  # noqa: SLF001 - no public call lists these effects
    return [missing_effects.describe(store, each) for each in missing_effects.read_all(store)]


def _permanent_failures(admin: Admin, current: Status, *, full: bool) -> dict[str, list[EffectEvent]]:
    if not current.cursors:
        return {}
    ctx = admin._ctx  # noqa: SLF001 - `Admin.status` has to stay cheap
    found = permanent_failures.by_consumer(ctx.store, ctx.action_indexes, None if full else failures_max(ctx.store))
    return {each.name: found[each.name] for each in current.cursors if each.name in found}


def _notices(current: Status, path: str, limit: int | None) -> Iterator[str]:
    for name in current.refused_in_a_row[:limit]:
        yield (
            f"The last ten calls of {name!r} were refused. Check for a common cause, such as an expired API key. "
            "This notice ends when a call succeeds, for example for a test order. "
            "If a failure wasn't handled by on_permanent_failure, resolving or dismissing it ends the notice too."
        )
    for name in current.long_skipped[:limit]:
        yield (
            f"An event of consumer {name!r} has been skipped for a week or more. "
            "It holds up the deletion of newer events until it runs or is dismissed."
        )
    if limit is not None and sum(each.blocked_groups for each in current.cursors) > COUNTED_MAX:
        yield "So many events are failing that other failed or refused calls may be missing here; pass --full."
    if current.is_full:
        yield "The journal is full, and accepts no new work. Free disk space, or raise max_size."
    if current.mirror_problem:
        yield f"The mirror needs attention: {current.mirror_problem}."
    yield from _restore_notices(current, path)
    yield from _outbox_notices(current)
    yield from _unread_event_notices(current.cursors, limit)
    yield from _unfinished_work_notices(current)


def _restore_notices(current: Status, path: str) -> Iterator[str]:
    if current.restore:
        yield from describe_restore(current.restore)
        yield f"List the losses with `journal store confirm-restored {path} --logs FILE --dry-run`."
        yield f"To confirm, run `journal store confirm-restored {path} --logs FILE --reason restored`."
    if current.look_up_until:
        yield f"The journal was restored. Until {common.format_time(current.look_up_until)}, new effects look up first."


def _outbox_notices(current: Status) -> Iterator[str]:
    if current.unchecked:
        yield (
            f"Outbox entries that wait for a process with validate or authorize: {current.unchecked:,}. "
            "Start your service. "
            "If you have removed a check, call drain(replace_checks=True) there once."
        )
    if current.outbox > current.unchecked:
        yield "The outbox has entries, which a running consumer or the next call of recover() or drain() appends."


def _unread_event_notices(cursors: Sequence[CursorStatus], limit: int | None) -> Iterator[str]:
    behind = [each for each in cursors if each.position]
    # A cursor that has a reason gets its own section, from `_print_cursor`.
    idle = [each for each in behind if not each.is_running and not each.reason]
    for cursor in idle[:limit]:
        if cursor.kind == RECOVER_KIND:
            yield f"Cursor {cursor.name!r} has unread events, which your program handles when it calls recover()."
        else:
            yield (
                f"Cursor {cursor.name!r} has unread events but no running consumer. Check the program that advances it."
            )


def _unfinished_work_notices(current: Status) -> Iterator[str]:
    for pause in current.pauses:
        since = common.format_time(pause.at)
        yield f"The consumer {pause.name!r} was paused by {pause.actor} at {since}: {pause.reason}"
    if call := current.oldest_call:
        age = common.format_duration(current.at - call.started_at)
        yield f"The oldest running call is {common.format_key(call.key)}, for {age} on {call.worker}."
    if current.outbox or current.refused:
        waited = f" for up to {common.format_seconds(current.outbox_seconds)}" if current.outbox else ""
        yield f"Outbox entries: {current.outbox:,} waiting{waited}, {current.refused:,} refused"


def _print_cursor(admin: Admin, cursor: CursorStatus, path: str, limit: int | None) -> None:
    print(f"\nConsumer {cursor.name!r} is {consumer_state(cursor)}, {common.format_seconds(cursor.lag_seconds)} behind")
    if cursor.blocked_groups:
        print_prose(describe_waiting(cursor), "    ")
    if cursor.error:
        print_prose(cursor.error, "    ")
    if cursor.position:
        common.print_line(f"    Event {cursor.op_id!r} of stream {cursor.stream!r}, at position {cursor.position}")
    if cursor.position and cursor.kind in READ_MODEL_KINDS:
        common.print_line("    That is the first event after the cursor. Another event may have caused the error.")
    if cursor.pid:
        common.print_line(f"    Run by process {cursor.host or 'localhost'}:{cursor.pid}")
    will_be_retried = cursor.reason in ("failed", "unresolved")  # The cursor's advice then only gives the time.
    # The details take a read for each attempt, and one stream can fail for weeks.
    if will_be_retried and not cursor.waiting and cursor.key is not None and (effect := read_listed(admin, cursor.key)):
        print_advice([state_of(effect)], "    ")
    print_prose(cursor.advice or "", "    ")
    if cursor.retry_at is not None:
        common.print_line(f"    Delayed until {common.format_time(cursor.retry_at)}")
    for line in (*_effect_commands(cursor, path), *_remedies(cursor, path)):
        common.print_line(f"    {line}")
    if any(each.position != cursor.position for each in cursor.waiting):
        print("\nIts failed events. Pass --full to see all, or --stream for the commands of one stream.")
        stuck_first = sorted(cursor.waiting, key=lambda each: not each.is_stuck and each.reason != "unordered")
        common.print_table([_waiting_row(each) for each in stuck_first[:limit]])


def _waiting_row(event: WaitingEvent) -> common.Row:
    return {
        "stream": common.format_key(event.stream),
        "position": event.position,
        "attempts": event.attempts,
        "next attempt": common.format_time(event.retry_at) if event.retry_at else "-",
        "behind": event.behind,
        "stuck": "yes" if event.is_stuck else "no",
        "error": Prose((event.error or event.reason or "")[:_ERROR_CHARS_MAX]),
    }


def _effect_commands(cursor: CursorStatus, path: str) -> Iterator[str]:
    """Yield the command that resolves or shows the effect at which a cursor has stopped."""
    if cursor.key is None or cursor.reason == "skipped":  # A skipped effect may have no record.
        return
    key = shlex.quote(common.format_key(cursor.key))
    if cursor.reason == "result-rejected":
        yield "If your code uses the result, replace null with its JSON:"
        yield f"journal resolve {path} {key} {_ACCEPT_REJECTED}"
    elif cursor.reason == "uncertain":
        yield f"journal resolve {path} {key}"
    else:
        yield f"journal show {path} {key}"


def _remedies(cursor: CursorStatus, path: str) -> Iterator[str]:
    name = shlex.quote(common.format_key(cursor.name))
    if cursor.is_paused:
        yield f"journal resume {path} {name} --reason fixed"
    has_retry_loop = cursor.kind not in (None, RECOVER_KIND) and not cursor.is_paused
    waiting = next((each for each in cursor.waiting if each.position == cursor.position), None)
    retry = f"journal retry {path} {name}{f' {waiting.position}' if waiting else ''}"
    if cursor.retry_at is not None:
        yield "To end the delay early:"
        yield f"{retry} --reason 'the limit was raised'"
    elif has_retry_loop and cursor.reason in (*_SKIPPABLE, "resolved"):
        yield "To try again at once:"
        yield f"{retry} --reason fixed"
    has_crashed_in_effect = cursor.reason == "crashing" and cursor.key is not None
    has_failed = has_crashed_in_effect or cursor.reason in (*_SKIPPABLE, "uncertain", "unresolved")
    is_resend = any(each.position == cursor.position for each in cursor.skipped)  # `_print_skipped` has its commands.
    is_stopped_at_event = cursor.position and has_failed and not is_resend
    if is_stopped_at_event and cursor.kind not in READ_MODEL_KINDS:
        yield from _skip_commands(cursor, path, name)
    if has_failed and waiting and waiting.behind:
        yield "To count all waiting events of this stream, and then without --dry-run to give them up:"
        yield stream_command(path, cursor.name, waiting.stream, is_resend=False)
    # A move to the end would give up the waiting events of all streams.
    if cursor.reason == "unusable" and cursor.kind not in READ_MODEL_KINDS and not cursor.deferred_events:
        yield "To preview a move (replace `end` with a position to keep the events after it):"
        yield f"journal cursor {path} {name} --to end --dry-run"
    if cursor.reason in ("unattended", "unusable", "distant") and not cursor.is_running:
        yield "If it is no longer needed, preview its deletion:"
        yield f"journal cursor {path} {name} --delete --dry-run"


def _skip_commands(cursor: CursorStatus, path: str, name: str) -> Iterator[str]:
    """Yield the command that moves a consumer, or a cursor from `save_cursor`, past the event at which it stopped."""
    force = " --force" if cursor.may_have_happened else ""
    if force:
        yield "An effect of this event may have happened, so a skip needs --force."
        yield "That records no outcome: the effect stays listed until you resolve it."
    options = f"{force} --reason 'holds up later events'"
    if cursor.kind in EFFECT_KINDS:
        yield "To continue without this event's remaining effects, which you can run later:"
        yield f"journal skip {path} {name} {cursor.position}{options}"
    else:
        yield "To continue without this event's remaining effects, once your program reads the saved cursor again:"
        yield f"journal cursor {path} {name} --to {cursor.position} --at {cursor.cursor}{options}"


def _print_permanent_failures(
    admin: Admin, name: str, failures: list[EffectEvent], path: str, limit: int | None
) -> None:
    print(f"\nConsumer {name!r} has {common.format_count(len(failures), 'refused call')}, which it does not retry")
    listed = [read_listed(admin, each.key) for each in failures[:limit]]
    for each, detail in zip(failures[:limit], listed, strict=True):
        group = f" (group {detail.group})" if detail else ""
        _print_error(f"{common.format_time(each.at)}{group}: {each.error or 'No error was recorded.'}")
        if logged_effects.has_lost_success(admin._ctx.store, each.key):  # noqa: SLF001 - no public call reads one key
            common.print_line("    The old logs show that it succeeded later, but a restore has lost that record.")
        common.print_line(f"    journal show {path} {shlex.quote(common.format_key(each.key))}")
    _print_omitted(len(failures), limit)
    print_advice((state_of(each) for each in listed if each), "    ")


def _print_skipped(
    admin: Admin, cursor: CursorStatus, path: str, limit: int | None, *, is_selection: bool = False
) -> None:
    """Print a consumer's skipped events. For a selection of them, print no command that would change all."""
    awaited = [each.waits_for for each in cursor.skipped if each.waits_for]
    print(f"\nConsumer {cursor.name!r} has {common.format_count(len(cursor.skipped), 'skipped event')}")
    for each in sorted(cursor.skipped, key=needs_operator, reverse=True)[:limit]:
        state = {"retry": "Retry queued", "failed": "Retry failed"}.get(each.action, "Skipped")
        common.print_line(f"  Event {each.op_id!r} of stream {each.stream!r}, at position {each.position}")
        _print_error(f"{state} at {common.format_time(each.at)} (requested by {each.actor}: {each.reason})")
        effect = read_listed(admin, each.key) if each.action == "failed" and each.key is not None else None
        if effect and needs_resolution(effect.record):
            _print_resolution_needed(effect, path, retry_command(path, cursor.name, each.position))
            continue
        if effect and state_of(effect) in UNHANDLED_STATES:
            common.print_line("    Its effect was refused, so resolve it before a retry:")
            common.print_line(f"    journal show {path} {shlex.quote(common.format_key(effect.record.key))}")
        elif each.waits_for:
            common.print_line(f"    Not attempted: it waits for the failed retry at position {each.waits_for}.")
        else:
            common.print_line(f"    {retry_command(path, cursor.name, each.position)}")
        release = ", which releases the retries that wait for it" if each.position in awaited else ""
        common.print_line(f"    Or give it up{release}:")
        common.print_line(f"    {dismiss_command(path, cursor.name, each.position)}")
    _print_omitted(len(cursor.skipped), limit)
    unfinished = sum(map(needs_operator, cursor.skipped)) + len(awaited)
    if unfinished > 1 and not is_selection:
        state = "has failed or waits" if awaited else "has failed"
        common.print_line(f"  To retry or give up the {unfinished:,} that were resolved, or whose retry {state}:")
        common.print_line(f"    {retry_command(path, cursor.name, None)}")
        common.print_line(f"    {dismiss_command(path, cursor.name, None)}")


def _print_resolution_needed(effect: EffectDetail, path: str, retry: str) -> None:
    record = effect.record
    if record.phase == "intent":  # A retry may look it up, or repeat it safely.
        common.print_line(f"    {retry}")
    print_prose(
        "Its effect may have happened, so check the provider before you give the event up. "
        "Replace --uncertain with --accepted JSON or --not-performed WHY, unless you cannot find out:",
        "    ",
    )
    target = f"{shlex.quote(common.format_key(record.key))} --at {record.position}"
    common.print_line(f"    journal resolve {path} {target} --uncertain --reason 'checked the provider'")


def _cursor_row(cursor: CursorStatus) -> common.Row:
    running = "yes" if cursor.is_running else "no"
    return {
        "consumer": common.format_key(cursor.name),
        "cursor": cursor.cursor,
        "lag": common.format_seconds(cursor.lag_seconds) if cursor.lag_seconds else "-",
        "running": "-" if cursor.kind == RECOVER_KIND else running,
        "stuck": "yes" if cursor.is_stuck else "no",
    }


def _print_uncertain(effects: list[EffectDetail], path: str, limit: int | None) -> None:
    group_ids = list(dict.fromkeys(effect.group for effect in effects))
    for group_id in group_ids[:limit]:
        group = [effect for effect in effects if effect.group == group_id]
        effect_count = common.format_count(len(group), "call")
        common.print_line(f"  {effect_count}")
        _print_error(group[0].cause or "No error was recorded.")
        for effect in group[:limit]:
            op_id = common.format_key(effect.op_id) if effect.op_id else "-"
            print_pair(f"      {op_id}  ", effect.call + remark(effect), "        ")
            if effect.is_found_after_refusal:
                for line in resolutions_after_failure(effect, path):
                    common.print_line(f"        {line}")
        _print_omitted(len(group), limit, "      ")
        print_advice(map(state_of, group), "    ")
        resolve = f"journal resolve {path} --group {group_id}"
        if commands := _GROUP_COMMANDS.get(group[0].record.reason or ""):
            for line in (*commands, "To decide them one at a time:"):
                common.print_line(f"    {line.format(resolve=resolve)}")
        common.print_line(f"    {resolve}")
    _print_omitted(len(group_ids), limit)


def _print_error(error: str) -> None:
    print_prose(f"{error[:_ERROR_CHARS_MAX]}{'…' if len(error) > _ERROR_CHARS_MAX else ''}", "    ")


def _print_table(items: Sequence[T], to_row: Callable[[T], common.Row], limit: int | None) -> None:
    if items:
        print()
        common.print_table([to_row(item) for item in items[:limit]])
        _print_omitted(len(items), limit)


def _print_omitted(count: int, limit: int | None, indent: str = "") -> None:
    if limit is not None and count > limit:
        common.print_line(f"{indent}and {count - limit:,} more; pass --full to see all")
