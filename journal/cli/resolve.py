"""`journal resolve`."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any

import typer

import journal
from journal.admin import Admin, EffectDetail
from journal.cli import actions, common
from journal.cli.status import print_effects

Outcome = journal.Accepted[Any] | journal.Uncertain | journal.NotPerformed


def resolve(
    path: common.JournalPath,
    key: Annotated[str | None, typer.Argument(metavar="[KEY]", help="The effect key.", show_default=False)] = None,
    *,
    every: Annotated[bool, typer.Option("--all", help="Resolve all uncertain and stalled effects.")] = False,
    name: Annotated[str | None, typer.Option("--name", metavar="NAME", help="Select only this `App` effect.")] = None,
    prefix: Annotated[
        str | None, typer.Option("--prefix", metavar="KEY", help="Select only keys with this prefix.")
    ] = None,
    accepted: Annotated[
        str | None,
        typer.Option(
            "--accepted",
            metavar="JSON",
            help="The effect happened, with this result. Quote a string: '\"msg-7\"'.",
        ),
    ] = None,
    uncertain: Annotated[bool, typer.Option("--uncertain", help="The outcome cannot be determined.")] = False,
    not_performed: Annotated[
        str | None,
        typer.Option("--not-performed", metavar="WHY", help="The effect did not happen and may run again."),
    ] = None,
    resend: Annotated[
        bool, typer.Option("--resend", help="With `--not-performed`: make a worker send it from its stored arguments.")
    ] = False,
    reason: Annotated[
        str | None, typer.Option("--reason", metavar="TEXT", help="How you determined the outcome.")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="List the selected effects and change nothing.")] = False,
    position: actions.Position = None,
    actor: actions.Actor = "",
    log: actions.LogFile = None,
    as_json: common.AsJson = False,
) -> None:
    """Record the outcome of one effect or many.

    Pass a key or `--all` with an outcome and `--reason`; this asks for confirmation on a terminal. Without these
    arguments, the command asks about each effect that is uncertain, or stalled (unfinished, with no worker to continue
    it). Exits with 1 if some effects were skipped because they changed or succeeded.
    """
    has_outcome = accepted is not None or uncertain or not_performed is not None
    has_target = every or key is not None
    if key is not None and (every or name or prefix):
        common.fail("a key cannot be combined with --all, --name or --prefix")
    if (has_outcome and not has_target) or (key is None and position is not None):
        common.fail("an outcome needs a key or --all, and --at needs a key")
    if resend and not_performed is None:
        common.fail("--resend needs --not-performed")
    outcome = None
    if has_outcome or (has_target and not dry_run):
        outcome = _parse_outcome(accepted, uncertain=uncertain, not_performed=not_performed)
        if not (reason or dry_run):
            common.fail("missing option '--reason'; state how you determined the outcome")
    with actions.open_admin(path, log, readonly=dry_run) as admin:
        if key is None:
            effects = admin.attention(name=name, prefix=common.parse_prefix(admin.journal, prefix), limit=None)
        else:
            effects = [_find(admin, common.parse_key(key), position)]
        _check(effects, resend=resend)
        if dry_run:
            if as_json:
                list(map(common.print_json, effects))
            else:
                print_effects(effects)
            return
        if outcome is not None and effects:
            first = effects[0].record
            subject = (
                f"For each of {len(effects):,} effects: record"
                if every
                else f"{common.format_key(first.key)} is in phase {first.phase}. Record"
            )
            actions.confirm(f"{subject} that {_describe(outcome)}?")
        has_skipped = False
        for effect in effects:
            if answer := _ask(effect, reason) if outcome is None else (outcome, reason or "", resend):
                try:
                    _record(admin, effect, answer, actor, as_json)
                except (journal.EffectConflictError, journal.EffectInFlightError) as error:
                    if key is not None:
                        raise
                    has_skipped = True
                    common.warn(f"skipped {error}")
    if has_skipped:
        raise typer.Exit(common.EXIT_FOUND)


def _find(admin: Admin, key: journal.Key, position: int | None) -> EffectDetail:
    """Read an effect. `Admin.resolve` repeats these checks; making them here avoids a pointless confirmation."""
    effect = admin.effect(key)
    if effect is None:
        if held := [each.record.key for each in admin.attention(limit=None) if each.op_id == key]:
            common.fail(
                f"{common.format_key(key)} is an ID; pass the key of its effect: {' or '.join(map(common.format_key, held))}"
            )
        common.fail(common.unknown_key_message(key))
    if position not in (None, effect.record.position):
        common.fail(
            f"{common.format_key(key)} is at position {effect.record.position}, expected {position}; "
            "check its history with `journal show`"
        )
    if effect.record.phase == "accepted":
        common.fail(
            f"{common.format_key(key)} is already accepted: it happened, and its result is final; see `journal show`"
        )
    return effect


def _check(effects: list[EffectDetail], *, resend: bool) -> None:
    if not effects:
        common.warn("no uncertain or stalled effect matches")
    for effect in effects:
        key = common.format_key(effect.record.key)
        if resend and not effect.can_resend:
            common.fail(f"cannot resend {key}, because its arguments are not all stored; resolve it without --resend")
        if effect.record.phase == "intent" and effect.record.reason is None:
            common.warn(f"{key} may still be running; if it is, marking it as not performed can duplicate it")


def _ask(effect: EffectDetail, reason: str | None) -> tuple[Outcome, str, bool] | None:
    """Return the operator's outcome, reason and whether to resend, or `None` to skip the effect."""
    prompt = partial(typer.prompt, err=True)
    common.warn(
        f"{common.format_key(effect.record.key)} is {effect.record.phase} since {common.format_time(effect.record.last_at)}"
    )
    for label, value in (("id", effect.op_id), ("operation", effect.operation), ("arguments", effect.arguments)):
        if value is not None:
            common.warn(f"  {label}: {common.format_json(value)}")
    answer = None
    while answer not in ("yes", "no", "unknown", "skip"):
        answer = prompt("Did it happen? (yes, no, unknown, skip)", default="skip")
    if answer == "skip":
        return None
    why: str = reason or prompt("How did you determine that?")
    if answer == "yes":
        return (
            journal.Accepted(
                actions.parse_json(
                    prompt("Its result, as JSON of the function's return type (null for None)"), "the result"
                )
            ),
            why,
            False,
        )
    if answer == "unknown":
        return journal.Uncertain(), why, False
    return (
        journal.NotPerformed(why),
        why,
        effect.can_resend and (_holds_job(effect) or typer.confirm("Resend it?", err=True)),
    )


def _holds_job(effect: EffectDetail) -> bool:
    return any(job.key == effect.record.key for job in effect.jobs)


def _record(admin: Admin, effect: EffectDetail, answer: tuple[Outcome, str, bool], actor: str, as_json: bool) -> None:
    (outcome, reason, resend), key = answer, effect.record.key
    try:
        admin.resolve(key, outcome, actor=actor, reason=reason, resend=resend, expected_position=effect.record.position)
    except TypeError as error:
        common.fail(
            f"cannot store the --accepted value: {error}"
        )  # Some values, such as NaN, parse but cannot be stored.
    settled = admin.journal.record(key) or effect.record
    if as_json:
        common.print_json(settled)
    elif isinstance(outcome, journal.NotPerformed) and (resend or _holds_job(effect)):
        common.print_line(f"{common.format_key(key)} was recorded as not performed; a worker will run it again")
    else:
        common.print_line(f"{common.format_key(key)} was recorded as {settled.phase} at position {settled.position}")
        if isinstance(outcome, journal.NotPerformed):
            if effect.can_resend:
                advice = "To send it now, add --resend."
            elif effect.name:
                advice = "Its arguments are not all stored, so the application must make that call."
            else:
                advice = "If recovery has passed its operation, run recover(0, ...) before compacting it."
            common.warn(f"the next call with this key runs the effect. {advice}")


def _describe(outcome: Outcome) -> str:
    match outcome:
        case journal.Accepted():
            return "it happened"
        case journal.NotPerformed():
            return "it did not happen and may run again"
        case journal.Uncertain():
            return "its outcome cannot be determined"


def _parse_outcome(accepted: str | None, *, uncertain: bool, not_performed: str | None) -> Outcome:
    count = (accepted is not None) + uncertain + (not_performed is not None)
    if count != 1:
        common.fail(f"got {count} outcomes; pass exactly one of --accepted, --uncertain and --not-performed")
    if uncertain:
        return journal.Uncertain()
    if not_performed is not None:
        return journal.NotPerformed(not_performed)
    return journal.Accepted(actions.parse_json(accepted or "", "--accepted"))
