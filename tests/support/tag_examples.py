"""Competing requests for the examples in docs/examples/tags, and checks of their rules that use no tag.

In a round, all clients compete for the same new seats, name, numbers, product or token.
"""

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

import pytest

from docs.examples.tags import courses, invoices, prices, tokens, usernames
from journal import Journal, Refused, Transaction
from journal._engine.commands.execution import _CommandAttempt

OPTIONS: dict[str, Any] = {
    "events": courses.Event | usernames.Event | invoices.Event | prices.Event | tokens.Event,
    "tags": [*courses.TAGS, *usernames.TAGS, *invoices.TAGS, *prices.TAGS, *tokens.TAGS],
}
SEATS = 2


class Request(NamedTuple):
    """A call of a command. Clients that send equal requests use the same key, so one of them is a retry."""

    command: Callable[..., None]
    arguments: tuple[Any, ...]

    @property
    def key(self) -> str:
        return f"{self.command.__name__}{self.arguments}"

    def send(self, j: Journal) -> list[int]:
        """Return the positions of the command's events, of which a refused one has none."""
        with contextlib.suppress(Refused):
            return [event.position for event in j.execute(self.command, *self.arguments, key=self.key)]
        return []


def request(command: Callable[..., None], *arguments: Any) -> Request:
    return Request(command, arguments)


def course_requests(round_number: int, client: int) -> Iterator[Request]:
    """Compete for the seats of one course, and enroll one student in two more courses for each client."""
    yield request(courses.offer, f"popular-{round_number}", SEATS)
    yield request(courses.enroll, f"popular-{round_number}", f"student-{round_number}-{client}")
    for subject in ("art", "law"):
        course = f"{subject}-{round_number}-{client}"
        yield request(courses.offer, course, SEATS)
        yield request(courses.enroll, course, f"eager-{round_number}")


def check_courses(events: list[Any], rounds: int, clients: int) -> None:
    seats = {}
    by_course: Counter[str] = Counter()
    by_student: Counter[str] = Counter()
    for event in events:
        if isinstance(event, courses.Offered):
            seats[event.course] = event.seats
        elif isinstance(event, courses.Enrolled):
            by_course[event.course] += 1
            by_student[event.student] += 1
            assert by_course[event.course] <= seats[event.course], f"broken rule: no seat for {event}"
            assert by_student[event.student] <= courses.COURSES_PER_STUDENT, f"broken rule: one too many is {event}"
    assert by_course.total() == rounds * (SEATS + courses.COURSES_PER_STUDENT)


def username_requests(round_number: int, client: int) -> Iterator[Request]:
    """Compete for one new name in different cases, and then for another by renaming."""
    user = f"{round_number}-{client}"
    yield request(usernames.register, user, f"{'Ann' if client % 2 else 'ANN'}-{round_number}")
    yield request(usernames.register, f"other-{user}", f"own-{user}")
    yield request(usernames.rename, f"other-{user}", f"own-{user}", f"bob-{round_number}")


def check_usernames(events: list[Any], rounds: int, clients: int) -> None:
    taken = set()
    for event in events:
        if isinstance(event, usernames.Registered):
            assert event.name.lower() not in taken, f"broken rule: a taken name in {event}"
            taken.add(event.name.lower())
        elif isinstance(event, usernames.Released):
            taken.remove(event.name.lower())
    assert Counter(name[:3] for name in taken) == {"ann": rounds, "bob": rounds, "own": rounds * (clients - 1)}


def invoice_requests(round_number: int, client: int) -> Iterator[Request]:
    yield request(invoices.invoice, f"{round_number}-{client}", 2030 + round_number % 2, 100)


def check_invoices(events: list[Any], rounds: int, clients: int) -> None:
    counts: Counter[int] = Counter()
    for event in events:
        if isinstance(event, invoices.Invoiced):
            counts[event.year] += 1
            assert event.number == counts[event.year], f"broken rule: a gap or duplicate at {event}"
    assert counts.total() == rounds * clients


def price_requests(round_number: int, client: int) -> Iterator[Request]:
    """Change a product's price, and order at that price unless another client has changed it again."""
    product = f"tea-{round_number}"
    cents = 100 + client
    yield request(prices.set_price, product, cents)
    yield request(prices.order, f"{round_number}-{client}", {product: cents})


def check_prices(events: list[Any], rounds: int, clients: int) -> None:
    current = {}
    sold = {}
    for event in events:
        if isinstance(event, prices.Priced):
            current[event.product] = event.cents
        elif isinstance(event, prices.Ordered):
            assert event.cart.items() <= current.items(), f"broken rule: an old price in {event}"
            sold.update(event.cart)
    assert len(current) == rounds
    assert sold == current  # The client that has set the last price can always order.


def token_requests(round_number: int, client: int) -> Iterator[Request]:
    yield request(tokens.invite, "red", f"secret-{round_number}")
    yield request(tokens.join, f"{round_number}-{client}", f"secret-{round_number}")
    yield request(tokens.join, f"{round_number}-{client}", "guessed")


def check_tokens(events: list[Any], rounds: int, clients: int) -> None:
    unused = set()
    for event in events:
        if isinstance(event, tokens.Invited):
            unused.add(event.digest)
        elif isinstance(event, tokens.Joined):
            assert event.digest in unused, f"broken rule: an unknown or used token in {event}"
            unused.remove(event.digest)
    assert sum(isinstance(event, tokens.Joined) for event in events) == rounds


class Example(NamedTuple):
    """`check` asserts the rule at each event, and that no request was refused without a reason."""

    requests: Callable[[int, int], Iterable[Request]]
    check: Callable[[list[Any], int, int], None]


EXAMPLES = {
    "courses": Example(course_requests, check_courses),
    "usernames": Example(username_requests, check_usernames),
    "invoices": Example(invoice_requests, check_invoices),
    "prices": Example(price_requests, check_prices),
    "tokens": Example(token_requests, check_tokens),
}


def delay_commits(patch: pytest.MonkeyPatch) -> None:
    """Let other clients run between the reads of a command and its commit."""
    append = Transaction.append

    def append_slowly(tx: Transaction, stream: str, data: Any) -> None:
        time.sleep(0.001)
        append(tx, stream, data)

    patch.setattr(Transaction, "append", append_slowly)


def remove_tag_guards(patch: pytest.MonkeyPatch) -> None:
    """Plant a bug: let a command commit even if a value that it has read has got another event."""
    read = _CommandAttempt.read

    def read_without_guards(attempt: _CommandAttempt, *arguments: Any, **options: Any) -> Any:
        guards = attempt._guards.copy()
        events = read(attempt, *arguments, **options)
        attempt._guards = guards
        return events

    patch.setattr(_CommandAttempt, "read", read_without_guards)
