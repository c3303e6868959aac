"""A restored journal with three held jobs, each of which needs another answer."""

import contextlib
import uuid
from pathlib import Path

from journal import EffectUncertainError, EffectUnresolvedError, NotPerformed, current_attempt
from tests.support.restores import Shop


class HeldJobs:
    """Loses three pieces of work in a restore, and lets their jobs run again.

    - `fulfil` had shipped, and now wants to refund. The call has to be declined.
    - `checkout` had charged, and now does so with another reference. The call has to be accepted.
    - `notify` is a new child of a batch whose other children had sent their mails. The call has to run.

    Attributes:
        location: The restored journal.
        sent: What the providers have got since the restore.
        charges: The idempotency keys of all charges.
    """

    def __init__(
        self, folder: Path, stack: contextlib.ExitStack, location: Path | str, *, order: str = "7", lost_mails: int = 2
    ) -> None:
        shop = Shop(folder, stack, [location])
        self.app = app = shop.app
        self.location = location
        self.sent = shop.sent
        self._is_bank_down = False
        parcels: list[str] = []
        self.charges: set[str] = set()
        customers = [f"customer-{number}" for number in range(lost_mails)]

        @app.step
        def is_in_stock() -> bool:
            return not parcels

        @app.step
        def new_reference() -> str:
            return uuid.uuid4().hex

        @app.step
        def list_customers() -> list[str]:
            return customers

        @app.effect
        def ship(order: str) -> None:
            parcels.append(order)

        @app.effect(once_per=lambda order: order)
        def refund(order: str) -> None:
            if self._is_bank_down:
                raise TimeoutError
            shop.send("refund")

        @app.effect
        def charge(reference: str) -> str:
            self.charges.add(current_attempt().idempotency_key)
            return shop.send("charge")

        @charge.reconcile
        def find_charge() -> str:
            if current_attempt().idempotency_key not in self.charges:
                raise NotPerformed("unknown key")
            return "charge"

        @app.effect
        def mail(customer: str) -> None:
            shop.send(f"mail to {customer}")

        @app.handler(cleanup=[refund])
        def fulfil(order: str) -> None:
            if is_in_stock():
                ship(order)
            else:
                refund(order)

        @app.handler
        def checkout(_order: str) -> str:
            return charge(new_reference())

        @app.handler
        def notify(customer: str) -> None:
            mail(customer)

        @app.handler
        def newsletter(_issue: str) -> None:
            for customer in list_customers():
                notify.submit(customer, id=customer)

        def request() -> None:
            fulfil.submit(order, id=order)
            checkout.submit(order, id=order)
            newsletter.submit("may", id="may")
            app.recover()

        self._notify = notify
        self._refund = refund
        shop.lose(request)
        shop.sent.clear()
        customers[:] = ["zoe"]
        shop.j.confirm_restored(logs=shop.logs)
        request()

    def statuses(self) -> dict[str, str]:
        """Run the jobs that are ready, and return the status of each of the three."""
        self.app.recover()
        return {job.handler: job.status for job in self.app.jobs() if job.handler != "newsletter"}

    def submit_mail(self, customer: str) -> None:
        """Run a job of `notify` outside the batch."""
        self._notify.submit(customer, id=customer)
        self.app.recover()

    def refund_directly(self, order: str) -> None:
        """Call `refund` outside a job."""
        self._refund(order)

    def time_out_refund(self, order: str) -> None:
        """Call `refund` outside a job, and get no answer, so that the effect becomes uncertain."""
        self._is_bank_down = True
        with contextlib.suppress(EffectUnresolvedError):
            self._refund(order)
        with contextlib.suppress(EffectUncertainError):
            self._refund(order)
