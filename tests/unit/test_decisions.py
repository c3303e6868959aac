"""The decision and transition tables, over all combinations."""

import itertools

import pytest

from journal._base.format.records import Guarantee, Phase, Via
from journal._engine.effects.ledger import InvalidTransitionError, check_transition
from recovery import NEGATIVE_ANSWERS, decide

VERDICTS = {
    # At most once, the same in an unconfirmed restore, repeatable, the same in an unconfirmed restore.
    "none": "start probe start probe",
    "in_flight": "wait wait wait wait",
    "open": "reconcile reconcile start start",
    "failed": "start probe start start",
    "accepted": "reuse reuse reuse reuse",
    "uncertain": "reuse reuse reuse reuse",
}

TRANSITIONS = {
    # To intent, accepted, uncertain, failed, released, cleared, late:
    # (a)lways, if (i)dempotent, by an (o)perator, or never.
    None: "a------",
    Phase.INTENT: "iaaaaa-",
    Phase.RELEASED: "iaaa-a-",
    Phase.FAILED: "aiii-a-",
    Phase.UNCERTAIN: "-ooo-a-",
    Phase.ACCEPTED: "-o---a-",
    Phase.CLEARED: "a------",
}


@pytest.mark.parametrize("phase", VERDICTS)
def test_each_combination_has_exactly_one_verdict(phase: str) -> None:
    assert [decide(phase, *flags) for flags in itertools.product([False, True], repeat=2)] == VERDICTS[phase].split()


def test_effect_runs_again_only_after_its_attempt_has_ended() -> None:
    assert [knowledge for knowledge, actions in NEGATIVE_ANSWERS.items() if "run" in actions] == ["ended"]


@pytest.mark.parametrize("before", TRANSITIONS)
def test_only_listed_transitions_are_allowed(before: Phase | None) -> None:
    for after, guarantee, via in itertools.product(Phase, Guarantee, [None, *Via]):
        allowed = "aio" if via is Via.RESOLVE else "ai" if guarantee is Guarantee.IDEMPOTENT else "a"
        if TRANSITIONS[before][after - 1] in allowed:
            check_transition(before, after, guarantee, via)
        else:
            with pytest.raises(InvalidTransitionError):
                check_transition(before, after, guarantee, via)
