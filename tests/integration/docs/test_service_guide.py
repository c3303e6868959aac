"""Break the rules of the guide to a production service, and check that its own test notices.

`test_pages.py` runs that test unchanged. Trying two surprises takes tens of seconds, so these tests mostly try one.
"""

from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Literal

import httpx
import pytest

import journal
from journal import Journal
from journal.testing import ManualClock, Work, explore
from tests.integration.docs.advert_listings import AD, steps_with, submit
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("guides/service.md", tmp_path):
        yield


def run_the_guides_test(verdict: str, surprises: int = 1) -> None:
    scenario = partial(import_module("test_adverts").scenario, [], verdict)
    explore(scenario, surprises=surprises, state=import_module("adverts").state)


def failure_of_the_guides_test(verdict: str, surprises: int = 1) -> str:
    with pytest.raises(AssertionError) as caught:
        run_the_guides_test(verdict, surprises)
    return str(caught.value)


def release_in_the_handler(key: str) -> None:
    """Let the handler of the review release the slot, although the undo does that too."""
    release = f"""Intent(
        {key},
        run=partial(post, p.board, "/release", id="reserve"),
        provider="board",
        reconcile=partial(find, p.board),
    )"""
    edit("process.py", "[then(ad, fallback)]", f'[{release}] * (name == "review") + [then(ad, fallback)]')


def test_handler_that_undoes_releases_twice() -> None:
    release_in_the_handler('("release-unreviewed", ad)')

    report = failure_of_the_guides_test("quick")

    assert "assert 'release' not in" in report
    assert "release-unreviewed advert-1 returns" in report


def test_handler_that_undoes_releases_once_if_it_has_the_undos_key() -> None:
    release_in_the_handler('("release", ad)')

    run_the_guides_test("quick")


def test_key_without_the_stream_keeps_the_second_adverts_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    edit("process.py", '("release", ad)', '"release"')
    guide = import_module("test_adverts")

    def scenario(j: Journal, work: Work) -> None:
        for ad in ["advert-1", "advert-2"]:
            monkeypatch.setattr(guide, "AD", ad)
            fake = guide.FakeApi(j, work, "spam")
            submit(j, ad)
            work(steps_with(j, fake))
            assert "release" in fake.done, f"{ad} has kept its slot"

    with pytest.raises(AssertionError, match="advert-2 has kept its slot"):
        explore(scenario, surprises=1, state=import_module("adverts").state)


def test_step_starts_after_the_advert_was_called_off_without_give_up_if() -> None:
    edit("process.py", "give_up_if=is_called_off,  # asked before each attempt", "")

    report = failure_of_the_guides_test("quick")

    assert "assert not True" in report
    assert "is_called_off" in report


def test_declined_advert_is_stuck_without_permanent() -> None:
    edit("process.py", "permanent=Declined,", "")

    report = failure_of_the_guides_test("quick")

    assert "a consumer is stuck" in report
    assert "is declined" in report


@pytest.mark.parametrize(
    "right, wrong, error",
    [
        ('done["charge"]', 'done["chrage"]', "KeyError: 'chrage'"),
        ('"review", "charge"}', '"review", "chrage"}', "KeyError: 'charge'"),
        ('"translate",\n', '"translat",\n', "LookupError: this release can't undo the steps {'translat'}"),
    ],
    ids=["in the undo", "in STEPS", "in the step"],
)
def test_misspelled_step_stops_the_undo(right: str, wrong: str, error: str) -> None:
    edit("process.py", right, wrong)

    assert f"a consumer is stuck: {error}" in failure_of_the_guides_test("spam")


def test_undo_is_stuck_if_it_wants_the_result_of_a_step_without_a_record() -> None:
    edit("process.py", "if j.get_effect(key):", "if True:")

    assert "a consumer is stuck: EffectUnresolvedError" in failure_of_the_guides_test("quick")


def test_undo_keeps_the_payment_if_it_only_asks_about_it_after_a_translation() -> None:
    edit("process.py", 'done["charge"]', 'done["translate"] and done["charge"]')

    report = failure_of_the_guides_test("quick", surprises=2)

    assert "{'charge'}" in report
    assert "* translate is declined" in report


def test_early_webhook_is_lost_if_the_reducer_waits_for_the_response() -> None:
    edit("adverts.py", "Event = ", "@dataclass\nclass Requested:\n    pass\n\nEvent = Requested | ")
    waiting = """return replace(advert, status="requesting")
        case "requesting", Requested():
            return replace(advert, status="in review")"""
    edit("adverts.py", 'return replace(advert, status="in review")', waiting)
    edit("adverts.py", '"preparing" | ', '"preparing" | "requesting" | ')
    edit("process.py", "    Prepared,\n", "    Prepared,\n    Requested,\n")
    edit("process.py", "        case Approved():", "            yield then(ad, Requested())\n        case Approved():")

    report = failure_of_the_guides_test("quick")

    assert "assert False" in report
    assert "is_called_off" in report


class Advert:
    """An advert whose agency can't be reached, unless the test chooses another `outage`."""

    def __init__(self, j: Journal, clock: ManualClock) -> None:
        self.j = j
        self.fake = import_module("test_adverts").FakeApi(j, SimpleNamespace(clock=clock), "quick")
        self.outage: Literal["unreachable", "times out"] | None = "unreachable"
        submit(j, AD)

    def answer(self, request: httpx.Request) -> Any:
        is_for_agency = request.url.path == "/translate" or request.method == "GET"
        if self.outage is None or not is_for_agency:
            return self.fake(request)
        if self.outage == "unreachable":
            raise journal.NotPerformed("no connection")
        self.fake(request)
        raise httpx.ReadTimeout("no answer")

    def work(self) -> None:
        for _ in range(5):  # Each call may append an event for the next one.
            self.j.recover("steps", intents=steps_with(self.j, self.answer))


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def advert(clock: ManualClock) -> Iterator[Advert]:
    with journal.open(":memory:", state=import_module("adverts").state, clock=clock) as j:
        yield Advert(j, clock)


def test_declined_advert_is_undone_without_waiting_for_its_deadline(advert: Advert) -> None:
    advert.outage = None
    advert.fake.declining.add("review")

    advert.work()

    assert advert.fake.done == ["reserve", "translate", "discard", "release"]
    assert advert.j.load(AD).state.status == "undone"


def test_undo_waits_until_the_parked_steps_are_retried(advert: Advert, clock: ManualClock) -> None:
    advert.work()
    advert.j.admin.park_event("steps", 1, actor="ann", reason="the agency is down")
    clock.advance(timedelta(days=2))
    with pytest.raises(journal.EffectUnresolvedError):
        advert.work()

    advert.j.admin.retry_consumer("steps", position=1, actor="ann", reason="the agency is back")
    advert.work()

    assert advert.fake.done == ["reserve", "release"]
    assert advert.j.load(AD).state.status == "undone"


def test_undo_that_catches_every_error_does_not_wait_for_the_translation(advert: Advert, clock: ManualClock) -> None:
    """`explore` can't find this mistake here, because its operator never parks an event."""
    advert.outage = "times out"
    advert.work()
    advert.j.admin.park_event("steps", 1, force=True, actor="ann", reason="the agency is slow")
    clock.advance(timedelta(days=2))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("process.EffectFailedError", Exception)
        advert.work()

    assert advert.fake.done == ["reserve", "translate", "release"]
    assert advert.j.load(AD).state.status == "undone"


def test_deadline_undoes_an_advert_whose_steps_were_dismissed(advert: Advert, clock: ManualClock) -> None:
    advert.work()
    advert.j.admin.dismiss_event("steps", 1, actor="ann", reason="the agency is down")
    clock.advance(timedelta(days=2))

    advert.work()

    assert advert.fake.done == ["reserve", "release"]
    assert advert.j.load(AD).state.status == "undone"
