"""What is to happen to each order, and the workers' records of their requests."""

import random
from dataclasses import dataclass
from typing import Final, Literal

from tests.faults.chaos.sagas.table import StatusTable
from tests.faults.chaos.site import Site
from tests.support.lines import append_line, read_lines

OLD: Final = 1
NEW: Final = 2
STEPS: Final = {
    OLD: ("redeem", "credit", "charge", "review", "insure", "ship", "invoice"),
    NEW: ("screen", "credit", "charge", "review", "insure", "ship", "invoice"),
}
"""The requests of an order that succeeds, after those for its lines, by the release that has started it."""
SELLERS: Final = ("first seller", "second seller")
CLIENTS: Final = (*SELLERS, "canceller", "approver")
OPERATOR: Final = "operator"
"""The campaign itself, which cancels some orders of the old release once the new one runs everywhere."""
STRAGGLERS: Final = 2
"""How many orders that concerns."""


@dataclass(frozen=True)
class Order:
    """The input of a saga.

    Attributes:
        lines: Each is reserved with a request of its own.
        approval: How it waits after the charge. The approval of a "hasty" order times out at about the time of its
            answer, if it gets one at all. A "paid" or "unpaid" order polls for its payment.
        review: What the condition of the step "review" returns. For "either", it tosses a coin at each call.
    """

    lines: tuple[str, ...]
    approval: Literal["none", "patient", "hasty", "paid", "unpaid"]
    review: Literal["yes", "no", "either"]


@dataclass(frozen=True)
class Script:
    """The fate of one order.

    Attributes:
        clients: The workers that make a request for it. If it has both sellers, they race to start it.
        method: How a seller starts it. On PostgreSQL, "transaction" passes a connection. On LMDB, it means "start".
        declined: The request that the provider declines.
        cancel_after: The customer cancels once the provider has carried out this step.
    """

    id: str
    clients: tuple[str, ...]
    method: Literal["run", "start", "transaction"]
    order: Order
    declined: str | None
    cancel_after: str | None


def write_scripts(count: int, seed: int) -> list[Script]:
    """Return the scripts of a campaign. The cycles have coprime lengths, so that even a few orders meet every fate."""
    rng = random.Random(seed)
    approvals = ("paid", "patient", "none", "hasty", "paid", "unpaid", "patient", "none", "paid")
    declines = (None, "charge", None, "insure", None, "ship", None, "reserve b", None, "charge", None, "ship", None)
    cancellations = (None, "reserve a", None, None, "ship", None, "charge", None, "ship", None, "insure")
    scripts = []
    for number in range(count):
        approval, declined, cancel_after = (each[number % len(each)] for each in (approvals, declines, cancellations))
        clients = rng.sample(SELLERS, rng.choice([1, 1, 2]))
        if 0 < count // 2 - 1 - number <= STRAGGLERS:
            approval, declined, cancel_after = "patient", None, None
            clients.append(OPERATOR)
        elif approval == "patient" or (approval == "hasty" and number % 2 == 1):
            clients.append("approver")
        if cancel_after:
            clients.append("canceller")
        method = rng.choice(["run", "run", "start", "transaction", "transaction"])
        lines = ("a", "b", "c")[: 3 if declined == "reserve b" else rng.choice([0, 1, 2, 2])]
        order = Order(lines, approval, rng.choice(["yes", "no", "either"]))
        scripts.append(Script(f"o{number}", tuple(clients), method, order, declined, cancel_after))
    return scripts


@dataclass(frozen=True)
class SagaSite(Site):
    """The site of a campaign with `size` orders. The counter "orders" says how many of them have arrived."""

    size: int
    seed: int

    @property
    def scripts(self) -> list[Script]:
        return write_scripts(self.size, self.seed)

    @property
    def release(self) -> int:
        """The release that a worker runs if it starts now."""
        return NEW if self.is_announced("release deployed") else OLD

    @property
    def table(self) -> StatusTable:
        return StatusTable(self.directory / "orders.sqlite")

    def note_start(self, order_id: str, release: int) -> None:
        append_line(self.directory / "starts.jsonl", [order_id, release])

    def releases_of(self, order_id: str) -> set[int]:
        """Return the releases that have tried to start an order."""
        return {release for each, release in read_lines(self.directory / "starts.jsonl") if each == order_id}

    def note_reply(self, client: str, order_id: str, reply: str) -> None:
        append_line(self.directory / f"{client}.jsonl", [order_id, reply])

    def replies(self, client: str) -> dict[str, str]:
        """Return "accepted" or "refused" for each order whose request a client has finished."""
        return dict(read_lines(self.directory / f"{client}.jsonl"))

    def unanswered(self, client: str) -> list[Script]:
        """Return the orders for which a client still has to make its request, including any that a kill interrupted."""
        replies = self.replies(client)
        return [script for script in self.scripts if client in script.clients and script.id not in replies]
