"""Rates and `RetryAfter` when a commit is slow or a clock is wrong."""

from typing import Any

import pytest

from journal import App, Retry, RetryAfter
from journal.app._engine.limits.limits import LimitState
from journal.errors import LimitExceededError
from tests.support.apps import DAY
from tests.support.races import Races
from tests.support.service import COMPLETED, Site, add_handler, status
from tests.support.stubs import Stub
from tests.support.threads import wait_until

SECOND = 10**9


def limited_handler(site: Site, kind: str) -> Any:
    """Declare a handler that notes the time in itself, an effect or a step, at most once in ten seconds."""
    app = site.app
    options: Any = {"limit": app.limit("provider", rate=(1, 10)), "retry": Retry(attempts=1)}

    def send(order: int) -> None:
        site.done.append(site.clock() // SECOND)

    if kind == "handler":
        return app.handler(**options)(send)
    call = getattr(app, kind)(**options)(send)
    return add_handler(app, "work", lambda order: call(order))


@pytest.mark.parametrize("kind", ["handler", "effect", "step"])
def test_start_that_a_slow_commit_has_delayed_is_counted_again(site: Site, races: Races, kind: str) -> None:
    limited_handler(site, kind).submit_all([("1", 1), ("2", 2)])
    start = site.clock() // SECOND
    races.after(LimitState, "take", lambda: site.clock.advance(8))
    site.run()
    assert site.done == [start + 8, start + 18]


@pytest.mark.parametrize("kind", ["handler", "effect", "step"])
def test_delayed_start_waits_without_failing_if_the_rate_is_used_up(
    site: Site, races: Races, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    job = limited_handler(site, kind).submit(1, id="1")
    start = site.clock() // SECOND
    races.after(LimitState, "take", lambda: site.clock.advance(8))
    monkeypatch.setattr(LimitState, "forget_start", lambda *_: None)  # As if the start were that of another call.
    site.run()
    assert (site.done, status(job)) == ([start + 10], COMPLETED)


@pytest.mark.parametrize("kind", ["handler", "effect", "step"])
def test_rate_resumes_after_a_wrong_clock_is_corrected(site: Site, kind: str) -> None:
    limited_handler(site, kind).submit_all([("1", 1), ("2", 2)])
    start = site.clock() // SECOND
    site.recover(after=365 * DAY)
    site.clock.advance(-365 * DAY)
    site.run()
    assert site.done == [start + 365 * DAY, start + 10]


def test_running_worker_ends_a_retry_after_when_the_clock_is_corrected(site: Site, app: App) -> None:
    answers = Stub(RetryAfter(30), "sent")
    send = app.effect(name="send")(lambda: answers())
    work = add_handler(app, "work", lambda _: send())
    site.clock.advance(365 * DAY)
    with app.worker():
        job = work.submit(1, id="1")
        wait_until(lambda: status(job) == ("waiting", "limit"))
        site.clock.advance(-365 * DAY)
        wait_until(lambda: site.clock.advance(1) or status(job) == COMPLETED)  # type: ignore[redundant-expr]  # each poll moves the clock


def test_direct_calls_resume_after_a_wrong_clock_is_corrected(site: Site) -> None:
    app = site.deploy(wait_timeout=0)

    @app.effect(once_per=lambda order: order, limit=app.limit("provider", rate=(1, 10)))
    def send(order: int) -> int:
        return order

    site.clock.advance(365 * DAY)
    send(1)
    site.clock.advance(-365 * DAY)
    with pytest.raises(LimitExceededError):
        send(2)
    site.clock.advance(10)
    assert send(2) == 2
