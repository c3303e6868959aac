"""Add the listings of the guide to sagas to the production service, in the way that the guide describes."""

import json
from collections.abc import Iterator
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
    edit("process.py", "    if payment:\n", "    if False:\n")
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
    replace_the_refund(before="    if translation:\n")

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


@pytest.mark.parametrize(
    "verdict, status", [("approved", "charging"), ("rejected", "undoing"), ("pending", "in review")]
)
def test_poll_stores_only_a_final_verdict(verdict: str, status: str, caplog: pytest.LogCaptureFixture) -> None:
    clock = ManualClock()
    poll = import_module("polls").poll
    with journal.open(":memory:", state=import_module("adverts").state, clock=clock) as j:
        fake = import_module("test_adverts").FakeApi(j, SimpleNamespace(clock=clock), "slow")

        def answer(request: httpx.Request) -> Any:
            if request.url.path == "/reviews/review":
                return httpx.Response(200, json={"status": verdict})
            return fake(request)

        providers = connect(answer)
        submit(j)
        for _ in range(2):  # The first round comes before the review, and the second requests it.
            poll(j, providers)
            j.recover("steps", intents=steps_with(j, answer))

        poll(j, providers)

        assert j.load(AD).state.status == status
    assert "can't poll" not in caplog.text
