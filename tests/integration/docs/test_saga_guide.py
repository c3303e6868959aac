"""Add the listings of the guide to sagas to the production service, in the way that the guide describes."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import make_dataclass
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest

import journal
from journal import Journal
from journal.testing import ManualClock, Work, explore
from tests.integration.docs.advert_listings import AD, connect, steps_with, submit
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit

PARTNERS = ["east", "west"]


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("guides/sagas.md", tmp_path):
        yield


def record(j: Journal, *events: object) -> None:
    for event in events:
        j.execute(import_module("adverts").record, AD, event, key=type(event).__name__)


def replace_the_refund(before: str) -> None:
    """Yield `refund_or_credit` instead of the undo's refund, just before the given line."""
    edit("process.py", '    if payment := done["charge"]:\n', '    payment = done["charge"]\n    if False:\n')
    edit("process.py", before, f"    if payment:\n        yield refund_or_credit(p, ad, payment)\n{before}")
    edit("process.py", "from providers", "from refunds import refund_or_credit\nfrom providers")


def withdraw_with_a_closed_card(j: Journal, work: Work) -> None:
    guide = import_module("test_adverts")
    guide.BODIES["credit"] = {"id": "charge"}
    guide.HAVE_KEYS.add("credit")
    fake = guide.FakeApi(j, work, "quick")
    fake.declining.add("refund")

    def answer(request: httpx.Request) -> Any:
        if request.url.path == "/charge" and not fake.is_called_off():
            record(j, import_module("adverts").CalledOff("withdrawn"))
        return fake(request)

    submit(j)
    meanwhile = {f"{name} is declined": partial(fake.declining.add, name) for name in [*guide.STEPS, "review"]}
    assert not work(steps_with(j, answer), meanwhile=meanwhile)

    assert j.load(AD).state.status == "undone"
    assert ("credit" in fake.done) == ("charge" in fake.done)
    assert ("release" in fake.done) == ("reserve" in fake.done), "the slot is still reserved"


def test_declined_refund_is_credited() -> None:
    replace_the_refund(before="    yield then(ad, Undone())\n")

    explore(withdraw_with_a_closed_card, surprises=1, state=import_module("adverts").state)


def test_declined_refund_leaves_the_slot_reserved_if_it_comes_first() -> None:
    replace_the_refund(before='    if translation := done["translate"]:\n')

    with pytest.raises(AssertionError, match="the slot is still reserved"):
        explore(withdraw_with_a_closed_card, surprises=1, state=import_module("adverts").state)


class Board:
    """Copies adverts to the partners that don't decline."""

    def __init__(self) -> None:
        self.declining: set[str] = set()
        self.copies: dict[str, str] = {}  # by idempotency key

    def __call__(self, request: httpx.Request) -> httpx.Response:
        if request.method == "GET":
            partner = self.copies.get(request.url.path.removeprefix("/requests/"))
            if partner is None:
                return httpx.Response(404, json={"error": "no_such_request"})
            return httpx.Response(200, json={"id": partner})
        partner = json.loads(request.content)["to"]
        if partner in self.declining:
            return httpx.Response(409, json={"error": "no_free_slot"})
        assert partner not in self.copies.values()
        self.copies[request.headers["Idempotency-Key"]] = partner
        return httpx.Response(200, json={"id": partner})


def accept_copies() -> None:
    edit("adverts.py", "Event = ", "from partners import Copied, CopyDue\n\nEvent = CopyDue | Copied | ")
    case = '        case "undoing", Undone():\n'
    edit("adverts.py", case, f'        case "published", CopyDue() | Copied():\n            return advert\n{case}')


def copy_to_partners(j: Journal, work: Work) -> None:
    adverts, partners = import_module("adverts"), import_module("partners")
    board = Board()
    meanwhile = {f"{partner} declines": partial(board.declining.add, partner) for partner in PARTNERS}
    submit(j)
    record(j, adverts.Prepared(), adverts.Approved(), adverts.Published())
    j.execute(partners.copy_to, AD, PARTNERS, key="copy")

    assert not work(partial(partners.copies, connect(board)), meanwhile=meanwhile)

    dropped = set(PARTNERS) - set(board.copies.values()) - board.declining
    assert not dropped, f"{dropped} was dropped"


def test_each_partner_gets_one_copy_unless_it_declines() -> None:
    accept_copies()

    explore(copy_to_partners, state=import_module("adverts").state)


def test_loop_drops_the_partners_after_one_that_declines() -> None:
    accept_copies()
    edit("partners.py", "event.data, CopyDue):", f"event.data, Copied):\n      for partner in {PARTNERS}:")
    edit("partners.py", "ad, partner = event.stream, event.data.partner", "ad = event.stream")

    with pytest.raises(AssertionError, match=r"(?s)\{'west'\} was dropped.*\* east declines"):
        explore(copy_to_partners, surprises=1, state=import_module("adverts").state)


class PolledAgency:
    """Runs the service with `poll_review`, for an advert that the agency reviews without sending a webhook."""

    def __init__(self, j: Journal, clock: ManualClock) -> None:
        edit("process.py", "from providers", "from polls import poll_review\nfrom providers")
        approved = "        case Approved():\n"
        edit("process.py", approved, f"            yield from poll_review(j, p, ad)\n{approved}")
        self.j, self.clock = j, clock
        self.fake = import_module("test_adverts").FakeApi(j, SimpleNamespace(clock=clock), "slow")
        self.verdict = "pending"
        self.polls = 0
        submit(j)

    def answer(self, request: httpx.Request) -> Any:
        if request.url.path != "/reviews/review":
            return self.fake(request)
        self.polls += 1
        return httpx.Response(200, json={"status": self.verdict})

    def work_after(self, **duration: float) -> str | None:
        """Handle all the events that are ready, and return the reason for stopping."""
        self.clock.advance(timedelta(**duration))
        while True:
            head = self.j.head()
            stop = self.j.recover("steps", intents=steps_with(self.j, self.answer)).stopped
            if stop or self.j.head() == head:
                return stop.reason if stop else None


@contextmanager
def polled_agency() -> Iterator[PolledAgency]:
    clock = ManualClock()
    with journal.open(":memory:", state=import_module("adverts").state, clock=clock) as j:
        yield PolledAgency(j, clock)


@pytest.mark.parametrize("verdict, ending", [("approved", "charge"), ("rejected", "discard release")])
def test_poll_stores_only_the_final_verdict(verdict: str, ending: str) -> None:
    with polled_agency() as agency:
        assert agency.work_after(seconds=0) == "waiting"
        head, polls = agency.j.head(), agency.polls
        assert agency.work_after(seconds=60) == "waiting"
        assert (agency.j.head(), agency.polls) == (head, polls + 1)

        agency.verdict = verdict

        assert agency.work_after(seconds=60) is None
        assert agency.fake.done == f"reserve translate review {ending}".split()


def test_deadline_ends_the_polls_and_undoes_the_advert() -> None:
    with polled_agency() as agency:
        assert agency.work_after(seconds=0) == "waiting"

        assert agency.work_after(days=2) is None
        assert agency.fake.done == ["reserve", "translate", "review", "discard", "release"]


def test_undo_waits_behind_a_poll_that_does_not_check_the_deadline() -> None:
    edit("polls.py", 'j.load(ad).state.status != "in review"', "False")
    with polled_agency() as agency:
        assert agency.work_after(seconds=0) == "waiting"

        assert agency.work_after(days=2) == "waiting"
        assert agency.j.load(AD).state.status == "undoing"
        assert "release" not in agency.fake.done


def test_unknown_verdict_is_a_failure_rather_than_a_wait() -> None:
    with polled_agency() as agency:
        agency.verdict = "lost"

        with pytest.raises(ValueError, match="unknown status 'lost'"):
            agency.work_after(seconds=0)


def test_old_worker_skips_a_step_that_depends_on_a_field_but_its_undo_does_not_hang() -> None:
    adverts, clock = import_module("adverts"), ManualClock()
    with_field = make_dataclass("Submitted", [("text", str), ("cents", int), ("is_featured", bool, False)])
    with journal.open("adverts.journal", create=True, events=with_field | adverts.Undone, clock=clock) as j:
        j.append(AD, with_field("Piano", 900, is_featured=True), op_id="submit")

    with journal.open("adverts.journal", state=adverts.state, clock=clock) as j:
        fake = import_module("test_adverts").FakeApi(j, SimpleNamespace(clock=clock), "slow")
        j.recover("steps", intents=steps_with(j, fake))
        assert j.load(AD).state.status == "in review"
        assert fake.done[:2] == ["reserve", "translate"]

        record(j, adverts.CalledOff("withdrawn"))
        import_module("process").STEPS.add("feature")  # The new release asks about the skipped step.
        j.recover("steps", intents=steps_with(j, fake))

        assert fake.done[-2:] == ["discard", "release"]
