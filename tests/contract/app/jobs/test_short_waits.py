"""Effects that wait in their worker for a full limit, without suspending their jobs."""

import asyncio
import threading
import time
from collections.abc import Iterator
from typing import Any
from unittest import mock

import pytest

from journal import App
from journal.app._engine.limits.guesses import Guess
from journal.app._engine.limits.permits import Permit
from journal.app._engine.running import short_waits
from tests.support.apps import DAY
from tests.support.service import Site, add_handler, status
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until

LIMITED = ("waiting", "limit")


class Mailer:
    """An app with two slots, and a limit of one call that a direct call holds until `provider` is opened."""

    def __init__(self, site: Site) -> None:
        self.app = app = site.deploy(concurrency=2)
        self.provider = BlockingStub()
        self.limit = app.limit("provider", concurrency=1)

        @app.effect(once_per=lambda name: name, limit=self.limit)
        def send(name: str) -> None:
            if name == "holder":
                self.provider()
            else:
                site.done.append(name)

        self.send = send
        self.mail: Any = add_handler(app, "mail", lambda name: send(name))

    def wait_for_line(self, length: int) -> None:
        """Wait until some calls are waiting in the process, which the journal does not show."""
        wait_until(lambda: len(self.app._opener.get().app.limit_views["provider"].line) == length)


@pytest.fixture
def mailer(site: Site, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mailer]:
    monkeypatch.setattr(short_waits, "WAIT_SECONDS", DAY)
    monkeypatch.setattr(short_waits, "STARVED_SECONDS", DAY)
    mailer = Mailer(site)
    holder = BackgroundCall(lambda: mailer.send("holder"))
    mailer.provider.wait_until_entered()
    yield mailer
    mailer.provider.open()
    holder.result()


def test_waiting_calls_start_in_order_without_a_replay(site: Site, mailer: Mailer) -> None:
    with mailer.app.worker():
        for length, name in enumerate("ab", 1):
            job = mailer.mail.submit(name, id=name)
            mailer.wait_for_line(length)
        mailer.provider.open()
        job.result(TIMEOUT_SECONDS)
    assert (site.done, len(site.logger.named("job_started"))) == (["a", "b"], 2)


def test_waiting_call_does_not_pass_a_higher_priority(site: Site, mailer: Mailer) -> None:
    urgent = add_handler(mailer.app, "urgent", lambda name: mailer.send(name), priority=lambda _: 1)
    with mailer.app.worker():
        first = mailer.mail.submit("plain", id="1")
        mailer.wait_for_line(1)
        second = urgent.submit("urgent", id="2")
        wait_until(lambda: status(second) == LIMITED)
        mailer.provider.open()
        first.result(TIMEOUT_SECONDS)
    assert site.done == ["urgent", "plain"]


def test_waiting_calls_give_way_to_another_handler(site: Site, mailer: Mailer) -> None:
    report = add_handler(mailer.app, "report", lambda name: site.done.append(name))
    jobs = mailer.mail.submit_all((name, name) for name in "abc")
    with mailer.app.worker():
        mailer.wait_for_line(2)
        report.submit("report", id="1").result(TIMEOUT_SECONDS)
        mailer.provider.open()
        for job in jobs:
            job.result(TIMEOUT_SECONDS)
    assert (site.done[0], sorted(site.done[1:])) == ("report", ["a", "b", "c"])


def test_waiting_call_gives_way_although_a_newer_job_has_its_slot(site: Site, mailer: Mailer) -> None:
    app, preparation, transfer = mailer.app, BlockingStub(), BlockingStub()

    @app.effect(limit=mailer.limit)
    def upload() -> None:
        transfer()

    @app.handler
    def older() -> None:
        preparation()
        mailer.send("older")

    @app.handler
    def newer() -> None:
        upload()

    report = add_handler(app, "report", lambda name: site.done.append(name))
    with app.worker():
        job = older.submit(id="1")
        preparation.wait_until_entered()
        newer.submit(id="1")
        mailer.wait_for_line(1)
        mailer.provider.open()
        transfer.wait_until_entered()
        preparation.open()
        mailer.wait_for_line(1)
        report.submit("report", id="1").result(TIMEOUT_SECONDS)
        transfer.open()
        job.result(TIMEOUT_SECONDS)
    assert site.done == ["report", "older"]


def test_job_that_holds_another_limit_is_suspended_at_once(mailer: Mailer) -> None:
    work = add_handler(
        mailer.app, "work", lambda name: mailer.send(name), limit=mailer.app.limit("pool", concurrency=1)
    )
    job = work.submit("a", id="a")
    with mailer.app.worker():
        wait_until(lambda: status(job) == LIMITED)


def test_cancellation_and_shutdown_end_the_wait(site: Site, mailer: Mailer) -> None:
    cancelled, other = mailer.mail.submit_all([("a", "a"), ("b", "b")])
    with mailer.app.worker():
        mailer.wait_for_line(2)
        cancelled.cancel()
        mailer.wait_for_line(1)
    mailer.wait_for_line(0)
    assert (cancelled.info().status, other.info().status, site.done) == ("cancelled", "pending", [])


def test_timeout_in_an_async_handler_ends_the_wait(site: Site, mailer: Mailer) -> None:
    @mailer.app.effect(limit=mailer.limit)
    async def send_async() -> None:
        site.done.append("sent")

    @mailer.app.handler
    async def work(_: int) -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await send_async()

    with mailer.app.worker():
        work.submit(1, id="1").result(TIMEOUT_SECONDS)
    mailer.wait_for_line(0)
    assert site.done == []


def test_processes_take_turns_without_exceeding_the_limit(cluster: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(short_waits, "WAIT_SECONDS", DAY)
    monkeypatch.setattr(short_waits, "STARVED_SECONDS", DAY)
    running: list[str] = []
    served: set[str] = set()

    def submit_campaigns(app: App, name: str) -> Any:
        @app.effect(limit=app.limit("provider", concurrency=1))
        def send() -> bool:
            running.append(name)
            served.add(name)
            time.sleep(0.01)
            cluster.done.append(len(running))
            running.remove(name)
            return len(served) == 2

        @app.handler(name=name)
        def campaign(_: int) -> None:
            while not send():
                pass

        return campaign.submit_all([("1", 1), ("2", 2)])

    first, second = cluster.deploy(concurrency=2), cluster.start(concurrency=2)
    jobs = [*submit_campaigns(first, "first"), *submit_campaigns(second, "second")]
    with first.worker(), second.worker():
        for job in jobs:
            job.result(TIMEOUT_SECONDS)
    assert set(cluster.done) == {1}


def test_call_that_loses_every_slot_needs_no_decision_until_it_starves(
    cluster: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(short_waits, "WAIT_SECONDS", DAY)
    monkeypatch.setattr(short_waits, "STARVED_SECONDS", DAY)
    mailer, other = Mailer(cluster), cluster.start()
    hold = other.effect(name="hold", once_per=lambda: "held", limit=other.limit("provider", concurrency=1))(
        lambda: mailer.provider()
    )
    holder = BackgroundCall(hold)
    mailer.provider.wait_until_entered()
    job = mailer.mail.submit("a", id="a")
    with (
        mock.patch.object(Guess, "_refresh", return_value=()) as reads,  # The slot always seems free.
        mock.patch.object(Permit, "taker", autospec=True, side_effect=Permit.taker) as decisions,
        mailer.app.worker(),
    ):
        wait_until(lambda: reads.call_count > 5)
        early_decisions = decisions.call_count
        monkeypatch.setattr(short_waits, "STARVED_SECONDS", 0)
        wait_until(lambda: status(job) == LIMITED)
        mailer.provider.open()
        job.result(TIMEOUT_SECONDS)
    holder.result()
    assert (early_decisions, cluster.done) == (0, ["a"])


@pytest.mark.parametrize("handler", ["campaign", "report"])
def test_plain_job_starts_before_a_backlog_under_a_full_limit_ends(
    site: Site, monkeypatch: pytest.MonkeyPatch, handler: str
) -> None:
    monkeypatch.setattr(short_waits, "WAIT_SECONDS", 0.2)
    monkeypatch.setattr(short_waits, "STARVED_SECONDS", 0.2)
    app, has_reported = site.deploy(concurrency=3), threading.Event()

    @app.effect(limit=app.limit("provider", concurrency=1))
    def send() -> bool:
        site.done.append("sent")
        return has_reported.wait(0.01)

    def work(is_plain: bool) -> None:
        while not (is_plain or send()):
            pass
        has_reported.set()

    handlers = {name: app.handler(name=name)(work) for name in ("campaign", "report")}
    handlers["campaign"].submit_all((str(number), False) for number in range(5))
    with app.worker():
        wait_until(lambda: bool(site.done))
        handlers[handler].submit(True, id="plain").result(TIMEOUT_SECONDS)
