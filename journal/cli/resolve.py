"""`journal resolve`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Annotated, Any, Final

import typer

import journal
from journal.admin import Admin, EffectDetail
from journal.cli import actions, common
from journal.cli.progress import progress
from journal.cli.status import print_effects

Outcome = journal.Accepted[Any] | journal.Uncertain | journal.NotPerformed

_REFUSALS: Final = (journal.EffectConflictError, journal.EffectInFlightError)
_MEANINGS: Final = {
    journal.Accepted: "it happened",
    journal.NotPerformed: "it did not happen and may run again",
    journal.Uncertain: "its outcome cannot be determined",
}
_DUPLICATE_WARNING: Final = (
    "an effect that is recorded as not performed runs again; "
    "if it did happen, or its request is still on its way, it then happens twice"
)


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
        typer.Option(
            "--not-performed",
            metavar="WHY",
            help="The effect did not happen and may run again. If that is wrong, it happens twice.",
        ),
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
    """Record whether uncertain effects happened, after you have checked with the provider.

    Without a key or `--all`, the command asks you about each effect that is uncertain, or stalled (unfinished, with no
    worker to continue it). Otherwise, pass an outcome and `--reason`; this asks for confirmation on a terminal.

    If a result has the wrong type and parks its job, resolve the effect again with `--accepted` to correct it.

    Exits with 1 if some effects were skipped because they changed, succeeded or are still running.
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
    with actions.open_admin(path, log, readonly=dry_run) as admin, _storable():
        if key is None:
            selected = admin.attention(name=name, prefix=common.parse_prefix(admin.journal, prefix), limit=None)
            effects = [effect for effect in selected if outcome is None or _is_allowed(admin, effect, outcome, resend)]
        else:
            effects = selected = [_find(admin, common.parse_key(key), outcome, resend, position)]
        if not selected:
            common.warn("no uncertain or stalled effect matches")
        if dry_run:
            common.print_list(effects, print_effects, as_json)
            return
        if outcome is not None and effects:
            _confirm(effects, outcome)
        has_skipped = len(effects) < len(selected)
        with progress("resolving", len(effects), hidden=as_json or outcome is None) as on_progress:
            for done, effect in enumerate(effects):
                on_progress(done)
                answer = _ask(admin, effect, reason) if outcome is None else (outcome, reason or "", resend)
                try:
                    if answer:
                        _record(admin, effect, answer, actor, as_json)
                except _REFUSALS as error:
                    if key is not None:
                        raise
                    has_skipped = True
                    common.warn(f"skipped {error}")
    if has_skipped:
        raise typer.Exit(common.EXIT_FOUND)


def _find(admin: Admin, key: journal.Key, outcome: Outcome | None, resend: bool, position: int | None) -> EffectDetail:
    """Read an effect, and exit if the outcome would be refused."""
    effect = admin.effect(key)
    if effect is None:
        if held := [each.record.key for each in admin.attention(limit=None) if each.op_id == key]:
            common.fail(
                f"{common.format_key(key)} is an ID; pass the key of its effect: {' or '.join(map(common.format_key, held))}"
            )
        common.fail(common.unknown_key_message(key))
    if outcome is not None:
        expected = effect.record.position if position is None else position
        admin.check_resolve(key, outcome, resend=resend, expected_position=expected)
    return effect


def _refusal(admin: Admin, effect: EffectDetail, outcome: Outcome, resend: bool = False) -> Exception | None:
    try:
        admin.check_resolve(effect.record.key, outcome, resend=resend, expected_position=effect.record.position)
    except _REFUSALS as error:
        return error
    return None


def _is_allowed(admin: Admin, effect: EffectDetail, outcome: Outcome, resend: bool) -> bool:
    if refusal := _refusal(admin, effect, outcome, resend):
        common.warn(f"skipped {refusal}")
    return refusal is None


def _confirm(effects: list[EffectDetail], outcome: Outcome) -> None:
    first = effects[0].record
    if isinstance(outcome, journal.NotPerformed):
        common.warn(_DUPLICATE_WARNING)
    subject = f"For each of {len(effects):,} effects: record"
    if len(effects) == 1:
        subject = f"{common.format_key(first.key)} is in phase {first.phase}. Record"
    actions.confirm(f"{subject} that {_MEANINGS[type(outcome)]}?")


def _ask(admin: Admin, effect: EffectDetail, reason: str | None) -> tuple[Outcome, str, bool] | None:
    """Return the operator's outcome, reason and whether to resend, or `None` to skip the effect."""
    prompt = partial(typer.prompt, err=True)
    common.warn(
        f"{common.format_key(effect.record.key)} is {effect.record.phase} since {common.format_time(effect.record.last_at)}"
    )
    for label, value in (("id", effect.op_id), ("operation", effect.operation), ("arguments", effect.arguments)):
        if value is not None:
            common.warn(f"  {label}: {common.format_json(value)}")
    refusal = _refusal(admin, effect, journal.NotPerformed(""))
    if effect.record.phase == "accepted":
        common.warn(f"  result: {common.format_json(effect.record.proof)}")
        choices = ["yes", "skip"]
    else:
        common.warn(f"  {refusal or _DUPLICATE_WARNING}")
        choices = ["yes", "unknown", "skip"] if refusal else ["yes", "no", "unknown", "skip"]
    answer = None
    while answer not in choices:
        answer = prompt(f"Did it happen? ({', '.join(choices)})", default="skip")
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
    outcome = journal.NotPerformed(why)
    may_resend = _refusal(admin, effect, outcome, resend=True) is None
    return outcome, why, may_resend and (_holds_job(effect) or typer.confirm("Resend it?", err=True))


def _holds_job(effect: EffectDetail) -> bool:
    return any(job.key == effect.record.key for job in effect.jobs)


def _record(admin: Admin, effect: EffectDetail, answer: tuple[Outcome, str, bool], actor: str, as_json: bool) -> None:
    (outcome, reason, resend), key = answer, effect.record.key
    admin.resolve(key, outcome, actor=actor, reason=reason, resend=resend, expected_position=effect.record.position)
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


@contextlib.contextmanager
def _storable() -> Iterator[None]:
    """Report a result, such as NaN, that parses but cannot be stored."""
    try:
        yield
    except TypeError as error:
        common.fail(f"cannot store the --accepted value: {error}")


def _parse_outcome(accepted: str | None, *, uncertain: bool, not_performed: str | None) -> Outcome:
    count = (accepted is not None) + uncertain + (not_performed is not None)
    if count != 1:
        common.fail(f"got {count} outcomes; pass exactly one of --accepted, --uncertain and --not-performed")
    if uncertain:
        return journal.Uncertain()
    if not_performed is not None:
        return journal.NotPerformed(not_performed)
    return journal.Accepted(actions.parse_json(accepted or "", "--accepted"))
