"""Workers in separate processes hand jobs over while version 0.6 uses the same journal."""

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest

import journal
from tests.integration.releases.beside import Version06
from tests.support.migration import ROOT, OtherVersion
from tests.support.threads import TIMEOUT_SECONDS

pytestmark = pytest.mark.needs("git history")

# A worker that knows the coupon and the answer "later". It claims no other job until `resume` is set.
BUSY_WORKER = """
import contextlib, dataclasses, threading
Order = dataclasses.make_dataclass("Order", [("cents", int), ("coupon", int, 0)])
app = journal.App(location, concurrency=1)
started, resume = threading.Event(), threading.Event()

@app.handler
def bill(order: Order | str) -> int:
    return 0 if order == "free" else order.cents - order.coupon

@app.handler
def approve() -> str:
    return app.wait_for("answer", returns=str)

@app.handler
def hold() -> None:
    started.set()
    resume.wait()

hold.submit(id="1")
stack = contextlib.ExitStack()
stack.enter_context(app.worker())
started.wait()
bill.submit(Order(1000, 300), id="coupon")
bill.submit("free", id="free")
approve.submit(id="1").deliver("answer", "later")
j = app.journal
"""


@dataclass
class Order:
    cents: int


@pytest.fixture
def old(release_source: Callable[[str], Path], new_journal_location: Callable[[], str]) -> Iterator[Version06]:
    with closing(Version06(release_source("0.6"), new_journal_location)) as process:
        yield process


def declare_handlers(app: journal.App) -> tuple[journal.Job[int], journal.Job[int], journal.Job[bool | str]]:
    """Declare handlers that cannot read the jobs of `BUSY_WORKER`, and return those jobs."""

    @app.handler
    def bill(order: Order) -> int:
        return order.cents

    @app.handler
    def approve() -> bool | str:
        return bool(app.wait_for("answer", returns=bool))

    return bill.job("coupon"), bill.job("free"), approve.job("1")


def test_0_6_verifies_and_backs_up_jobs_that_are_being_handed_over(old: Version06) -> None:
    with closing(OtherVersion(ROOT)) as new, closing(journal.App(old.location)) as app:
        new.run(f"location = {old.location!r}")
        new.run(BUSY_WORKER)
        jobs = declare_handlers(app)
        app.recover()
        old.check_journal()

        new.run("resume.set()")
        assert [job.result(TIMEOUT_SECONDS) for job in jobs] == [700, 0, "later"]
        new.run("stack.close()")


def test_worker_of_0_6_gets_only_the_job_that_would_be_parked(old: Version06) -> None:
    with closing(journal.App(old.location)) as app:
        assert list(app.jobs()) == []  # This process has to start first.
        old.run("j.close()")
        old.run(BUSY_WORKER)
        with_coupon, free, approval = declare_handlers(app)
        app.recover()
        assert (with_coupon.result(0), approval.info().status) == (1000, "waiting")

        old.run("resume.set()")
        assert free.result(TIMEOUT_SECONDS) == 0
        old.run("stack.close()")
    old.check_journal()


ONBOARDING = """
j.close()
app = journal.App(location)

@app.effect(match=["to"])
def mail(to: str, text: str) -> None: ...

@app.handler
def onboard(change: str) -> None:
    mail("ann", "welcome")
    app.wait_for("confirmed")

jobs = [onboard.submit(change, id=change) for change in ("inserted", "removed", "reworded")]
app.recover()
for job in jobs:
    job.deliver("confirmed", True)
j = app.journal
"""


def test_job_that_0_6_started_is_parked_only_if_a_matched_call_has_moved(old: Version06) -> None:
    old.run(ONBOARDING)
    texts = {"inserted": ["terms", "welcome"], "removed": [], "reworded": ["hello"]}
    sent = []
    with closing(journal.App(old.location)) as app:

        @app.effect(match=["to"])
        def mail(to: str, text: str) -> None:
            sent.append(text)

        @app.handler
        def onboard(change: str) -> None:
            for text in texts[change]:
                mail("ann", text)
            app.wait_for("confirmed")
            mail("ann", f"bye, {change}")

        app.recover()
        assert [onboard.job(change).info().reason for change in texts] == ["diverged", "diverged", None]
    assert sent == ["bye, reworded"]
    old.check_journal()
