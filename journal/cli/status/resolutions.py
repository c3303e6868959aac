"""The `journal resolve` commands that work for an effect or a group."""

from __future__ import annotations

from typing import Final

from journal import Key
from journal._ops.reports.effect_states import state_of
from journal._ops.reports.permanent_failures import consumed_event
from journal.admin import EffectDetail
from journal.cli.effects import read_listed, retire_command
from journal.cli.output import format_excerpt
from journal.cli.sections import print_paragraph
from journal.cli.status.report import Report

CHECKED: Final = "--reason 'checked the provider'"
_RETIRE: Final = "Once you are sure that the process has ended:"
_ACCEPT_REJECTED: Final = "--accepted null --reason 'result cannot be stored'"
_REPLACE_NULL: Final = "If your code uses the result, replace null with its JSON:"


def _needs_own_resolution(effect: EffectDetail) -> bool:
    """Return whether `journal resolve` leaves an effect out when it resolves the effect's group."""
    return effect.was_resent or effect.is_found_after_failure


def print_for_effect(report: Report, key: Key) -> None:
    """Print the commands that record the outcome of one effect."""
    effect = read_listed(report.admin, key)
    if effect and effect.silent_owner:
        print_paragraph(_RETIRE, retire_command(report.path, effect))
    elif effect and effect.was_resent:
        _print_for_attempt(report, effect)
    elif effect and state_of(effect) == "proof-rejected":
        print_paragraph(_REPLACE_NULL, report.command("resolve", key, _ACCEPT_REJECTED))
    else:
        print_paragraph("To record the outcome:", report.command("resolve", key))


def print_for_dismissed(report: Report, key: Key) -> None:
    """Print the commands that finish an effect whose event was dismissed in the consumer that has attempted it."""
    if effect := read_listed(report.admin, key):
        print_paragraph(
            "If it has happened, even by hand (replace null with the result's JSON if your code uses it):",
            report.command("resolve", key, f"--at {effect.record.position} --accepted null {CHECKED}"),
        )
    event = consumed_event(report.store, key, report.indexes)
    if event is not None and event.state == "dismissed":
        print_paragraph(
            f"To send it after all, along with the event's other effects in {event.consumer!r}:",
            report.command("retry", event.consumer, f"{event.position} --reason 'still needed'"),
        )


def _print_for_attempt(report: Report, effect: EffectDetail) -> None:
    """Print a command for each possible outcome of an effect's latest attempt.

    The commands name that attempt with `--at`, which makes them fail if the effect has been sent again since.
    """
    resolve = report.command("resolve", effect.record.key, f"--at {effect.record.position}")
    if effect.was_resent:
        report.advise("An effect that was sent again needs a new resolution. Your earlier check doesn't cover it.")
    if effect.is_found:
        print_paragraph(
            f"The lookup found: {format_excerpt(effect.record.proof) or 'null'}. "
            "If that is a success of this effect, accept it:",
            f"{resolve} --as-found {CHECKED}",
        )
    else:
        print_paragraph(
            "If it happened (replace null with the result's JSON if your code uses it):",
            f"{resolve} --accepted null {CHECKED}",
        )
    has_succeeded = state_of(effect) in ("result-lost", "proof-rejected")
    if not has_succeeded:
        print_paragraph("If no attempt succeeded, let it run again:", f"{resolve} --not-performed {CHECKED}")


def print_for_group(report: Report, effects: list[EffectDetail]) -> None:
    """Print the commands that record the outcomes of some effects with the same cause."""
    if commands := [retire_command(report.path, effect) for effect in effects if effect.silent_owner]:
        print_paragraph(_RETIRE, *dict.fromkeys(commands))
    alone = [effect for effect in effects if _needs_own_resolution(effect)]
    together = [effect for effect in effects if not _needs_own_resolution(effect)]
    for effect in alone[: report.limit]:
        _print_for_attempt(report, effect)
    if alone and together:
        print_paragraph("Resolve those effects first. The commands below cover only the others.")
    if together:
        resolve = f"journal resolve {report.path} --group {together[0].group}"
        _print_bulk_commands(resolve, together[0].record.reason)
        print_paragraph("To resolve this group, one effect at a time:", resolve)


def print_for_unchecked(report: Report, group: str) -> None:
    """Print the command that takes a group of harmless effects off the list."""
    print_paragraph(
        "If they aren't worth checking, record that their outcome is unknown:",
        f"journal resolve {report.path} --group {group} --all --uncertain --reason 'not worth checking'",
    )


def _print_bulk_commands(resolve: str, stored_reason: str | None) -> None:
    match stored_reason:
        case "proof-rejected":
            print_paragraph(_REPLACE_NULL, f"{resolve} --all {_ACCEPT_REJECTED}")
        case "found-after-restore":
            print_paragraph(
                "List the found results, and then accept them:",
                f"{resolve} --dry-run",
                f"{resolve} --all --as-found --reason 'checked the results'",
            )
        case "result-lost":
            print_paragraph(
                "Replace RESULT with JSON of the return type, such as null or '\"lost\"', which each caller then gets:",
                f"{resolve} --all --accepted RESULT --reason 'in the old logs'",
            )
        case "attempt-lost":
            print_paragraph(
                "Only if the provider has no record of any of them, let them run again:",
                f"{resolve} --all --not-performed 'no record' {CHECKED}",
            )
