"""Work on many commands or jobs does not take a round trip for each. Pass `-rP` to see the counts."""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from journal import App, Committed, Transaction
from journal._store import PAGE_RECORDS
from journal.admin import Admin
from journal.errors import InvalidCompactionError
from journal.testing import ManualClock

DAY = 86_400


def book(tx: Transaction, seat: int) -> None:
    tx.append(f"seat-{seat}", seat)


class Theatre:
    """Each job books its seats with one command for each, and then sleeps for a day."""

    def __init__(self, location: str | Path) -> None:
        self.clock = ManualClock()
        self.app = app = App(location, events=int, clock=self.clock)

        @app.handler
        def reserve(seats: list[int]) -> list[int]:
            events = [app.journal.execute(book, seat)[0] for seat in seats]
            app.sleep("show", DAY)
            return [event.data for event in events if isinstance(event, Committed)]

        @app.handler
        def clean(row: int) -> None:
            pass

        self.reserve = reserve
        self.clean = clean


@pytest.fixture
def theatre(new_postgres_url: Callable[[], str]) -> Iterator[Theatre]:
    theatre = Theatre(new_postgres_url())
    with contextlib.closing(theatre.app):
        yield theatre


def trips_of(action: Callable[[], object], counts: Counter[str]) -> int:
    counts.clear()
    action()
    print(counts)
    return counts["trips"]


def test_waking_a_job_reads_the_events_of_its_commands_together(theatre: Theatre, counts: Counter[str]) -> None:
    seats = list(range(153))
    job = theatre.reserve.submit(seats, id="school")
    theatre.app.recover()
    theatre.clock.advance(DAY)

    assert trips_of(theatre.app.recover, counts) <= 45
    assert job.info().result == seats


def test_compaction_and_reset_read_the_sleeping_jobs_together(theatre: Theatre, counts: Counter[str]) -> None:
    journal = theatre.app.journal
    event = journal.append("news", 1, op_id="old")
    theatre.clean.submit(1, id="front")
    theatre.reserve.submit_all((str(seat), [seat]) for seat in range(50))
    theatre.app.recover()

    compaction = trips_of(lambda: journal.compact("news", event.position), counts)
    reset = trips_of(lambda: journal.reset("clean"), counts)

    assert max(compaction, reset) <= 45


def test_erasure_reads_the_tables_of_an_event_together(theatre: Theatre, counts: Counter[str]) -> None:
    events = 20
    for number in range(events):
        theatre.app.journal.append("ann", number, op_id=str(number))
    admin = Admin(theatre.app.journal)

    assert trips_of(lambda: admin.erase_stream("ann", actor="bob", reason="her request"), counts) <= 10 * events


def test_compaction_finds_a_command_beyond_the_first_page_of_jobs(tmp_path: Path) -> None:
    theatre = Theatre(tmp_path / "journal")
    with contextlib.closing(theatre.app) as app:
        theatre.reserve.submit_all((str(number), []) for number in range(PAGE_RECORDS))
        theatre.reserve.submit([1], id="last")
        app.recover()
        (event,) = app.journal.read("seat-1")

        with pytest.raises(InvalidCompactionError, match="job 'last'"):
            app.journal.compact("seat-1", event.position)


def test_compaction_finds_each_command_of_a_job_with_over_a_page_of_calls(tmp_path: Path) -> None:
    theatre = Theatre(tmp_path / "journal")
    seats = list(range(PAGE_RECORDS + 2))
    with contextlib.closing(theatre.app) as app:
        theatre.reserve.submit(seats, id="school")
        app.recover()

        for seat in seats:
            (event,) = app.journal.read(f"seat-{seat}")
            with pytest.raises(InvalidCompactionError, match="job 'school'"):
                app.journal.compact(event.stream, event.position)
