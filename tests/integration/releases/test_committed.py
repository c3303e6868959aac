"""The keys and hashes that version 0.7 has derived from a `Committed` must stay valid."""

import contextlib
from collections.abc import Callable

import pytest

from journal._runtime.locations import migrate
from tests.support.migration import ROOT, OtherVersion

pytestmark = pytest.mark.needs("git history")

PROGRAM = """
from journal import Committed

calls = []

def keep(events, amount):
    calls.append("reduce")
    return events

app = journal.App(location, state=journal.Reducer(list, keep, list[Committed[int]], snapshot_every=1))

@app.step
def load(stream: str) -> Committed[int]:
    calls.append("load")
    return next(app.journal.read(stream))

@app.effect
def mail(event: Committed[int]) -> None:
    calls.append("mail")

@app.effect(once_per=lambda event: event.op_id)
def charge(event: Committed) -> None:
    calls.append("charge")

@app.handler
def fulfil(submitted: Committed[int]) -> str:
    event = load(submitted.stream)
    mail(event)
    charge(event)
    return app.wait_for("approval")

app.journal.append("orders", 5, op_id="1")
app.journal.load("orders")
(event,) = app.journal.read("orders")
app.journal.run_effect("direct", run=lambda: calls.append("direct"), request=event)
job = fulfil.submit(event, id="1")
app.recover()
"""


def test_program_that_passes_and_returns_events_continues_with_the_same_keys(
    start_release: Callable[[str], OtherVersion], new_journal_location: Callable[[], str]
) -> None:
    location, old = new_journal_location(), start_release("0.7")
    program = f"location = {location!r}\n{PROGRAM}"
    keys = "[effect.key for effect in app.journal.effects()]"
    old.run(program)
    assert set(old.evaluate("calls")) == {"reduce", "direct", "load", "mail", "charge"}
    old_keys = old.evaluate(keys)
    old.run("app.close()")

    migrate(location)

    with contextlib.closing(OtherVersion(ROOT)) as new:
        new.run(program)
        new.run("job.deliver('approval', 'yes'); app.recover(); charge(event)")
        assert new.evaluate("job.result(0), calls") == ["yes", []]
        assert new.evaluate(keys) == old_keys
