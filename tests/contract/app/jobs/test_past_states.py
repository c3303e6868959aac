"""Jobs that load the state at the position of their event."""

import msgspec
import pytest

from journal import App, Committed, Reducer
from tests.support.service import Site, status


class Paid(msgspec.Struct, tag="paid"):
    cents: int


@pytest.fixture
def app(site: Site) -> App:
    return site.deploy(state=Reducer(int, lambda total, paid: total + paid.cents, int, events=Paid))


def test_step_keeps_the_state_before_its_event_after_a_compaction(site: Site, app: App) -> None:
    seen: list[int] = []

    @app.step
    def balance_before(event: Committed[Paid]) -> int:
        balance: int = app.journal.load(event.stream, before=event.position).state
        return balance

    @app.reaction(Paid)
    def notify(event: Committed[Paid]) -> None:
        balance = balance_before(event)
        app.sleep("rest", 60)
        seen.append(balance)

    app.journal.append_all("ann", [("1", Paid(5)), ("2", Paid(7))])
    site.recover()
    app.journal.compact("ann", app.journal.head())
    site.run()

    assert sorted(seen) == [0, 5]


def test_reaction_that_loads_an_earlier_state_outside_a_step_is_parked(site: Site, app: App) -> None:
    @app.reaction(Paid)
    def notify(event: Committed[Paid]) -> None:
        app.journal.load(event.stream, before=event.position)

    paid = app.journal.append("ann", Paid(5), op_id="1")
    site.run()

    assert status(notify.job(paid)) == ("parked", "error")
