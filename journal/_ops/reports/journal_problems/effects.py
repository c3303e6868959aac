"""The effects that are uncertain or hung, or have happened twice."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec.structs import replace

from journal._engine.effects import ledger
from journal._ops.reports import details, labels
from journal._ops.reports.cursor_advice import join_paragraphs
from journal._ops.reports.effect_states import ADVICE, CONTINUED_ADVICE, state_of
from journal._ops.reports.journal_problems.survey import Survey, omitted, unlisted
from journal._ops.reports.remedies import CHECKED, WITH_RESULT, for_attempt, to_retire, to_show
from journal.values.admin import Duplicate, EffectDetail, RunningEffect
from journal.values.problems import Problem, Remedy

_HUNG_ADVICE: Final = (
    "Restart the process, so that the effect can't send anything more, and give its requests a timeout. "
    "Then check with the provider whether the effect happened."
)
_AT_UNCERTAIN_EFFECT: Final = ("uncertain", "proof-rejected", "orphaned")
_RESENT_ADVICE: Final = "An effect that was sent again needs a new resolution. Your earlier check doesn't cover it."
_RESOLUTIONS_OF_GROUPS: Final[dict[str | None, tuple[Any, str, str]]] = {
    "proof-rejected": (
        "accepted",
        "result cannot be stored",
        f"{WITH_RESULT}. To record that they happened",
    ),
    "found-after-restore": ("as-found", "checked the results", "Once you have checked them, accept the found results"),
    "result-lost": (
        "accepted",
        "in the old logs",
        "To record that they happened, all with the same result",
    ),
    "attempt-lost": (
        "not-performed",
        CHECKED,
        (
            "Only if the provider has no record of any of them, record that. Each can then run again, "
            "but not before you retry its event if that was parked, dismissed or passed"
        ),
    ),
}
"""By the reason in the effects' records: the outcome that a whole group is likely to have, its reason and purpose."""


def collect(survey: Survey) -> Iterator[Problem]:
    """Yield the problems of the effects that need an operator, or may need one."""
    # A list offers a resolution for each row. That isn't enough for effects that are resolved by the thousand.
    states = [
        state
        for state in sorted(survey.uncertain, key=lambda state: state.record.key)
        if state.record.consumer not in survey.lists or state.record.reason in _RESOLUTIONS_OF_GROUPS
    ]
    urgent = [state for state in states if not ledger.is_continued(state.record)]
    continued = [state for state in states if ledger.is_continued(state.record)]
    yield from _describe_uncertain(survey, urgent, is_continued=False)
    yield from _describe_uncertain(survey, continued, is_continued=True)
    yield from map(_describe_hung, survey.facts.hung_effects)
    if count := survey.facts.duplicates:
        listed = details.duplicates(survey.store)[: survey.depth.listed]
        yield from map(_describe_duplicate, listed)
        yield from unlisted("duplicate-effect", count - len(listed), "duplicate effects", needs_operator=True)


def without_repeats(problems: list[Problem]) -> list[Problem]:
    """Move each group of uncertain effects that blocks a consumer into that consumer's problem."""
    groups = {each.key: each for each in problems if each.reason == "uncertain-effect" and each.key is not None}
    merged = {id(problem): problem for problem in problems}
    for problem in problems:
        group = groups.get(problem.key) if problem.key and problem.reason in _AT_UNCERTAIN_EFFECT else None
        # Orphans have a cause of their own, which the group's other effects may not share.
        if group and (problem.reason != "orphaned" or problem.count == group.count) and merged.pop(id(group), None):
            merged[id(problem)] = _with_group(problem, group)
    return list(merged.values())


def _with_group(problem: Problem, group: Problem) -> Problem:
    if problem.count == group.count == 1:
        warning = _RESENT_ADVICE if _RESENT_ADVICE in group.advice else None
        return replace(problem, group=group.group, advice=join_paragraphs(problem.advice, warning))
    remedies = (*group.remedies, *(each for each in problem.remedies if each.action != "resolve"))
    if problem.count < group.count:  # Someone who only wants to unblock the consumer needn't check the other effects.
        remedies = (*problem.remedies, *group.remedies)
    return replace(
        problem,
        summary=problem.summary if problem.count == group.count else group.summary,
        count=group.count,
        is_lower_bound=group.is_lower_bound,
        group=group.group,
        rows=group.rows,
        advice=join_paragraphs(problem.advice, group.advice),
        remedies=remedies,
    )


def _describe_uncertain(survey: Survey, states: list[ledger.State], *, is_continued: bool) -> Iterator[Problem]:
    """Yield a problem for each group of effects with one cause, and for each effect that needs its own resolution."""
    if is_continued:
        reason, noun, depth = "continued-effect", "Uncertain effects that block nothing", survey.depth.continued
    else:
        reason, noun, depth = "uncertain-effect", "Uncertain effects", survey.depth.uncertain
    grouped = {state.position: state for state in states[:depth]}
    is_cut = len(grouped) < len(states)
    urgent = {state.position for state in states if not is_continued or state.record.consumer in survey.scripts}
    through = max((state.position for state in states), default=0)

    for first, effects in _group_by_cause(survey, grouped.values()):
        listed = effects[: survey.depth.listed]
        is_alone = _needs_own_resolution(first)
        advice = _advise(first, effects, is_continued=is_continued)
        if is_alone:
            remedies = for_attempt(survey.store, survey.indexes, grouped[first.record.position])
        else:
            remedies = _resolve_group(first, through, is_continued=is_continued)
        is_in_doubt = is_continued or any(effect.may_have_happened for effect in effects)
        is_lower_bound = is_cut and not is_alone
        count = f"{'at least ' if is_lower_bound else ''}{len(effects):,}"
        yield Problem(
            reason if is_in_doubt else "failed-effect",
            f"{noun if is_in_doubt else 'Failed effects'} ({count})",
            any(effect.record.position in urgent for effect in effects),
            len(effects),
            is_lower_bound=is_lower_bound,
            error=first.cause,
            key=first.record.key,
            group=None if is_alone else first.group,
            since=min(effect.record.last_at for effect in effects),
            may_have_happened=first.may_have_happened,
            rows=tuple(_row_of(survey, effect) for effect in listed),
            advice="\n".join([*omitted(len(effects) - len(listed)), *advice]),
            remedies=(*_retire_silent_owners(effects), *remedies),
        )
    rest = states[len(grouped) :]
    yield from unlisted(reason, len(rest), noun.lower(), needs_operator=any(each.position in urgent for each in rest))


def _group_by_cause(
    survey: Survey, states: Iterable[ledger.State]
) -> Iterator[tuple[EffectDetail, list[EffectDetail]]]:
    """Yield an example of each group, and all of its effects. The example blocks a consumer if any of them does."""
    groups: defaultdict[object, list[EffectDetail]] = defaultdict(list)
    for effect in details.effect_details(survey.store, states, survey.indexes):
        groups[effect.record.key if _needs_own_resolution(effect) else (None, effect.group)].append(effect)

    blocking = {problem.key for cursor in survey.facts.cursors for problem in cursor.problems}
    for effects in groups.values():
        yield next((each for each in effects if each.record.key in blocking), effects[0]), effects


def _advise(first: EffectDetail, effects: list[EffectDetail], *, is_continued: bool) -> list[str]:
    advice = [CONTINUED_ADVICE] if is_continued else [ADVICE[each] for each in sorted(set(map(state_of, effects)))]
    return [*advice, _RESENT_ADVICE] if first.was_resent else advice


def _needs_own_resolution(effect: EffectDetail) -> bool:
    """Return whether `journal resolve` leaves an effect out when it resolves the effect's group."""
    return effect.was_resent or effect.is_found_after_failure


def _row_of(survey: Survey, effect: EffectDetail) -> dict[str, object]:
    state = state_of(effect)
    if not effect.may_have_happened:
        state += " (did not happen; no caller is left to repeat it)"
    elif effect.was_resent:
        state += " (sent again since it was resolved)"
    return {"effect": labels.effect_label(survey.store, effect.record.key), "state": state, "key": effect.call}


def _retire_silent_owners(effects: list[EffectDetail]) -> Iterator[Remedy]:
    return (to_retire(effect.silent_owner) for effect in effects if effect.silent_owner)


def _resolve_group(first: EffectDetail, through: int, *, is_continued: bool) -> Iterator[Remedy]:
    # A consumer can add effects to the group while the operator checks the listed ones. Without `through`, those would
    # get an outcome that nobody has checked, which could duplicate or lose them.
    group = {"group": first.group, "through": through}
    if first.is_found:
        yield Remedy("resolve_group", "To list the results that the lookups found", group | {"dry_run": True})
    if likely := _RESOLUTIONS_OF_GROUPS.get(first.record.reason):
        outcome, reason, purpose = likely
        yield Remedy("resolve_group", purpose, group, reason, outcome)
    yield Remedy("resolve_group", "To resolve this group, one effect at a time", {"group": first.group})
    if state_of(first) == "compensation-failed":
        yield Remedy("describe_effect", "To see an effect's history, and how to resend it", {"key": first.record.key})
    if is_continued:
        purpose = "If they aren't worth checking, record that their outcome is unknown"
        yield Remedy("resolve_group", purpose, group, "not worth checking", "uncertain")


def _describe_hung(running: RunningEffect) -> Problem:
    # `resolve` refuses an effect that is still running, so only the next status can offer that.
    return Problem(
        "hung-effect",
        "An effect is hung",
        True,
        key=running.key,
        since=running.started_at,
        may_have_happened=True,
        worker=running.worker,
        advice=_HUNG_ADVICE,
        remedies=(to_show(running.key),),
    )


def _describe_duplicate(duplicate: Duplicate) -> Problem:
    record = duplicate.effect.record
    summary = "An effect has happened twice"
    listing = Remedy("describe_effect", "To see the result of each attempt", {"key": record.key})
    purpose = "Undo the extra success at the provider, for example by a refund. Then acknowledge it"
    remedy = Remedy("acknowledge", purpose, {"key": record.key, "expected_position": duplicate.position}, "undone")
    if state_of(duplicate.effect) == "handled":
        summary = "An effect succeeded after it was compensated"
    elif record.phase == "failed":
        summary = "An effect succeeded after it was recorded as failed"
        purpose = "If its event was dismissed, check whether to undo the effect. To record the success"
        arguments = {"key": record.key, "expected_position": record.position, "result": duplicate.result}
        remedy = Remedy("resolve", purpose, arguments, "succeeded late", "accepted")
    return Problem("duplicate-effect", summary, True, key=record.key, since=duplicate.at, remedies=(listing, remedy))
