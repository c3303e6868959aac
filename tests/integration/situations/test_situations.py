"""The properties that every display has, in each situation of the table."""

import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, get_args

import pytest

from journal.admin import Problem
from journal.contrib.prometheus import JournalCollector
from recovery.intents import StopReason
from tests.integration.situations.displays import DISPLAYS, OPERATOR, Display, Shown, list_problems
from tests.integration.situations.service import Service
from tests.integration.situations.table import SITUATIONS, Situation
from tests.support import cli  # noqa: F401 - makes each command faster

Stage = Callable[[], contextlib.AbstractContextManager[Service]]

each_situation = pytest.mark.parametrize(
    "situation, store",
    [
        pytest.param(each, store, id=f"{each.id}-{store}", marks=[pytest.mark.postgres] if store == "postgres" else [])
        for each in SITUATIONS
        for store in each.stores
    ],
)


@pytest.fixture
def stage(situation: Situation, store: str, request: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Stage:
    """Return a context manager that puts a new service into the situation."""
    numbers = itertools.count()

    def new_url() -> str:
        url: str = request.getfixturevalue("new_postgres_url")()
        monkeypatch.setenv("JOURNAL_URL", url)  # The commands refer to it, so that they show no password.
        return url

    @contextlib.contextmanager
    def staged() -> Iterator[Service]:
        folder = tmp_path / str(next(numbers))
        folder.mkdir()
        monkeypatch.chdir(folder)  # The commands expect the logs from before a restore in `old`.
        location = folder / "journal" if store == "lmdb" else new_url()
        with contextlib.closing(Service(folder, location, situation.runner)) as service:
            for step in situation.steps:
                step(service)
            yield service

    return staged


def test_every_stop_reason_has_a_situation() -> None:
    assert {each.stop for each in SITUATIONS if each.stop and not each.runner.has_process} == set(get_args(StopReason))


@each_situation
def test_displays_name_every_cause_and_who_must_act(situation: Situation, stage: Stage) -> None:
    with stage() as service:
        if situation.stop and not situation.runner.has_process:
            assert service.stop is not None
            assert service.stop.reason == situation.stop
        for name, read in DISPLAYS.items():
            shown = read(service, situation.stream)
            check_causes(situation, shown, name)
            check_verdict(situation, shown, name)
            check_warnings(list_problems(service, situation.stream), shown, name)
        (alarm,) = (each for each in JournalCollector(service.j).collect() if each.name == "journal_needs_operator")
        assert alarm.samples[0].value == (situation.who != "nobody")


def check_causes(situation: Situation, shown: Shown, display: str) -> None:
    """Check that no cause is hidden, miscounted or invented."""
    counted = Counter((reason, consumer, count) for reason, consumer, count, _ in shown.problems)
    assert counted == Counter((each.reason, each.consumer, each.count) for each in situation.causes), display
    for cause in situation.causes:
        (text,) = (text for reason, *_, text in shown.problems if reason == cause.reason)
        assert text, (display, cause)
        assert cause.error in text, display
        assert cause.provider is None or cause.provider in text, display
        assert cause.count == 1 or shown.headline is None or str(cause.count) in text, display
    if situation.stream:
        assert any(situation.stream in text for *_, text in shown.problems), display


def check_verdict(situation: Situation, shown: Shown, display: str) -> None:
    """Check that there is neither a false alarm nor a false calm, and that the headline says who must act."""
    must_act = situation.who != "nobody"
    assert shown.needs_operator == must_act, display
    assert not (must_act and "nothing to do" in shown.text), display
    reasons = {each.reason for each in situation.causes}
    if "paused" in reasons:
        assert not any(promise in shown.text for promise in ("Next try", "restart the consumer", "will catch up")), (
            display
        )
    if shown.headline is not None:
        assert shown.headline.startswith("Action required" if must_act else "No action required"), display
        assert shown.headline.endswith((".", "…")), display
        if reasons & {"stopped", "unattended"}:
            assert ("No process runs" if must_act else "stopped consumer") in shown.headline, display
        if "paused" in reasons:
            assert ("Paused by" if must_act else "paused consumer") in shown.headline, display
        if situation.who == "provider":
            assert "provider 'payments'" in shown.headline, display
            assert "fix" in shown.headline, display


def check_warnings(problems: list[Problem], shown: Shown, display: str) -> None:
    """Check that nobody is invited to drop an event during an outage without being told about that outage."""
    providers = {each.provider for each in problems if each.reason == "outage"} - {None}
    for problem in problems:
        for remedy in problem.remedies:
            assert remedy.purpose in shown.text, display
            if problem.provider in providers and remedy.action == "park_event":
                assert "provider" in remedy.purpose


@each_situation
def test_displays_offer_the_same_actions(situation: Situation, stage: Stage) -> None:
    with stage() as service:
        offered = {remedy.action for each in list_problems(service, situation.stream) for remedy in each.remedies}
        admin, command_line, pages = (
            {offer.command for offer in read(service, situation.stream).offers} for read in DISPLAYS.values()
        )

    assert command_line == admin
    assert pages == admin
    assert offered >= set(situation.offers)
    assert offered.isdisjoint(situation.withholds)


@each_situation
def test_every_offer_works_as_it_is_shown(situation: Situation, stage: Stage) -> None:
    admin, command_line, pages = (set(take_each_offer(situation, stage, read)) for read in DISPLAYS.values())

    assert command_line == admin
    assert pages == admin


def take_each_offer(situation: Situation, stage: Stage, read: Display) -> Iterator[tuple[Any, ...]]:
    """Take each offer on a service of its own, and yield what that has done to the cursors."""
    for index in itertools.count():
        with stage() as service:
            offers = read(service, situation.stream).offers
            if not offers:
                return
            offers[index].take()
            actions = [action for cursor in service.j.admin.consumers() for action in cursor.actions]
        if "--dry-run" not in offers[index].command:  # Only on a page do we go on to confirm a preview.
            own = [each for each in actions if each.actor == OPERATOR and each.action in ("park", "dismiss", "retry")]
            yield tuple((each.action, each.position) for each in own)
        if index + 1 == len(offers):
            return
