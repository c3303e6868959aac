"""Run the files of the guide to sagas in a worker process, through kills, lost responses and a lossy restore."""

import contextlib
import importlib
import json
import signal
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Self

import journal
from tests.integration.docs.listings import listings
from tests.integration.docs.saga_providers import PROVIDERS, Plan, Providers
from tests.integration.docs.saga_worker import clock
from tests.integration.docs.ticket_restore import fill_in, has_event, read_checklist_commands
from tests.support import cli
from tests.support.threads import TIMEOUT_SECONDS, wait_until

KILLS = 9
STEPS = "reserve charge book"
ALL_UNDONE = "reserve charge book recall refund release"
PAYMENT_UNDONE = "reserve charge refund release"
HOLD_UNDONE = "reserve release"

ships = partial(Plan, STEPS, "shipped", parcel="shipped")
courier_fails = partial(Plan, f"{STEPS} refund release", "courier failed", parcel="failed")
expires = partial(Plan, ALL_UNDONE, "expired")
card_is_declined = partial(Plan, HOLD_UNDONE, "declined", declines="charge")
cancels_during_charge = partial(Plan, PAYMENT_UNDONE, "cancelled", cancels_during="charge")
cancels_during_booking = partial(Plan, ALL_UNDONE, "cancelled", cancels_during="book")
cancels_too_late = partial(Plan, STEPS, "shipped", cancels_during="book", declines="recall")


class Shop(contextlib.ExitStack):
    """The web server, which is the test's own process, and a worker that is restarted whenever it has been killed.

    Attributes:
        requests: The customers' requests by command key, for resubmitting them.
    """

    j: journal.Journal
    worker: subprocess.Popen[bytes]

    def __init__(self, providers: Providers) -> None:
        super().__init__()
        self.providers = providers
        self.requests: dict[str, Callable[[], object]] = {}
        self._orders = importlib.import_module("orders")
        self.hours_ago = 12
        self.pass_hours(0)
        providers.cancel = self.cancel

    def start(self, location: str) -> Self:
        self.location = location
        logger = cli.json_logger(Path("web.log"))
        self.j = self.enter_context(journal.open(location, state=self._orders.state, clock=clock, logger=logger))
        self._start_worker()
        return self

    def place(self, *plans: Plan) -> list[int]:
        """Place an order for each plan, and return their numbers."""
        numbers = []
        for plan in plans:
            number = len(self.providers.plans) + 1
            self.providers.plans[number] = plan
            self._request(f"place-{number}", self._orders.place, f"order-{number}", f"item-{number}", number)
            numbers.append(number)
        return numbers

    def cancel(self, number: int) -> None:
        self._request(f"cancel-{number}", self._orders.end, f"order-{number}", self._orders.CalledOff("cancelled"))

    def pass_hours(self, hours: int) -> None:
        self.hours_ago -= hours
        draft = Path("hours_ago.new")  # The worker must never read a half-written file.
        draft.write_text(str(self.hours_ago), encoding="utf-8")
        draft.replace("hours_ago")

    def wait_until(self, condition: Callable[[], object]) -> None:
        def restart_and_check() -> object:
            if self.worker.poll() is not None:
                assert self.worker.pid in self.providers.killed, "the worker has ended by itself"
                self._start_worker()
            return condition()

        wait_until(restart_and_check, is_expensive=True)

    def wait_for(self, action: str, numbers: list[int]) -> None:
        """Wait until the journal has the outcome of one action for each of the orders."""
        outcomes = ("accepted", "uncertain")
        self.wait_until(lambda: all(self.phase(action, number) in outcomes for number in numbers))

    def wait_for_consumer(self) -> None:
        self.j.wait_for_cursor("orders", self.j.head(), timeout=TIMEOUT_SECONDS)

    def phase(self, action: str, number: int) -> str | None:
        record = self.j.get_effect((action, f"order-{number}"))
        return None if record is None else record.phase

    def ending(self, number: int) -> str:
        """Return "shipped", the reason why the order was undone, or the state of an order that hasn't ended."""
        state = self.j.load(f"order-{number}").state
        if state != "undone":
            return str(state)
        _placed, called_off, _undone = self.j.read(f"order-{number}")
        return str(called_off.data.reason)

    def _request(self, key: str, command: Callable[..., None], *arguments: object) -> None:
        self.requests[key] = lambda: self.j.execute(command, *arguments, key=key)
        self.requests[key]()

    def _start_worker(self) -> None:
        command = [sys.executable, "-m", "tests.integration.docs.saga_worker", self.location, self.providers.url]
        self.worker = self.enter_context(subprocess.Popen(command))
        self.callback(self.worker.kill)


def test_orders_ship_or_are_undone_once_despite_kills_and_a_restore(
    new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    original, restored = new_journal_location(), new_journal_location()
    with listings("guides/sagas.md", tmp_path), Providers() as providers, providers.running():
        shop = Shop(providers)
        with shop.start(original):
            serve_with_faults(shop)
            waiting = shop.place(Plan(STEPS, "shipped"), Plan(ALL_UNDONE, "cancelled"), expires())
            shop.wait_for("book", waiting)
            run_in_another_process(["store", "backup", original, "backup"])
            serve_until_disaster(shop, *waiting)

        # The operator's commands use the real time. By now, the deadlines in the backup are long overdue.
        shop.pass_hours(shop.hours_ago)
        restore_and_finish(shop, restored)


def restore_and_finish(shop: Shop, location: str) -> None:
    """Follow the checklist, with the commands that it prints."""
    collect_logs()
    commands = [list(fill_in(command, location)) for command in read_checklist_commands()]
    restore, confirm, full_status, release, status, _acknowledge = commands
    run(restore)
    if location.startswith("postgresql:"):
        run(["store", "migrate", location])
    run(confirm)
    (report,) = cli.run_json(*full_status)
    check_losses(report)

    with shop.start(location):
        resubmit(shop, report["lost"])
        run_in_another_process(release)
        shop.place(ships(faults={"book": "kill after"}), cancels_during_charge())
        shop.wait_for("mail", list(shop.providers.plans))
        shop.wait_for_consumer()

        check_unsent_mails_are_uncertain(shop)
        resolve_mails(shop)
        check_orders(shop)
        check_each_order_has_one_mail(shop.providers)
        check_recoveries(shop.providers)
    (report,) = cli.run_json(*full_status)
    assert report["not_redone"] == []
    run(status)


def serve_with_faults(shop: Shop) -> None:
    """Take orders that end in every way, while the worker is killed and the network loses messages."""
    ending_by_themselves = shop.place(
        ships(),
        ships(faults={"reserve": "kill after", "charge": "lose response", "book": "lose request"}),
        ships(faults={"reserve": "lose request", "charge": "kill after", "book": "lose response"}),
        ships(faults={"reserve": "lose response", "charge": "lose request", "book": "kill before"}),
        Plan("", "declined", declines="reserve"),
        Plan("", "declined", declines="reserve", faults={"reserve": "lose response"}),
        card_is_declined(),
        card_is_declined(faults={"charge": "lose response", "release": "lose response"}),
        Plan(PAYMENT_UNDONE, "declined", declines="book", faults={"refund": "kill after"}),
        Plan("", "cancelled", cancels_during="reserve", faults={"reserve": "lose request"}),
        Plan(HOLD_UNDONE, "cancelled", cancels_during="reserve", faults={"reserve": "lose response"}),
        cancels_during_charge(),
        cancels_during_charge(faults={"charge": "kill before"}),  # The repeat charges the card.
        cancels_during_charge(faults={"charge": "lose response", "refund": "lose request"}),
        cancels_during_booking(faults={"book": "lose response", "recall": "kill after"}),
        Plan(PAYMENT_UNDONE, "cancelled", cancels_during="book", faults={"book": "lose request"}),
        cancels_too_late(),
        cancels_too_late(faults={"recall": "lose response"}),
        courier_fails(),
        courier_fails(faults={"refund": "lose response", "release": "lose request"}),
    )
    overdue = shop.place(expires(), expires(faults={"recall": "lose request", "release": "lose response"}))
    shop.wait_for("mail", ending_by_themselves)
    shop.wait_for("book", overdue)
    shop.pass_hours(3)
    shop.wait_for("mail", overdue)

    # A mail is only tried once. Send these last, or another order's kill could come before their own faults.
    shop.wait_for("mail", shop.place(ships(faults={"mail": "lose request"}), ships(faults={"mail": "lose response"})))
    shop.wait_for("mail", shop.place(ships(faults={"mail": "kill before"})))


def serve_until_disaster(shop: Shop, shipping: int, cancelled: int, overdue: int) -> None:
    """End the three orders that are open in the backup, take new ones, and die in the middle of a charge."""
    shop.providers.plans[shipping].parcel = "shipped"
    shop.cancel(cancelled)
    new = shop.place(
        ships(faults={"charge": "lose response"}),
        card_is_declined(),
        cancels_during_charge(faults={"refund": "lose response"}),
        cancels_during_booking(),
        cancels_too_late(),
        courier_fails(),
    )
    shop.wait_for("mail", [shipping, cancelled, *new])
    shop.pass_hours(3)
    shop.wait_for("mail", [overdue])

    # Nothing else is running now. Otherwise, the kill could come between a commit and its line in the log.
    shop.wait_for_consumer()
    shop.place(ships(faults={"charge": "kill after"}))
    assert shop.worker.wait(TIMEOUT_SECONDS) == -signal.SIGKILL


def collect_logs() -> None:
    Path("old").mkdir()
    for log in list(Path().glob("*.log")):
        log.rename("old" / log)


def run(command: list[str]) -> None:
    result = cli.run(*command)
    assert result.exit_code == 0, result.output


def run_in_another_process(command: list[str]) -> None:
    """Run an operator's command while this process has the journal open."""
    subprocess.run([sys.executable, "-m", "journal", *command], check=True)


def resubmit(shop: Shop, losses: list[Any]) -> None:
    """Go through the list of lost requests once, oldest first."""
    for loss in losses:
        order, op_id = loss["name"], loss["op_id"]
        if loss["kind"] == "timer event":
            shop.j.admin.fire_timer(order, op_id, actor="operator", reason="lost in the restore")
        elif op_id in shop.requests:
            shop.requests[op_id]()
        else:  # The consumer or the poll stores this event again.
            shop.wait_until(partial(has_event, shop.j, order, op_id))


def resolve_mails(shop: Shop) -> None:
    """Decide each uncertain mail by the mail server's records, and resend those that it never got."""
    resolve = partial(shop.j.admin.resolve, actor="operator", reason="checked")
    for number, plan in shop.providers.plans.items():
        key = ("mail", f"order-{number}")
        if not plan.mails:
            resolve(key, journal.NotPerformed("not in the records"), resend=True)
        elif shop.phase("mail", number) == "uncertain":
            resolve(key, journal.Accepted(None))
    shop.wait_for("mail", list(shop.providers.plans))
    shop.wait_until(lambda: not any(cursor.parked for cursor in shop.j.admin.consumers()))


def check_losses(report: Any) -> None:
    """Check that the backup lacks each kind of request and effect."""
    op_ids = [loss["op_id"] for loss in report["lost"]]
    for start in ("place-", "cancel-", "shipped-", "failed-", "CalledOff@", "Shipped@", "Undone@"):
        assert any(op_id.startswith(start) for op_id in op_ids), start
    assert any(loss["kind"] == "timer event" for loss in report["lost"])
    assert {json.loads(effect["key"])[0] for effect in report["not_redone"]} == set(PROVIDERS)


def check_orders(shop: Shop) -> None:
    assert shop.providers.mistakes == []
    for number, plan in shop.providers.plans.items():
        assert plan.done == plan.actions.split(), plan
        assert shop.ending(number) == plan.ending, plan
        assert plan.faults == {}, "a planned fault hasn't happened"


def check_unsent_mails_are_uncertain(shop: Shop) -> None:
    unsent = [number for number, plan in shop.providers.plans.items() if not plan.mails]
    assert {shop.phase("mail", number) for number in unsent} == {"uncertain"}


def check_each_order_has_one_mail(providers: Providers) -> None:
    for plan in providers.plans.values():
        text = "Your order has shipped." if plan.ending == "shipped" else "Your order was called off."
        assert plan.mails == [text], plan


def check_recoveries(providers: Providers) -> None:
    assert len(providers.killed) == KILLS
    assert providers.found == {"reserve", "release", "book", "recall"}
    assert providers.repeated == {"charge", "refund"}
