"""What the customers have asked for. This module uses neither the library nor the service."""

from dataclasses import dataclass

CENTS = {"basic": 900, "pro": 2500}


@dataclass
class Subscription:
    plan: str
    first_day: int
    months_paid: int = 0


class Model:
    """The charges and mails that the providers should have, and the total the service should show for each name."""

    def __init__(self) -> None:
        self.charges: list[tuple[str, int, int]] = []
        self.mails: list[tuple[str, str]] = []
        self.totals: dict[str, int] = {}
        self._active: dict[str, Subscription] = {}

    def subscribe(self, name: str, plan: str, day: int) -> None:
        self._active[name] = Subscription(plan, day)
        self.totals[name] = 0
        self._mail(name, "Welcome")

    def change_plan(self, name: str, plan: str) -> None:
        self._active[name].plan = plan
        self._mail(name, f"Your plan is now {plan}")

    def cancel(self, name: str) -> None:
        del self._active[name]
        self._mail(name, "Goodbye")

    def bill(self, day: int) -> None:
        """Charge the remaining customers for each month of 30 days that has begun."""
        for name, subscription in self._active.items():
            while subscription.first_day + 30 * subscription.months_paid <= day:
                subscription.months_paid += 1
                cents = CENTS[subscription.plan]
                self.charges.append((name, subscription.months_paid, cents))
                self.totals[name] += cents
                self._mail(name, f"Receipt {subscription.months_paid}: {cents} cents")

    def _mail(self, name: str, subject: str) -> None:
        self.mails.append((address_of(name), subject))


def address_of(name: str) -> str:
    return f"{name}@customers.example"
