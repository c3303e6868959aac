"""Someone who has only the pages puts a list and a saga right, and chooses each button by its text."""

from collections import Counter
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial

import pytest
from playwright.sync_api import Page, expect

import journal
from journal import Intent, Journal, NotPerformed
from journal.testing import ManualClock
from tests.integration.situations.lists import Bank
from tests.integration.situations.orders import ORDER, UNDONE, Declined, Provider
from tests.integration.ui.support import mounted

pytestmark = pytest.mark.needs("chromium")

TROUBLES = {
    ("pay", "ann"): "answer lost",
    ("pay", "bob"): "request lost",
    ("mail", "cyd"): "answer lost",
    ("mail", "dan"): "request lost",
    ("pay", "eve"): "declined",
    ("pay", "fay"): "declined",
    ("pay", "gus"): "down",
    ("pay", "hal"): "down",
    ("pay", "ivy"): "down",
    ("mail", "jon"): "down",
    ("pay", "kim"): "down",
}
PARKED = ("gus", "hal", "ivy", "jon")
NAMES = [*(name for _, name in TROUBLES), "lee", "max"]


class Payouts:
    """A script that pays and mails each row. Its provider never deduplicates, so each repeat shows in the `books`."""

    def __init__(self, j: Journal, clock: ManualClock) -> None:
        self.j, self.clock = j, clock
        self.rows = {name: {"cents": 100} for name in NAMES}
        self.troubles = dict(TROUBLES)
        self.books: list[tuple[str, str]] = []

    def run(self) -> journal.RowReport:
        self.clock.advance(timedelta(minutes=1))
        return self.j.run_rows("payouts", self.rows, intents=self.intents, max_sleep=0)

    def intents(self, row: journal.Row) -> list[Intent]:
        keys = [("pay", row.id), ("mail", row.id)]
        return [Intent(key, partial(self.send, key), request=row.data["cents"], permanent=Declined) for key in keys]

    def send(self, key: tuple[str, str]) -> None:
        trouble = self.troubles.get(key)
        if trouble in (None, "answer lost"):
            self.books.append(key)
        if trouble == "declined":
            raise Declined("the account is closed")
        if trouble == "down":
            raise NotPerformed("the bank is down")
        if trouble:
            raise TimeoutError("no answer")

    def leave_twelve(self) -> None:
        for row in self.run().left:
            if row.id in PARKED:
                self.j.admin.park_event("payouts", row.position, actor="ben", reason="asked the bank")
        self.rows["lee"] = {"cents": 200}
        states = Counter(row.state for row in self.run().left)
        assert states == {"uncertain": 4, "rejected": 2, "parked": 4, "waiting": 1, "changed": 1}
        self.troubles.clear()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def open_journal(new_journal_location: Callable[[], str], clock: ManualClock) -> Callable[..., Journal]:
    return partial(journal.open, new_journal_location(), create=True, clock=clock, grace=0)


@pytest.fixture
def payouts(open_journal: Callable[..., Journal], clock: ManualClock) -> Iterator[Payouts]:
    with open_journal() as j:
        script = Payouts(j, clock)
        script.leave_twelve()
        yield script


def choose(page: Page, button: str, *, warning: str = "") -> None:
    """Press the only button with a text, and read the page that it opens."""
    page.get_by_role("button", name=f"{button}…", exact=True).click()
    expect(page.get_by_label("Reason").first).to_be_visible()
    expect(page.get_by_role("main")).to_contain_text(warning)


def confirm(page: Page, button: str) -> None:
    page.get_by_label("Reason").first.fill("checked the books")
    page.get_by_role("button", name=button).click()
    expect(page.get_by_role("status")).to_be_visible()


def record_as_done(page: Page) -> None:
    page.get_by_label("Store it as").select_option(label="None: the function returns nothing")
    confirm(page, "Record outcome")


def test_twelve_leftovers_of_a_list_are_cleared_and_each_row_is_paid_once(page: Page, payouts: Payouts) -> None:
    payouts.books += [("pay", "fay"), ("pay", "gus"), ("mail", "gus"), ("pay", "hal"), ("mail", "hal")]  # By hand.
    with mounted(payouts.j, allow_writes=True) as client:
        page.goto(str(client.base_url))
        buttons = page.get_by_role("main").get_by_role("button").all_inner_texts()
        assert len(set(buttons)) == len(buttons)

        for effect, name in list(TROUBLES)[:4]:
            if (effect, name) in payouts.books:
                choose(page, f"Record as done: {effect} for row '{name}'")
                record_as_done(page)
            else:
                choose(page, f"Record as not done: {effect} for row '{name}'")
                confirm(page, "Record outcome")
        for name in ("gus", "hal"):
            choose(page, f"Dismiss row '{name}'", warning=f"Stopped at effect pay for row '{name}'")
            confirm(page, f"Dismiss row {name}")
        for name, effect in (("ivy", "pay"), ("jon", "mail")):
            choose(page, f"Retry row '{name}'", warning=f"runs its remaining effects, starting with {effect}")
            confirm(page, f"Retry row '{name}'")
        expect(page.get_by_role("heading", level=1)).to_have_text("Overview")

        choose(page, "Show pay for row 'fay'", warning="the account is closed")
        page.get_by_label("It happened").check()
        record_as_done(page)
        expect(page.get_by_role("main")).to_contain_text("Correct the row")
        payouts.rows["eve"] = {"cents": 100, "iban": "corrected"}
        expect(page.get_by_role("main")).to_contain_text("Change the row back")
        payouts.rows["lee"] = {"cents": 100}

        assert payouts.run().left == ()
        page.reload()
        expect(page.get_by_role("main")).to_contain_text("No action required")
    assert Counter(payouts.books) == {(effect, name): 1 for name in NAMES for effect in ("pay", "mail")}


def test_missing_and_rejected_rows_are_cleared_without_being_paid(
    page: Page, open_journal: Callable[..., Journal], clock: ManualClock
) -> None:
    with open_journal() as j, mounted(j, allow_writes=True) as client:
        bank = Bank(j, clock, ["ann", "bob"])
        bank.errors["bob"] = NotPerformed("the bank is down")
        bank.run()
        del bank.rows["bob"]
        assert [(row.id, row.state) for row in bank.run().left] == [("ann", "rejected"), ("bob", "missing")]
        bank.is_empty, bank.errors = False, {}

        page.goto(str(client.base_url))
        for name in ("ann", "bob"):
            choose(page, f"Don't send row '{name}'", warning="even if you correct it")
            confirm(page, f"Dismiss row {name}")

        expect(page.get_by_role("main")).to_contain_text("No action required")
        assert (bank.run().exit_status, bank.paid) == (0, [])


def test_thirty_rejections_are_resent_at_once_after_a_top_up(
    page: Page, open_journal: Callable[..., Journal], clock: ManualClock
) -> None:
    names = [f"payee-{number}" for number in range(30)]
    with open_journal() as j, mounted(j, allow_writes=True) as client:
        bank = Bank(j, clock, names)
        assert len(bank.run().left) == 30
        bank.is_empty = False

        page.goto(str(client.base_url))
        choose(page, "Resend the 30 rejected rows with the error 'DeclinedError: 402 insufficient funds'")
        page.get_by_label("Select all").check()
        confirm(page, "Send selected again")
        expect(page.get_by_role("status")).to_contain_text("Queued 30 effects")

        assert [bank.run().exit_status for _ in range(2)] == [0, 0]
        assert Counter(bank.paid) == {(name, 1): 1 for name in names}
        page.reload()
        expect(page.get_by_role("main")).to_contain_text("No action required")


def test_saga_whose_refund_was_declined_is_undone_once_the_refund_is_made_by_hand(
    page: Page, open_journal: Callable[..., Journal], clock: ManualClock
) -> None:
    provider = Provider(ship="declined", refund="declined")
    saga = provider.saga()
    with open_journal(state=saga.reducer) as j, mounted(j, allow_writes=True) as client:
        saga.start(j, "7", ORDER)
        for _ in range(12):
            clock.advance(timedelta(minutes=5))
            saga.recover(j, max_sleep=0)
        page.goto(str(client.base_url))
        expect(page.get_by_role("main")).to_contain_text("Declined: no refund")

        choose(page, "Record as done: undo of 'charge' in order/7")
        record_as_done(page)
        provider.books.append("refund")
        expect(page.get_by_role("heading", level=1)).to_have_text("Overview")

        clock.advance(timedelta(minutes=5))
        saga.recover(j, max_sleep=0)
        page.reload()
        expect(page.get_by_role("main")).to_contain_text("No action required")
        assert (provider.books, saga.get(j, "7").status) == (UNDONE, "undone")
