"""The examples in docs/examples/tags keep their rules while eight threads compete."""

from collections.abc import Iterator
from functools import partial

import pytest

import journal
from docs.examples.tags import courses, prices, usernames
from journal import Journal, Refused
from tests.support.tag_examples import EXAMPLES, OPTIONS, Example, delay_commits, remove_tag_guards
from tests.support.threads import start_together

THREADS = 8
ROUNDS = 3
ROUNDS_MAX = 100  # The planted bug usually shows in the first round.

POSTGRES = pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])
on_each_store = pytest.mark.parametrize(
    "j", ["memory", pytest.param("lmdb", marks=pytest.mark.slow), POSTGRES], indirect=True
)
for_each_example = pytest.mark.parametrize("example", EXAMPLES.values(), ids=list(EXAMPLES))


@pytest.fixture
def j(request: pytest.FixtureRequest) -> Iterator[Journal]:
    match getattr(request, "param", "memory"):
        case "lmdb":
            location = request.getfixturevalue("tmp_path") / "journal"
        case "postgres":
            location = request.getfixturevalue("empty_postgres_journal")
        case _:
            location = ":memory:"
    with journal.open(location, create=True, **OPTIONS) as opened:
        yield opened


def compete(j: Journal, example: Example, rounds: int) -> None:
    """Send each round's requests from all threads at once, and check the events after each round."""

    def send_requests(round_number: int, clients: list[int]) -> None:
        for request in example.requests(round_number, clients.pop()):
            request.send(j)

    for round_number in range(rounds):
        calls = start_together(THREADS, partial(send_requests, round_number, list(range(THREADS))))
        for call in calls:
            call.result()
        example.check([event.data for event in j.read()], round_number + 1, THREADS)


@pytest.mark.slow
@on_each_store
@for_each_example
def test_rule_holds_with_eight_threads(j: Journal, example: Example, monkeypatch: pytest.MonkeyPatch) -> None:
    delay_commits(monkeypatch)

    compete(j, example, ROUNDS)

    assert list(j.store.verify(deep=True)) == []


@pytest.mark.slow(nightly=True)
@on_each_store
@for_each_example
def test_rule_is_broken_without_the_guard_of_the_tag(
    j: Journal, example: Example, monkeypatch: pytest.MonkeyPatch
) -> None:
    delay_commits(monkeypatch)
    remove_tag_guards(monkeypatch)

    with pytest.raises(AssertionError, match=r"^broken rule"):
        compete(j, example, ROUNDS_MAX)


def test_course_takes_each_student_once_and_keeps_their_seats(j: Journal) -> None:
    with pytest.raises(Refused, match="no such course"):
        j.execute(courses.enroll, "art", "ann", key="too early")
    j.execute(courses.offer, "art", 1, key="open")
    j.execute(courses.enroll, "art", "ann", key="ann")
    j.execute(courses.offer, "art", 2, key="enlarge")
    with pytest.raises(Refused, match="student has already enrolled"):
        j.execute(courses.enroll, "art", "ann", key="ann again")
    j.execute(courses.enroll, "art", "bob", key="bob")
    with pytest.raises(Refused, match="more students"):
        j.execute(courses.offer, "art", 1, key="shrink")


def test_only_its_owner_can_free_a_name_or_change_its_case(j: Journal) -> None:
    j.execute(usernames.register, "1", "ann", key="register")
    with pytest.raises(Refused, match="does not have that name"):
        j.execute(usernames.rename, "2", "ann", "bob", key="steal")
    j.execute(usernames.rename, "1", "ann", "Ann", key="capitalize")
    j.execute(usernames.rename, "1", "Ann", "Anna", key="rename")
    j.execute(usernames.register, "2", "ann", key="reuse")


def test_order_is_refused_if_any_of_its_products_has_no_price(j: Journal) -> None:
    j.execute(prices.set_price, "tea", 300, key="price")
    with pytest.raises(Refused, match="cake is not for sale"):
        j.execute(prices.order, "ann", {"tea": 300, "cake": 0}, key="order")
