"""The sections about uncertain, hung and duplicate effects, and about permanent failures."""

from __future__ import annotations

import json
import shlex
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from typing import Final

from journal._base.codec.text import format_count, format_duration, format_key
from journal._base.support.times import to_nanoseconds
from journal._engine.effects import ledger
from journal._engine.effects.after_restore import logged_effects
from journal._ops.reports.details import effect_detail, unwanted_groups
from journal._ops.reports.effect_states import CONTINUED_ADVICE, state_of
from journal._ops.reports.permanent_failures import IN_DOUBT_ADVICE, REPEATED_ADVICE, UNWANTED_ADVICE
from journal.admin import Duplicate, EffectDetail, Status
from journal.cli.consumers import dismiss_command
from journal.cli.effects import duplicate_row, read_listed
from journal.cli.output import format_excerpt
from journal.cli.sections import Facts, print_facts, print_paragraph, print_section, print_text, print_values
from journal.cli.status import resolutions
from journal.cli.status.report import Report, format_moment, shorten
from journal.cli.tables import print_table
from journal.values import EffectEvent
from journal.values.admin import RunningEffect

_PERMANENT_FAILURES_MAX: Final = 3
"""Most permanent failures, such as declined cards, don't need an operator."""
_UNCERTAIN_MAX: Final = 500
"""The most uncertain effects that are grouped without `--full`, because each takes several reads."""
_CONTINUED_MAX: Final = 50
"""The same for continued effects, of which a healthy service may have thousands."""


def print_problems(report: Report, status: Status) -> None:
    """Print a section for each kind of effect that needs an operator, or may need one."""
    if status.uncertain and report.uncertain.urgent:
        _print_uncertain(report, report.uncertain.urgent)
    if status.hung_effects:
        _print_hung(report, status)
    if status.duplicates:
        _print_duplicates(report)
    if status.failed_in_a_row:
        _print_repeated_failures(report, status.latest_errors)
    if status.unwanted_in_a_row:
        _print_repeatedly_unwanted(report, status.unwanted_in_a_row)
    if status.uncertain and report.uncertain.continued:
        _print_continued(report, report.uncertain.continued)


def print_permanent_failures(report: Report, consumer: str, failures: list[EffectEvent]) -> None:
    """Print the first of a consumer's permanent failures."""
    print_section(f"Permanent failures in {consumer!r} ({len(failures):,}, not retried)")
    shown = []
    for failure in report.entries(failures, _PERMANENT_FAILURES_MAX):
        effect = read_listed(report.admin, failure.key)
        facts = {
            "Effect": report.describe_effect(failure.key),
            "Failed": format_moment(failure.at),
            "Error": shorten(failure.error),
            "Group": effect.group if effect else None,
        }
        print_facts(facts)
        _print_lost_success(report, failure)
        if effect:
            shown.append(effect)
    report.advise_on(shown)
    commands = [report.command("show", effect.record.key) for effect in shown]
    print_paragraph("To see an effect's history, and how to resend it:", *commands)


def print_failures_in_doubt(report: Report, failures: list[ledger.State]) -> None:
    """Print the permanent failures that may have happened, each with the commands that end its warning."""
    print_section(f"Failed effects that may have happened ({len(failures):,})")
    print_text(IN_DOUBT_ADVICE)
    print()
    for state in report.entries(failures, _PERMANENT_FAILURES_MAX):
        failure = ledger.event_of(state)
        facts = {
            "Effect": report.describe_effect(failure.key),
            "Failed": format_moment(failure.at),
            "Error": shorten(failure.error),
        }
        print_facts(facts)
        _print_lost_success(report, failure)
        resolve = report.command("resolve", failure.key, f"--at {failure.position}")
        print_paragraph(
            "If it happened (replace null with the result's JSON if your code uses it):",
            f"{resolve} --accepted null {resolutions.CHECKED}",
        )
        consumer = state.record.consumer
        if consumer in report.in_outage:
            print_paragraph("If it didn't happen, leave it until the consumer's outage has ended.")
        elif consumer:
            print_paragraph(
                "If it didn't happen, or you have undone it, dismiss its event:",
                dismiss_command(report.path, consumer, state.record.event_position),
            )
        else:
            print_paragraph(
                "If it didn't happen, record that. The next call with its key will then run it again:",
                f"{resolve} --not-performed {resolutions.CHECKED}",
            )


def _print_lost_success(report: Report, failure: EffectEvent) -> None:
    if logged_effects.has_lost_success(report.store, failure.key):
        print_text("The old logs show that it succeeded later, but a restore has lost that record.")


def running_facts(report: Report, effect: RunningEffect, now: datetime) -> Facts:
    """Describe an effect that a process is running."""
    return {
        "Effect": report.describe_effect(effect.key),
        "Running": format_duration(to_nanoseconds(now - effect.started_at)),
        "Process": effect.worker or "has just stopped",
        "Key": format_key(effect.key),
    }


def _print_repeated_failures(report: Report, latest_errors: dict[str, str]) -> None:
    print_section("Repeatedly failing effects")
    for name in report.entries(list(latest_errors)):
        print_facts({"Effect": f"{name!r} (ten in a row)", "Error": shorten(latest_errors[name])})
    print_paragraph(f"That is the latest error. {REPEATED_ADVICE}")


def _print_repeatedly_unwanted(report: Report, names: list[str]) -> None:
    print_section("Repeatedly unwanted effects")
    print_values("Effects", [f"{name!r} (ten in a row)" for name in names[: report.limit]])
    report.print_omitted(len(names))
    print_paragraph(UNWANTED_ADVICE)
    for name, groups in unwanted_groups(report.store, names[: report.limit]).items():
        if not groups:
            print_paragraph(f"To find the effects of {name!r}:", f"journal effects {report.path}")
        for group in groups:
            resolve = f"journal resolve {report.path} --all --failed --group {group}"
            print_paragraph(
                f"To list the unwanted effects of {name!r}, and then resend them:",
                f"{resolve} --dry-run",
                f"{resolve} --not-performed --reason fixed --resend",
            )


def _print_uncertain(report: Report, states: list[ledger.State]) -> None:
    print_section(f"Uncertain effects ({len(states):,})")
    for group in _list_groups(report, states, _UNCERTAIN_MAX):
        report.advise_on(group)
        resolutions.print_for_group(report, group)


def _print_continued(report: Report, states: list[ledger.State]) -> None:
    print_section(f"Uncertain effects that block nothing ({len(states):,})")
    for group in _list_groups(report, states, _CONTINUED_MAX):
        report.advise(CONTINUED_ADVICE)
        resolutions.print_for_group(report, group)
        resolutions.print_for_unchecked(report, group[0].group)


def _list_groups(report: Report, states: list[ledger.State], limit: int) -> Iterator[list[EffectDetail]]:
    """Print each group among the first `limit` effects, and yield it so that the caller can add its advice."""
    shown = states if report.is_full else states[:limit]
    is_partial = len(shown) < len(states)
    groups: defaultdict[str, list[EffectDetail]] = defaultdict(list)
    for state in shown:
        effect = effect_detail(report.store, state, report.indexes)
        groups[effect.group].append(effect)
    for group in report.entries(list(groups.values())):
        _print_group(report, group, is_partial=is_partial)
        yield group
    if is_partial:
        print()
        report.print_omitted(len(states), limit)


def _print_group(report: Report, group: list[EffectDetail], *, is_partial: bool) -> None:
    size = format_count(len(group), "effect")
    if is_partial:
        size = f"at least {size}"
    print_facts({"Group": f"{group[0].group} ({size})", "Error": shorten(group[0].cause)})
    print_values("Effects", [_describe_uncertain(report, effect) for effect in group[: report.limit]])
    print_values("Keys", [effect.call for effect in group[: report.limit]])  # The commands only name the group.
    if not is_partial:
        report.print_omitted(len(group))


def _describe_uncertain(report: Report, effect: EffectDetail) -> str:
    """Return an effect's label, with whatever the section's title doesn't already say."""
    notes = []
    if state_of(effect) != "uncertain":
        notes.append(state_of(effect))
    if not effect.may_have_happened:
        notes.append("did not happen; no caller is left to repeat it")
    elif effect.was_resent:
        notes.append("sent again since it was resolved")
    label = report.describe_effect(effect.record.key)
    return f"{label} ({'; '.join(notes)})" if notes else label


def _print_hung(report: Report, status: Status) -> None:
    print_section(f"Hung effects ({len(status.hung_effects):,})")
    for effect in report.entries(status.hung_effects):
        print_facts(running_facts(report, effect, status.at))
        report.advise(
            "Restart the process, so that the effect can't send anything more, and give its requests a timeout. "
            "Then check with the provider whether the effect happened."
        )
        resolutions.print_for_effect(report, effect.key)


def _print_duplicates(report: Report) -> None:
    duplicates = report.admin.duplicates()
    repeated = [each for each in duplicates if each.effect.record.phase != "failed"]
    late = [each for each in duplicates if each.effect.record.phase == "failed"]
    print_section(f"Duplicate effects ({len(duplicates):,})")
    if shown := repeated[: report.limit]:
        print_table([duplicate_row(each) for each in shown])
        report.print_omitted(len(repeated))
        _print_acknowledge_commands(report, shown)
    if repeated and late:
        print()
    for success in report.entries(late):
        _print_late_success(report, success)


def _print_late_success(report: Report, late: Duplicate) -> None:
    record = late.effect.record
    is_handled = state_of(late.effect) == "handled"
    facts = {
        "Effect": report.describe_effect(record.key),
        "Outcome": f"succeeded after it was {'compensated' if is_handled else 'recorded as failed'}",
        "Result": format_excerpt(late.result),
    }
    print_facts(facts)
    if is_handled:
        _print_acknowledge_commands(report, [late])
        return
    options = f"--accepted {shlex.quote(json.dumps(late.result))} --at {record.position} --reason 'succeeded late'"
    print_paragraph(
        "If its event was dismissed, check whether to undo the effect. To record the success:",
        report.command("resolve", record.key, options),
    )


def _print_acknowledge_commands(report: Report, duplicates: list[Duplicate]) -> None:
    commands = [
        report.command("effects acknowledge", each.effect.record.key, f"--at {each.position} --reason undone")
        for each in duplicates
    ]
    print_paragraph("Undo the extra success at the provider, for example by a refund. Then acknowledge it:", *commands)
