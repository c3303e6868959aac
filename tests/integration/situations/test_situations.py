"""The properties that every display has, in each situation of the table."""

import contextlib
import gc
import itertools
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, get_args

import pytest

from journal.contrib.prometheus import JournalCollector
from recovery.intents import StopReason
from tests.integration.situations import properties
from tests.integration.situations.browser import OPERATOR
from tests.integration.situations.displays import DISPLAYS, OFFERS, Offer, Shown, admin_offer, list_problems
from tests.integration.situations.service import PROJECTION, Service
from tests.integration.situations.table import SITUATIONS, Situation
from tests.support import cli  # noqa: F401 - makes each command faster
from tests.support.operators import BY

each_situation = pytest.mark.parametrize(
    "situation, store",
    [
        pytest.param(each, store, id=f"{each.id}-{store}", marks=[pytest.mark.postgres] if store == "postgres" else [])
        for each in SITUATIONS
        for store in each.stores
    ],
)


class Stage:
    """Holds a service in a situation, and puts it back there once an action has changed its journal."""

    def __init__(self, situation: Situation, new_service: Callable[[], Service]) -> None:
        self.situation = situation
        self._new_service = new_service

    def set_up(self) -> None:
        self.service = self._new_service()
        for step in self.situation.steps:
            step(self.service)
        if self.service.can_rewind:
            self.service.save()
        self._offers: dict[str, list[Offer]] = {}
        self._is_changed = False

    def reset(self) -> None:
        if self._is_changed and self.service.can_rewind:
            self.service.rewind()
        elif self._is_changed:
            self.service.close()
            self.set_up()
        self._is_changed = False

    def read(self) -> dict[str, Shown]:
        shown = {name: read(self.service, self.situation.stream) for name, read in DISPLAYS.items()}
        self._offers = {name: each.offers for name, each in shown.items()}
        return shown

    def offers(self, display: str) -> list[Offer]:
        """Return a display's offers. A new service has its own, because its positions and its location may differ."""
        if display not in self._offers:
            self._offers[display] = OFFERS[display](self.service, self.situation.stream)
        return self._offers[display]

    @contextlib.contextmanager
    def action(self, *, is_query: bool = False) -> Iterator[Service]:
        self.reset()
        head = self.service.j.head()
        yield self.service
        self._is_changed = not is_query
        assert self._is_changed or self.service.j.head() == head


@pytest.fixture(autouse=True, scope="module")
def _frozen_heap() -> Iterator[None]:
    """Keep the garbage collector from scanning all imported modules again and again, as the pages would make it."""
    gc.freeze()
    yield
    gc.unfreeze()


@pytest.fixture
def stage(situation: Situation, store: str, request: Any, tmp_path: Path, monkeypatch: Any) -> Iterator[Stage]:
    numbers = itertools.count()

    def new_url() -> str:
        url: str = request.getfixturevalue("new_postgres_url")()
        monkeypatch.setenv("JOURNAL_URL", url)  # The commands refer to it, so that they show no password.
        return url

    def new_service() -> Service:
        folder = tmp_path / str(next(numbers))
        folder.mkdir()
        monkeypatch.chdir(folder)  # The commands expect the logs from before a restore in `old`.
        return Service(folder, folder / "journal" if store == "lmdb" else new_url(), situation.runner)

    if store == "postgres":
        request.getfixturevalue("new_postgres_url")  # Its schemas must outlive the service.
    staged = Stage(situation, new_service)
    try:
        staged.set_up()
        yield staged
    finally:
        staged.service.close()


def test_every_stop_reason_has_a_situation() -> None:
    assert {each.stop for each in SITUATIONS if each.stop and not each.runner.has_process} == set(get_args(StopReason))


@each_situation
def test_displays_tell_the_truth_and_each_offer_works(situation: Situation, stage: Stage) -> None:
    """This is one test, because staging a situation takes longer than most of the checks."""
    service = stage.service
    shown = stage.read()
    check_displays(situation, service, shown)
    check_offers(situation, service, shown)
    if stream := situation.only_stream:
        of_stream = {name: read(service, stream) for name, read in DISPLAYS.items()}
        check_displays(replace(situation, stream=stream), service, of_stream)
        check_offers(replace(situation, stream=stream), service, of_stream)
        assert [len(each.offers) for each in of_stream.values()] == [len(each.offers) for each in shown.values()]
    properties.check_links(situation, service, depth=1)

    admin, command_line, pages = (set(take_each_offer(stage, name, each.offers)) for name, each in shown.items())
    assert command_line == admin
    assert pages == admin
    if situation.who != "nobody":
        pause_and_resume(stage)


@pytest.mark.slow(nightly=True)
@each_situation
def test_links_of_the_linked_pages_work_too(stage: Stage) -> None:
    properties.check_links(stage.situation, stage.service, depth=2)


def check_displays(situation: Situation, service: Service, shown: dict[str, Shown]) -> None:
    if situation.stop and not situation.runner.has_process:
        assert service.stop is not None
        assert service.stop.reason == situation.stop
    problems = list_problems(service, situation.stream)
    for name, each in shown.items():
        properties.check_causes(situation, each, name)
        properties.check_verdict(situation, each, name)
        properties.check_words(situation, each, name)
        properties.check_warnings(problems, each, name)
    (alarm,) = (each for each in JournalCollector(service.j).collect() if each.name == "journal_needs_operator")
    assert alarm.samples[0].value == (situation.who != "nobody")


def check_offers(situation: Situation, service: Service, shown: dict[str, Shown]) -> None:
    problems = list_problems(service, situation.stream)
    offered = {remedy.action for each in problems for remedy in each.remedies}
    admin, command_line, pages = ({offer.command for offer in each.offers} for each in shown.values())
    assert command_line == admin
    assert pages == admin
    assert offered >= set(situation.offers)
    assert offered.isdisjoint(situation.withholds)
    for name, each in shown.items():
        properties.check_offers_differ(each.offers, name)
    properties.check_subjects(service, problems, shown)


def take_each_offer(stage: Stage, display: str, offers: list[Offer]) -> Iterator[tuple[Any, ...]]:
    """Take each offer in the original situation, and yield what that has done to the cursors."""
    for index, command in enumerate(each.command for each in offers):
        is_preview = "--dry-run" in command  # Only on a page do we go on to confirm it.
        is_query = command.startswith(("journal show", "journal store outbox")) or (is_preview and display != "pages")
        with stage.action(is_query=is_query) as service:
            if display == "j.admin":
                take_and_check_alarms(stage, index)
            else:
                stage.offers(display)[index].take()
            actions = [action for cursor in service.j.admin.consumers() for action in cursor.actions]
        if not is_preview:
            own = [each for each in actions if each.actor == OPERATOR and each.action in ("park", "dismiss", "retry")]
            yield tuple((each.action, each.position) for each in own)


def take_and_check_alarms(stage: Stage, index: int) -> None:
    service, stream = stage.service, stage.situation.stream
    alarms = list_problems(service, None)
    problems = list_problems(service, stream) if stream else alarms
    problem, remedy = [(each, remedy) for each in problems for remedy in each.remedies][index]
    offer = admin_offer(service, remedy)
    others = [each for each in alarms if not properties.may_end(stage.situation, each, problem, remedy)]
    offer.take()
    properties.check_alarms_remain(service, others, offer.command)


def pause_and_resume(stage: Stage) -> None:
    if stage.situation.runner is PROJECTION:  # It can't be paused.
        return
    with stage.action() as service:
        status = service.j.admin.status()
        for name in (each.name for each in status.cursors if not each.is_paused):
            service.j.admin.pause(name, **BY)
            properties.check_alarms_remain(service, list(status.problems), "pause")
            service.j.admin.resume(name, **BY)
            properties.check_alarms_remain(service, list(status.problems), "pause and resume")
