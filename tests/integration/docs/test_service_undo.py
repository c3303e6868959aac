"""The undo of the production service assumes that a step without a record never started. Check when that holds."""

import json
from collections.abc import Iterator
from datetime import timedelta
from importlib import import_module, reload
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest

import journal
from journal.errors import EffectPrunedError
from journal.testing import ManualClock
from tests.integration.docs.advert_listings import AD, steps_with, submit
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit
from tests.support import cli

OPERATOR: dict[str, Any] = {"actor": "ann", "reason": "checked"}
TRANSLATION = (AD, "step", "translate")
IN_REVIEW = ["reserve", "translate", "review"]


class Service:
    """The guide's service with one advert, whose review stays pending.

    Attributes:
        unreachable: The paths of the requests that never leave.
        unanswered: The paths of the requests that arrive, but time out. While there are any, lookups time out too.
    """

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.unreachable: set[str] = set()
        self.unanswered: set[str] = set()
        self.location = "original"
        self.j = self._open()
        self.fake = import_module("test_adverts").FakeApi(self.j, SimpleNamespace(clock=self.clock), "slow")
        submit(self.j)

    @property
    def status(self) -> str:
        return str(self.j.load(AD).state.status)

    def work(self) -> None:
        for _ in range(5):  # Each call may append an event for the next one.
            self.j.recover("steps", intents=steps_with(self.j, self._answer))

    def withdraw(self) -> None:
        adverts = import_module("adverts")
        self.j.execute(adverts.record, AD, adverts.CalledOff("withdrawn"), key="withdraw")

    def restore(self) -> None:
        self.j.close()
        self.clock.advance(60)
        Path("service.log").rename("old.log")
        self.location = "restored"
        journal.restore("backup", self.location, clock=self.clock)
        self.j = self.fake.j = self._open()
        self.j.admin.confirm_restored(logs=["old.log"], **OPERATOR)

    def _open(self) -> journal.Journal:
        state, logger = import_module("adverts").state, cli.json_logger(Path("service.log"))
        return journal.open(self.location, create=True, state=state, clock=self.clock, logger=logger, grace=0)

    def _answer(self, request: httpx.Request) -> Any:
        if request.url.path in self.unreachable:
            raise journal.NotPerformed("no connection")
        response = self.fake(request)
        if request.url.path in self.unanswered or (self.unanswered and request.method == "GET"):
            raise httpx.ReadTimeout("no answer")
        return response


@pytest.fixture
def service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Service]:
    monkeypatch.setattr("sys.dont_write_bytecode", True)  # A cached module could hide an edit within the same second.
    with listings("guides/service.md", tmp_path):
        service = Service()
        try:
            yield service
        finally:
            service.j.close()


def deploy(old: str, new: str) -> None:
    edit("process.py", old, new)
    reload(import_module("process"))


def work_without_the_translation(service: Service) -> None:
    """Let a release that has no translations handle the advert, and then deploy the present one."""
    present, absent = "yield step(  # Optional", "step(  # Optional"
    deploy(present, absent)
    service.work()
    deploy(absent, present)


def test_step_that_an_old_release_skipped_does_not_stop_the_undo(service: Service) -> None:
    work_without_the_translation(service)
    service.withdraw()

    service.work()

    assert (service.status, service.fake.done) == ("undone", ["reserve", "review", "release"])


def test_renamed_step_stops_the_undo_until_it_has_its_name_back(service: Service) -> None:
    service.work()
    deploy('"translate"', '"localize"')
    service.withdraw()

    with pytest.raises(LookupError, match=r"can't undo the steps \{'translate'\}"):
        service.work()
    assert (service.status, service.fake.done) == ("undoing", IN_REVIEW)

    deploy('"localize"', '"translate"')
    service.work()
    assert (service.status, service.fake.done) == ("undone", [*IN_REVIEW, "discard", "release"])


@pytest.mark.parametrize("removal", ["prune", "erase"])
def test_step_whose_result_was_removed_stops_the_undo(service: Service, removal: str) -> None:
    service.work()
    service.clock.advance(timedelta(hours=2))
    if removal == "prune":
        service.j.store.prune_effects(older_than=timedelta(hours=1), keep=lambda effect: effect.key != TRANSLATION)
    else:
        service.j.admin.erase_effect(TRANSLATION, **OPERATOR)
    service.withdraw()

    with pytest.raises(EffectPrunedError, match="translate"):
        service.work()

    assert (service.status, service.fake.done) == ("undoing", IN_REVIEW)


@pytest.mark.parametrize("is_dismissed", [False, True])
def test_doubtful_step_stops_the_undo_until_it_is_resolved(service: Service, is_dismissed: bool) -> None:
    service.unanswered.add("/translate")
    service.work()
    service.j.admin.park_event("steps", 1, force=True, **OPERATOR)
    if is_dismissed:
        service.j.admin.dismiss_event("steps", 1, **OPERATOR)
    service.unanswered.clear()
    service.withdraw()

    with pytest.raises(journal.EffectUnresolvedError, match="translate"):
        service.work()
    assert (service.status, service.fake.done) == ("undoing", ["reserve", "translate"])

    service.j.admin.resolve(TRANSLATION, journal.Accepted("translate"), **OPERATOR)
    service.work()
    assert (service.status, service.fake.done) == ("undone", ["reserve", "translate", "discard", "release"])


@pytest.mark.parametrize("is_dismissed", [False, True])
def test_step_that_was_parked_before_it_started_does_not_run_after_the_undo(
    service: Service, is_dismissed: bool
) -> None:
    service.work()
    service.fake.approve()
    *_, approval = service.j.read(AD)
    service.j.admin.park_event("steps", approval.position, force=True, **OPERATOR)
    if is_dismissed:
        service.j.admin.dismiss_event("steps", approval.position, **OPERATOR)
    service.withdraw()
    service.work()
    assert service.status == "undone"

    service.j.admin.retry_consumer("steps", position=approval.position, **OPERATOR)
    service.work()

    charge = service.j.get_effect((AD, "step", "charge"))
    assert charge is not None
    assert charge.gave_up == "Unwanted"
    assert service.fake.done == [*IN_REVIEW, "discard", "release"]


def test_steps_are_undone_after_their_events_were_compacted_and_forgotten(service: Service) -> None:
    service.work()
    *_, last = service.j.read(AD)
    service.j.store.compact(AD, last.position)
    service.clock.advance(timedelta(hours=2))
    assert service.j.store.forget_events("advert-", older_than=timedelta(hours=1)).events
    service.withdraw()

    service.work()

    assert (service.status, service.fake.done) == ("undone", [*IN_REVIEW, "discard", "release"])


def close_and_list_missing_keys(service: Service) -> list[object]:
    service.j.close()
    report = json.loads(cli.run("status", service.location, "--full", "--json").stdout)
    return [json.loads(effect["key"]) for effect in report["not_redone"]]


def test_steps_whose_records_were_lost_in_a_restore_are_undone(service: Service) -> None:
    """The advert is called off before the worker has had a chance to record the steps again."""
    service.j.store.backup("backup")
    service.unanswered.add("/translate")
    service.work()
    service.unanswered.clear()
    service.restore()
    service.j.admin.release(**OPERATOR)
    service.withdraw()
    assert not list(service.j.effects())

    service.work()

    assert (service.status, service.fake.done) == ("undone", ["reserve", "translate", "discard", "release"])


def test_charge_whose_approval_never_comes_back_is_listed_as_missing(service: Service) -> None:
    service.work()
    service.j.store.backup("backup")
    service.fake.approve()
    service.work()
    service.restore()
    service.j.admin.release([AD], **OPERATOR)
    service.withdraw()

    service.work()

    assert service.fake.done == [*IN_REVIEW, "charge", "discard", "release"]
    assert close_and_list_missing_keys(service) == [[AD, "step", "charge"]]


def test_step_after_a_question_that_gives_up_after_a_restore_is_listed_as_missing(service: Service) -> None:
    service.unreachable.add("/screen")
    service.work()
    service.j.store.backup("backup")
    service.unreachable.clear()
    service.work()
    service.restore()
    service.withdraw()

    service.work()

    assert (service.status, service.fake.done) == ("undone", [*IN_REVIEW, "discard", "release"])
    assert close_and_list_missing_keys(service) == [[AD, "step", "review"]]


def ask_for_results_directly() -> None:
    """Use keys such as `("charge", ad)`, and an undo that expects a record of the translation."""
    deploy('(ad, "step", name)', "(name, ad)")
    deploy('(ad, "step", "reserve")', '("reserve", ad)')
    deploy("if j.get_effect(key):", 'if name != "charge":')


def record_as_declined(service: Service, key: tuple[str, str]) -> None:
    """Record a decline for a step that an old release never ran."""
    declined = import_module("providers").Declined

    def decline() -> None:
        raise declined

    with pytest.raises(journal.EffectFailedError):
        service.j.effect(key, decline, permanent=declined)


def test_direct_undo_carries_on_once_a_skipped_step_is_declared(service: Service) -> None:
    ask_for_results_directly()
    work_without_the_translation(service)
    service.withdraw()
    with pytest.raises(journal.EffectUnresolvedError, match=r"it has no record.*an older release"):
        service.work()

    record_as_declined(service, ("translate", AD))
    service.work()

    assert (service.status, service.fake.done) == ("undone", ["reserve", "review", "release"])
    assert not service.j.admin.status().needs_operator


def test_declared_step_does_not_run_later(service: Service) -> None:
    ask_for_results_directly()
    service.j.save_cursor("steps", 0)
    record_as_declined(service, ("translate", AD))

    service.work()

    assert service.fake.done == ["reserve"]
