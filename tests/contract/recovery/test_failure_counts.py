"""The failures of an effect that has finished don't lengthen the backoff of the rest of its event."""

import itertools

import pytest

from journal import Intent, NotPerformed, Retry
from tests.support.async_adapter import blocking
from tests.support.stubs import Boom, RecordingLogger, Stub
from tests.support.threads import wait_until

QUICK = Retry(stuck_after=3, initial=0.001, maximum=0.001)
DOWN = NotPerformed("503")


class Declined(Exception):
    pass


@pytest.fixture
def log():
    return RecordingLogger()


@pytest.fixture
def j(open_journal, log):
    opened = open_journal(logger=log)
    opened.append("order-1", "placed", op_id="1")
    return opened


def failures(log):
    """Return the count of each logged failure, and whether it has raised the alarm."""
    lines = [line for line in log.lines if line.event in ("consumer_failed", "consumer_stuck")]
    return [(line.values["attempt"], line.event == "consumer_stuck") for line in lines]


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("ending", ["reserved", Declined()], ids=["accepted", "handled"])
@pytest.mark.parametrize("culprit", ["effect", "intents"])
def test_count_starts_again_after_an_effect_has_finished(j, log, concurrency, ending, culprit):
    reserve, ship = Stub(DOWN, DOWN, DOWN, ending), Stub(DOWN)

    def rest(*_):
        if culprit == "intents":
            raise Boom
        yield Intent("ship", ship)

    def intents(_):
        yield Intent("reserve", reserve, permanent=Declined, on_permanent_failure=rest)
        yield from rest()

    with j.consumer("orders", intents=intents, start="beginning", concurrency=concurrency, retry=QUICK):
        wait_until(lambda: len(failures(log)) >= 6)

    assert failures(log)[:6] == [(1, False), (2, False), (3, True)] * 2


@pytest.mark.parametrize("concurrency", [1, 4])
def test_key_that_changes_in_every_turn_still_raises_the_alarm(j, log, concurrency):
    numbers = itertools.count()

    def intents(_):
        return [Intent(("ship", next(numbers)), Stub(DOWN))]

    options = {"concurrency": concurrency, "retry": QUICK, "on_orphaned": "ignore"}
    with j.consumer("orders", intents=intents, start="beginning", **options):
        wait_until(lambda: len(failures(log)) >= 3)

    assert failures(log)[:3] == [(1, False), (2, False), (3, True)]


def test_conflict_at_a_finished_effect_still_raises_the_alarm(j, log):
    j.run_effect("ship", Stub("parcel"), request="small")
    intents = [Intent("ship", Stub(), request="large")]

    with j.consumer("orders", intents=lambda _: intents, start="beginning", retry=QUICK):
        wait_until(lambda: len(failures(log)) >= 3)

    assert failures(log)[:3] == [(1, False), (2, False), (3, True)]


def test_uncertain_effect_keeps_its_count_if_intents_fails_in_between(j, log):
    charge = [Intent("charge", Stub(TimeoutError()))]
    intents = Stub(charge, charge, Boom())

    with j.consumer("orders", intents=intents, start="beginning", retry=QUICK):
        wait_until(lambda: len(failures(log)) >= 3)

    assert failures(log)[:3] == [(1, False), (2, False), (3, True)]


@pytest.mark.parametrize("options", [{}, {"keep_going": True, "max_sleep": 0}], ids=["plain", "keep_going"])
def test_named_recover_counts_the_failures_of_each_effect(j, clock, options):
    intents = [Intent("reserve", Stub(DOWN, "reserved")), Intent("ship", Stub(DOWN))]

    for _ in range(2):
        j.recover("orders", intents=lambda _: intents, start="beginning", **options)
        clock.advance(3600 * 10**9)

    (problem,) = blocking(j).admin.status().problems
    assert (problem.key, problem.attempts) == ("ship", 1)
