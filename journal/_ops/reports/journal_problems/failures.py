"""Permanent failures, and the kinds of effect that keep failing or keep being unwanted."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from journal._base.codec.text import format_second, one_line, truncate
from journal._base.format.records import FAILED
from journal._base.primitives.rows import read_each
from journal._base.storage import Store, prefix_end
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.effects import ledger
from journal._engine.effects.after_restore import logged_effects
from journal._ops import checks
from journal._ops.reports import details, labels
from journal._ops.reports.effect_states import ADVICE, state_of
from journal._ops.reports.journal_problems.survey import Survey, omitted, unlisted
from journal._ops.reports.permanent_failures import IN_DOUBT_ADVICE, REPEATED_ADVICE, UNWANTED_ADVICE, find_failures
from journal._ops.reports.remedies import to_resend_groups, to_resolve
from journal._ops.reports.waiting import failures_max
from journal.values.admin import EffectDetail
from journal.values.problems import Problem, Remedy

_LISTED_MAX: Final = 3
"""Most permanent failures, such as declined cards, don't need an operator."""
_ERROR_CHARS_MAX: Final = 160
"""Enough to recognize an error in a list. `journal show` prints all of it."""
_LOST_SUCCESS: Final = "The old logs show that it succeeded later, but a restore has lost that record."


def collect(survey: Survey) -> Iterator[Problem]:
    """Yield the problems of the effects that won't be tried again."""
    facts = survey.facts
    for name, error in facts.latest_errors.items():
        summary = f"{name!r} failed ten times in a row"
        yield Problem(
            "failed-in-a-row", summary, True, error=error, advice=f"That is the latest error. {REPEATED_ADVICE}"
        )
    for name, groups in details.unwanted_groups(survey.store, facts.unwanted_in_a_row).items():
        remedies = tuple(_resend_unwanted(name, groups, facts.head))
        yield Problem(
            "unwanted-in-a-row", f"{name!r} was unwanted ten times in a row", advice=UNWANTED_ADVICE, remedies=remedies
        )
    yield from _describe_permanent(survey)


def _resend_unwanted(name: str, groups: list[str], through: int) -> Iterator[Remedy]:
    if not groups:
        yield Remedy("effects", f"To find the effects of {name!r}")
    for number, group in enumerate(groups, start=1):
        subject = f"the unwanted {name!r} effects" + (f" (group {number} of {len(groups)})" if len(groups) > 1 else "")
        selection = {"group": group, "through": through, "failed": True}
        yield Remedy("resolve_group", f"To list {subject}", selection | {"dry_run": True}, subject=subject)
        yield Remedy(
            "resolve_group", f"To resend {subject}", selection | {"resend": True}, "fixed", "not-performed", subject
        )


def _describe_permanent(survey: Survey) -> Iterator[Problem]:
    is_complete = survey.depth.listed is None
    # A script's rejection raises an alarm, so it must be found however many dismissed ones come before it.
    searched = None if is_complete or survey.scripts else survey.depth.failed or failures_max(survey.store)
    found = find_failures(survey.store, survey.indexes, searched, lambda name: name not in survey.lists)
    is_cut = searched is not None and any(found) and _has_more_failures(survey, searched)

    limit = None if is_complete else _LISTED_MAX
    in_doubt = found.in_doubt[:limit]
    yield from (_describe_in_doubt(survey, state) for state in in_doubt)
    rest = found.in_doubt[len(in_doubt) :]
    is_urgent = any(state.record.consumer in survey.scripts for state in rest)
    yield from unlisted("failed-in-doubt", len(rest), "failures in doubt", needs_operator=is_urgent)

    by_consumer = defaultdict(list)
    listed = {state.position for state in survey.uncertain}  # Failed compensations have their own problem.
    for state in found.of_consumers:
        if state.position not in listed:
            by_consumer[state.record.consumer].append(state)
    for name, states in sorted(by_consumer.items()):
        yield _describe_of_consumer(survey, name, states, limit, is_cut=is_cut)


def _describe_of_consumer(
    survey: Survey, name: str, states: list[ledger.State], limit: int | None, *, is_cut: bool
) -> Problem:
    """Describe one consumer's permanent failures, and list up to `limit` of them."""
    effects = list(details.effect_details(survey.store, states[:limit], survey.indexes))
    advice = [ADVICE[each] for each in sorted(set(map(state_of, effects)))]
    purpose = "To see the history of {subject}, and how to resend it"
    remedies = [Remedy("describe_effect", purpose, {"key": effect.record.key}) for effect in effects]
    if name in survey.scripts:  # The alarm lasts until each failure is corrected, resent or dismissed.
        purpose = "If {subject} shouldn't be tried again, dismiss it"
        parked = cursor_actions.read_index(survey.store, name, survey.indexes).parked  # They have their own offers.
        positions = (state.record.event_position for state in states[:limit])
        events = ({"name": name, "position": position} for position in positions if position not in parked)
        remedies += (Remedy("dismiss_event", purpose, event, "not needed") for event in events)
        if len(states) > 1:
            remedies[:0] = to_resend_groups(survey.store, survey.indexes, name, "effect")
    return Problem(
        "permanent-failure",
        f"Permanent failures ({'at least ' if is_cut else ''}{len(states):,}, not retried)",
        needs_operator=name in survey.scripts,
        count=len(states),
        is_lower_bound=is_cut,
        consumer=name or None,
        error=effects[0].cause,
        key=effects[0].record.key,
        rows=tuple(read_each(survey.store, _row_of, effects)),
        advice="\n".join([*omitted(len(states) - len(effects)), *advice]),
        remedies=tuple(remedies),
    )


def _has_more_failures(survey: Survey, count: int) -> bool:
    prefix = ledger.phase_prefix(FAILED)
    (failed,) = survey.store.locate([(prefix, prefix_end(prefix))], count + 1)
    return len(failed) > count


def _row_of(store: Store, effect: EffectDetail) -> dict[str, object]:
    record = effect.record
    error = truncate(one_line(effect.cause or ""), _ERROR_CHARS_MAX)
    if logged_effects.has_lost_success(store, record.key):
        error += f". {_LOST_SUCCESS}"
    label = labels.effect_label(store, record.key)
    return {"effect": label, "failed": f"{format_second(record.last_at)} UTC", "group": effect.group, "error": error}


def _describe_in_doubt(survey: Survey, state: ledger.State) -> Problem:
    failure, consumer = ledger.event_of(state), state.record.consumer
    advice = [IN_DOUBT_ADVICE]
    if logged_effects.has_lost_success(survey.store, failure.key):
        advice.append(_LOST_SUCCESS)
    remedies = [to_resolve(state, "accepted", "If {subject} happened")]
    if consumer:
        purpose = "If it didn't happen, or you have undone it, dismiss {subject}"
        event = {"name": consumer, "position": state.record.event_position}
        remedies.append(Remedy("dismiss_event", purpose, event, "obsolete"))
    elif not checks.has_known_success(survey.store, state.record):
        purpose = "If it didn't happen, record that for {subject}. The next call with its key will then run it again"
        remedies.append(to_resolve(state, "not-performed", purpose))
    return Problem(
        "failed-in-doubt",
        "A failed effect may have happened",
        needs_operator=consumer in survey.scripts,
        consumer=consumer or None,
        error=failure.error,
        key=failure.key,
        since=failure.at,
        may_have_happened=True,
        advice="\n".join(advice),
        remedies=tuple(remedies),
    )
