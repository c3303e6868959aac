"""Runs a history and the operator's checklist, and compares the provider's ledger with what the customer owes."""

import contextlib
import logging
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import NamedTuple

import journal
from journal import App
from journal.admin import Admin
from journal.testing import ManualClock
from journal.values import JobInfo
from tests.faults.restores.subscriptions.customer import Customer, Invoice, Request, Steps, possible_steps
from tests.faults.restores.subscriptions.service import ACCOUNTS, Kind, Service

VIOLATIONS = ("wrong", "lost", "repeated", "misbooked", "early", "late", "stuck")
LIMITS = ("unbooked",)
DECISIONS = ("as-new", "accept-changes")
OUTAGE_DAYS = (0, 2)  # With two days, an overdue renewal leads to another.
DECISIONS_MAX = 10  # More than any history has charges.


class History(NamedTuple):
    """The steps before and after the backup, and the number of midnights in the outage that follows them."""

    saved: Steps
    lost: Steps
    outage_days: int

    def __str__(self) -> str:
        return " ".join((*self.saved, "back-up", *self.lost, f"outage-{self.outage_days}"))


def histories(length: int) -> Iterator[History]:
    for steps in possible_steps(length):
        for point in range(len(steps) + 1):
            for days in OUTAGE_DAYS:
                yield History(steps[:point], steps[point:], days)


def run(
    kind: Kind,
    history: History,
    directory: Path,
    *,
    new_url: Callable[[], str] | None = None,
    confirms_first: bool = False,
) -> Counter[str]:
    """Count a history's `VIOLATIONS`, `LIMITS` and `DECISIONS`. `confirms_first` departs from the checklist."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)))
        rehearsal = Rehearsal(kind, folder, stack, new_url)
        try:
            rehearsal.take(history.saved)
            rehearsal.back_up()
            rehearsal.take(history.lost)
            rehearsal.restore_after(history.outage_days)
            rehearsal.follow_checklist(confirms_first=confirms_first)
            return rehearsal.finish()
        except Exception as error:
            error.add_note(f"in the history {kind}: {history}")
            raise


class Rehearsal:
    """A service with complete logs, its customer and its operator."""

    def __init__(
        self, kind: Kind, folder: Path, stack: contextlib.ExitStack, new_url: Callable[[], str] | None
    ) -> None:
        self._kind = kind
        self._stack = stack
        self._counts: Counter[str] = Counter()
        self._customer = Customer()
        self._clock = ManualClock()
        self._clock.advance(timedelta(hours=12))
        self._backup = folder / "backup"
        self._log = folder / "service.log"
        self._old_log = folder / "old.log"
        logger = logging.Logger("service", logging.INFO)  # noqa: LOG001 - not shared with other histories
        logger.addHandler(stack.enter_context(contextlib.closing(logging.FileHandler(self._log))))
        location = new_url() if new_url else folder / "live"
        self._new_location = new_url() if new_url else folder / "restored"
        self._app = App(location, state=ACCOUNTS, grace=0, concurrency=1, clock=self._clock, logger=logger)
        stack.callback(self._app.close)
        self._service = Service(self._app, kind)
        self._work()

    def take(self, steps: Steps) -> None:
        for step in steps:
            if step == "renew":
                self._begin_day()
            else:
                self._service.receive(self._customer.ask(step))
            self._work()

    def back_up(self) -> None:
        self._app.journal.backup(self._backup)
        self._saved_request_count = len(self._customer.requests)
        self._saved_charge_count = len(self._service.charges)

    def restore_after(self, outage_days: int) -> None:
        assert Counter(self._service.charges) == Counter(self._customer.owed), "wrong even without a restore"
        self._lost_requests = self._customer.requests[self._saved_request_count :]
        self._lost_payments = self._service.charges[self._saved_charge_count :]
        self._old_log.write_bytes(self._log.read_bytes())
        for _ in range(outage_days):
            self._begin_day()
        journal.restore(self._backup, self._new_location, clock=self._clock)
        self._stack.enter_context(self._app.override(self._new_location))

    def follow_checklist(self, *, confirms_first: bool) -> None:
        if confirms_first:
            self._confirm()
            self._start_and_repeat_requests()
        else:
            charge_count = len(self._service.charges)
            self._start_and_repeat_requests()
            self._counts["early"] = len(self._service.charges) - charge_count
            self._confirm()
        self._work()
        self._answer_holds()

    def finish(self) -> Counter[str]:
        """Run for another day, which shows that the renewals go on, and return the counts that are not zero."""
        outstanding = self._customer.owed.difference(self._service.charges)
        self.take(("renew",))
        self._answer_holds()
        self._counts["late"] = len(outstanding.intersection(self._service.charges))
        self._counts["stuck"] = len(list(self._app.jobs(status="parked")))
        self._counts.update(self._judge_invoices())
        return +self._counts

    def _begin_day(self) -> None:
        self._clock.advance(timedelta(days=1))
        self._customer.begin_day()

    def _work(self) -> None:
        self._clock.advance(1)
        self._app.recover()

    def _start_and_repeat_requests(self) -> None:
        """Run the jobs after each request, so that they can see every state that is already out of date."""
        self._work()
        for request in self._lost_requests:
            self._service.receive(request)
            self._work()

    def _confirm(self) -> None:
        self._app.journal.confirm_restored(logs=[self._old_log])

    def _answer_holds(self) -> None:
        for _ in range(DECISIONS_MAX):
            held = [job for job in self._app.jobs(status="parked") if job.is_held]
            if not held:
                return
            self._answer_hold(held[0])
            self._work()

    def _answer_hold(self, job: JobInfo) -> None:
        """Answer from the provider's ledger. The operator does not know what is owed, and so stops no wrong charge."""
        admin = Admin(self._app.journal)
        hold = admin.job(job.handler, job.id).hold
        assert hold is not None
        assert hold.accepting != "resumes", "the hold has ended, but its job is still parked"
        assert hold.call.arguments is not None
        if Invoice(**hold.call.arguments["invoice"]) in self._service.charges:
            self._counts["accept-changes"] += 1
            admin.retry(job.handler, job.id, accept_changes=True, actor="operator", reason="it is the logged call")
        else:
            self._counts["as-new"] += 1
            admin.retry(job.handler, job.id, accept_changes="as-new", actor="operator", reason="not in the ledger")

    def _judge_invoices(self) -> Iterator[str]:
        owed = self._customer.owed
        charged = Counter(self._service.charges)
        booked = Counter(self._service.account().booked)
        for invoice in owed.union(charged, booked):
            if charged[invoice] > 1:
                yield "repeated"
            if invoice in owed and not charged[invoice]:
                yield "lost"
            if invoice not in owed and charged[invoice]:
                yield "wrong"
            if booked[invoice] != charged[invoice]:
                is_excused = not booked[invoice] and self._was_lost_with_cancellation(invoice)
                yield "unbooked" if is_excused else "misbooked"

    def _was_lost_with_cancellation(self, invoice: Invoice) -> bool:
        """Return whether the restore has lost both the payment of this renewal and the end of its contract."""
        is_renewal = Request("subscribe", invoice.contract, invoice.day) not in self._customer.requests
        cancelled = {request.contract for request in self._lost_requests if request.action == "cancel"}
        return is_renewal and invoice in self._lost_payments and invoice.contract in cancelled
