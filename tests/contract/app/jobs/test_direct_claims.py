"""The relay's commit claims the jobs that it creates, and includes the completions that have waited for it."""

import contextlib
import copy
import threading
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest

import journal
from journal import App, Committed
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import change
from journal._format.job_index import DEATHS_BEFORE_ISOLATION, DEATHS_OF_SUSPECT
from journal._format.records import JobRecord, OperationRecord
from journal._runtime.group_commit import GroupCommit
from journal._store import Pending, Receipt, Write, digest
from journal.app._engine.queue import relay
from journal.app._engine.queue.relay import Relay
from journal.app.worker import dispatcher
from journal.app.worker.dispatcher import Dispatcher
from journal.app.worker.services import RelayDuty
from tests.support.races import Races
from tests.support.service import BY, COMPLETED, Site, add_handler, status
from tests.support.standby import Standby
from tests.support.threads import BlockingStub, wait_for, wait_until

DAY = 86_400
AFTER_READS = (relay, "_plan_write")
"""The point between the relay's reads and its commit."""


@dataclass
class Placed:
    priority: int = 0


class Shop:
    """An app with the reaction `mail`.

    Attributes:
        started: The `op_id` of each event for which the reaction has started.
        gates: By `op_id`, a function that the reaction calls before it returns.
        commits: For each commit that concerns the reaction, entries such as `"created a"` and `"running a"`.
    """

    def __init__(self, site: Site) -> None:
        self.site = site
        self.started: list[str] = []
        self.gates: dict[str, Any] = {}
        self.commits: list[list[str]] = []

    def deploy(self, concurrency: int = 4, periods: Mapping[str, Any] = {}, **options: Any) -> App:
        self.app = self.site.deploy(events=Placed, concurrency=concurrency, **periods)
        if options.get("limit"):
            options["limit"] = self.app.limit("one", concurrency=1)

        def mail(event: Committed[Placed]) -> None:
            self.started.append(event.op_id)
            self.gates.get(event.op_id, lambda: None)()

        self.mail: Any = self.app.reaction(Placed, name="mail", **options)(mail)
        self.ping = self.app.handler(name="ping")(lambda: None)
        self._pings = 0
        return self.app

    @contextlib.contextmanager
    def working(self) -> Iterator[Any]:
        with self.app.worker():
            self.wait_for_round()
            worker: Any = next(iter(self.app._opener.workers))
            yield worker
        assert not self.site.logger.named("worker_failed")  # A worker only logs the error of a race.

    def wait_for_round(self) -> None:
        """Let the worker run another job, which takes a free slot and commits all endings."""
        self._pings += 1
        self.ping.submit(id=str(self._pings)).result()

    def place(self, name: str, priority: int = 0) -> Any:
        return self.app.journal.append("orders", Placed(priority), op_id=name)

    def place_together(self, *names: str) -> None:
        self.app.journal.append_all("orders", [(name, Placed()) for name in names])

    def wait_until_recorded(self, *entries: str) -> None:
        wait_until(lambda: set(entries) <= {entry for commit in self.commits for entry in commit})

    def claimed_directly(self) -> list[str]:
        """Return the jobs that were created and claimed in one commit."""
        return [
            entry.removeprefix("created ")
            for commit in self.commits
            for entry in commit
            if entry.startswith("created ") and entry.replace("created", "running") in commit
        ]

    def write(self, write: Write) -> None:
        """Commit a write of which the worker is not told, as if another process had made it."""
        assert isinstance(self.app.journal._handle.group.commit_one(write), Receipt)

    def create_jobs(self) -> None:
        """Run the relay as if in another process, which claims nothing and does not tell the worker."""
        session = self.app._opener.get()
        app = copy.copy(session.app)
        app.on_submission = lambda _: None
        other = Relay(app, session.handle.hooks.schema, app.handlers.values())
        assert session.run(other.advance())

    def add_deaths(self, event: Committed, deaths: int) -> None:
        """Make a new job look as if its process had died some times."""
        name = reading.JobName("mail", self.mail.job(event).info().id)
        row = reading.find_job(self.app.journal._handle.store, name)
        self.write(change(row, "queue", row.record.at, order=b"", deaths=deaths))

    def note(self, writes: list[Pending]) -> None:
        receipts = [write.result for write in writes if isinstance(write.result, Receipt)]
        entries = [
            f"{getattr(record, 'status', 'created')} {record.op_id.rpartition('/')[2]}"
            for receipt in receipts
            for record in receipt.write.records
            if isinstance(record, OperationRecord | JobRecord) and record.stream == "on/mail"
        ]
        if entries:
            self.commits.append(entries)


@pytest.fixture
def shop(site: Site, monkeypatch: pytest.MonkeyPatch) -> Shop:
    shop, commit = Shop(site), GroupCommit.commit

    def commit_and_note(group: GroupCommit, writes: list[Pending], *arguments: Any, **options: Any) -> None:
        commit(group, writes, *arguments, **options)
        shop.note(writes)

    monkeypatch.setattr(GroupCommit, "commit", commit_and_note)
    return shop


@pytest.fixture
def long_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a completion that may wait for the next claim do so for longer than a test takes."""
    monkeypatch.setattr(dispatcher, "LINGER_SECONDS", 3600)


# The completion's wait


@pytest.mark.usefixtures("long_wait")
def test_one_commit_completes_a_job_and_creates_and_claims_the_next(shop: Shop) -> None:
    shop.deploy(labels=lambda event: {"order": event.op_id})
    with shop.working() as worker:
        first = shop.place("a")
        wait_until(lambda: worker._lingering)
        shop.place("b")
        wait_until(lambda: "b" in shop.started and worker._lingering)

    at_shutdown = ["completed b"]
    assert shop.commits == [["created a", "running a"], ["completed a", "created b", "running b"], at_shutdown]
    assert shop.mail.job(first).info().labels == {"order": "a"}


def test_completion_is_committed_without_a_next_claim_or_a_poll(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Dispatcher, "_seconds_until_due", lambda *_: 3600)
    shop.deploy()
    with shop.working():
        shop.place("a")
        shop.wait_until_recorded("completed a")


@pytest.mark.usefixtures("long_wait")
def test_failure_and_completion_of_another_kind_of_job_do_not_wait(shop: Shop) -> None:
    shop.deploy(permanent=ZeroDivisionError)
    shop.gates["a"] = lambda: 1 / 0
    with shop.working():  # It waits for the result of a submitted job.
        shop.place("a")
        shop.wait_until_recorded("failed a")


@pytest.mark.usefixtures("long_wait")
def test_completion_does_not_wait_in_recover(shop: Shop) -> None:
    shop.deploy()
    shop.place("a")

    assert shop.app.recover().completed == 1
    assert shop.commits[-1] == ["completed a"]


@pytest.mark.usefixtures("long_wait")
def test_completion_of_a_job_whose_process_has_died_does_not_wait(shop: Shop) -> None:
    shop.deploy()
    shop.add_deaths(shop.place("a"), 1)
    with shop.app.worker():
        shop.wait_until_recorded("completed a")


@pytest.mark.usefixtures("long_wait")
def test_completion_does_not_wait_while_a_suspect_runs(shop: Shop) -> None:
    shop.deploy()
    suspect = shop.gates["suspect"] = BlockingStub()
    shop.add_deaths(shop.place("suspect"), DEATHS_OF_SUSPECT)
    with shop.working():
        suspect.wait_until_entered()
        shop.place("a")
        shop.wait_until_recorded("completed a")
        suspect.open()


def test_isolated_job_starts_after_the_endings_of_others_and_runs_alone(shop: Shop, races: Races) -> None:
    shop.deploy()
    other, isolated = shop.gates["other"], shop.gates["isolated"] = BlockingStub(), BlockingStub()
    shop.place("other")
    shop.add_deaths(shop.place("isolated"), DEATHS_BEFORE_ISOLATION)
    is_started_early = []

    with shop.app.worker():
        shop.wait_until_recorded("running other", "running isolated")
        worker: Any = next(iter(shop.app._opener.workers))

        def end_other_before_a_round_of_the_relay() -> None:
            other.open()
            wait_until(lambda: worker._slots._ended)
            worker._services.relay.request()
            races.after(
                RelayDuty, "_start_claimed_jobs", lambda: is_started_early.append(worker._slots.tasks[0].started_at)
            )

        races.before(Dispatcher, "_current_services", end_other_before_a_round_of_the_relay)
        isolated.wait_until_entered()
        shop.place("late")
        shop.wait_until_recorded("created late")
        isolated.open()
        shop.wait_until_recorded("completed late")

    assert not any(is_started_early)
    assert shop.claimed_directly() == []


# The jobs that take the ordinary path


@pytest.mark.parametrize("options", [{"concurrency": 1}, {"limit": True}, {"ordered_by": lambda event: event.stream}])
@pytest.mark.parametrize("is_same_page", [False, True])
def test_job_waits_for_a_slot_a_limit_or_its_group(shop: Shop, options: dict[str, Any], is_same_page: bool) -> None:
    shop.deploy(**options)
    first = shop.gates["a"] = BlockingStub()
    with shop.working():
        if is_same_page:
            shop.place_together("a", "b")
        else:
            shop.place("a")
            first.wait_until_entered()
            shop.place("b")
        shop.wait_until_recorded("created b")
        first.open()
        shop.wait_until_recorded("completed a", "completed b")

    assert "b" not in shop.claimed_directly()
    assert shop.started == ["a", "b"]


def test_job_of_a_free_group_is_claimed_directly(shop: Shop) -> None:
    shop.deploy(ordered_by=lambda event: event.stream)
    with shop.working():
        for name in "ab":
            shop.place(name)
            shop.wait_until_recorded(f"completed {name}")

    assert shop.claimed_directly() == ["a", "b"]


def test_debounced_job_waits(shop: Shop) -> None:
    shop.deploy(ordered_by=lambda event: event.stream, debounce=60)
    with shop.working():
        shop.place("a")
        shop.wait_until_recorded("waiting a")

    assert shop.started == []


@pytest.mark.parametrize("option", ["labels", "ordered_by", "priority"])
def test_job_is_parked_if_a_function_of_its_handler_fails(shop: Shop, option: str) -> None:
    options: dict[str, Any] = {option: lambda _: 1 / 0}
    shop.deploy(**options)
    with shop.working():
        event = shop.place("a")
        shop.wait_until_recorded("parked a")

    assert status(shop.mail.job(event)) == ("parked", "invalid-operation")
    assert shop.started == []


def test_new_job_with_a_higher_priority_gets_the_slot_that_became_free_in_the_same_round(
    shop: Shop, races: Races
) -> None:
    shop.deploy(concurrency=1, priority=lambda event: event.data.priority)
    first = shop.gates["first"] = BlockingStub()
    with shop.working() as worker:
        shop.place("first")
        first.wait_until_entered()
        shop.place("low")
        shop.wait_until_recorded("pending low")

        races.before(*AFTER_READS, lambda: (first.open(), wait_until(lambda: worker._slots._ended)))
        shop.place("high", priority=1)
        shop.wait_until_recorded("completed low", "completed high")

    assert shop.started == ["first", "high", "low"]


def test_worker_that_has_just_started_claims_older_jobs_first(shop: Shop) -> None:
    shop.deploy(concurrency=1)
    shop.ping.submit(id="older")
    shop.place("a")
    with shop.app.worker():
        shop.wait_until_recorded("completed a")

    assert shop.claimed_directly() == []


@pytest.mark.parametrize("step", ["survey", "intake", "timer", "sleeper"])
def test_job_is_not_claimed_before_a_step_that_may_find_a_more_urgent_one(shop: Shop, races: Races, step: str) -> None:
    app = shop.deploy(priority=lambda event: event.data.priority)
    urgent = add_handler(app, "urgent", lambda _: None, priority=lambda _: 1)
    sleepy = app.handler(name="sleepy")(lambda: app.sleep("nap", 30))
    with shop.working() as worker:
        job = sleepy.submit(id="later", delay=30 if step == "timer" else None)
        wait_until(lambda: job.info().position and job.info().status == "waiting")
        queue = worker._services.queue
        wait_until(lambda: not queue.is_stale and queue.head == app.journal.head())
        actions = {"survey": queue.invalidate, "intake": lambda: urgent.submit(Placed(), id="now")}
        races.before(*AFTER_READS, actions.get(step, lambda: shop.site.clock.advance(30)))
        shop.place("a")
        shop.wait_until_recorded("completed a")

    assert shop.claimed_directly() == []


@pytest.mark.usefixtures("long_wait")
def test_job_is_claimed_directly_although_the_previous_one_came_from_the_backlog(shop: Shop) -> None:
    shop.deploy()
    shop.place("a")
    with shop.app.worker():
        worker: Any = next(iter(shop.app._opener.workers))
        wait_until(lambda: worker._lingering)
        shop.place("b")
        shop.wait_until_recorded("running b")

    assert shop.claimed_directly() == ["b"]


@pytest.mark.lmdb
def test_job_that_may_predate_a_restore_is_claimed_with_its_root(shop: Shop, tmp_path: Path) -> None:
    shop.deploy().recover()
    shop.app.journal.backup(tmp_path / "backup")
    shop.site.location = tmp_path / "restored"
    journal.restore(tmp_path / "backup", shop.site.location, clock=shop.site.clock)
    shop.deploy()
    with shop.working():
        event = shop.place("a")
        shop.wait_until_recorded("running a")

    job = reading.find_job(shop.app.journal._handle.store, reading.JobName("mail", "orders/1/a"))
    assert job.record.root == event.position


def test_several_jobs_are_claimed_directly_only_by_a_lone_worker(shop: Shop) -> None:
    shop.deploy()
    with shop.working() as worker:
        shop.place_together("a", "b")
        shop.wait_until_recorded("completed a", "completed b")
        with shop.app.worker():
            wait_until(lambda: all(len(each._services.queue.lanes.workers) == 2 for each in worker._opener.workers))
            shop.place_together("c", "d")
            shop.wait_until_recorded("completed c", "completed d")

    assert shop.claimed_directly() == ["a", "b"]


def test_stopping_worker_claims_no_new_job(shop: Shop, races: Races) -> None:
    shop.deploy()
    with shop.working() as worker:
        races.before(*AFTER_READS, lambda: setattr(worker, "_is_stopping", True))
        shop.place("a")
        shop.wait_until_recorded("created a")

    assert shop.commits == [["created a"]]


# Changes between the relay's reads and its commit


def test_job_is_not_claimed_if_its_handler_was_just_paused(shop: Shop, races: Races) -> None:
    shop.deploy()
    with shop.working():
        races.before(*AFTER_READS, lambda: shop.site.admin.pause("handler", "mail", **BY))
        shop.place("a")
        shop.wait_until_recorded("created a")
        shop.wait_for_round()
        assert shop.started == []

        shop.site.admin.resume("handler", "mail", **BY)
        shop.wait_until_recorded("completed a")


@pytest.mark.parametrize("point", [(Relay, "advance"), AFTER_READS], ids=["before", "meanwhile"])
def test_job_that_another_process_has_added_is_not_skipped(shop: Shop, races: Races, point: tuple[Any, str]) -> None:
    shop.deploy()
    with shop.working():
        payload = msgspec.json.encode(msgspec.structs.replace(shop.place("first"), op_id="other"))
        shop.wait_until_recorded("completed first")
        job = OperationRecord("on/mail", 1, "orders/1/other", "", shop.site.clock(), digest(payload), payload)

        races.before(*point, lambda: shop.write(Write(records=[job])))
        shop.place("a")
        shop.wait_until_recorded("completed other", "completed a")


@pytest.mark.parametrize("action", ["run", "cancel", "erase"])
def test_job_is_not_claimed_again_if_another_process_was_first(shop: Shop, races: Races, action: str) -> None:
    shop.deploy()
    is_placed, is_overtaken = threading.Event(), threading.Event()

    def overtake() -> None:
        wait_for(is_placed)
        if action == "cancel":
            shop.mail.job(event).cancel()
        else:
            shop.app.recover()
        if action == "erase":
            shop.site.admin.erase_stream("orders", **BY)
        is_overtaken.set()

    with shop.working():
        races.before(*AFTER_READS, overtake)
        event = shop.place("a")
        is_placed.set()
        wait_for(is_overtaken)
        shop.wait_for_round()

    assert shop.started == ([] if action == "cancel" else ["a"])
    assert sum(commit.count("created a") for commit in shop.commits) == 1


@pytest.mark.lmdb
def test_job_is_not_claimed_again_if_another_process_ran_it_and_it_was_forgotten(shop: Shop, races: Races) -> None:
    shop.deploy(periods={"retention": DAY, "forget_after": 2 * DAY})
    is_forgotten = threading.Event()

    def overtake() -> None:
        shop.app.recover()
        shop.site.recover(after=30 * DAY)  # It expires.
        shop.site.recover(after=30 * DAY)  # It is forgotten.
        is_forgotten.set()

    with shop.working():
        races.before(*AFTER_READS, overtake)
        shop.place("a")
        wait_for(is_forgotten)
        shop.wait_for_round()

    assert shop.site.admin.jobs(handler="mail").jobs == []
    assert shop.started == ["a"]


@pytest.mark.lmdb
def test_job_whose_claim_was_lost_in_a_failover_is_not_skipped(
    shop: Shop, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.site.location = ":memory:"
    shop.deploy().recover()
    j = shop.app.journal
    shop.place("a")
    shop.create_jobs()
    standby = Standby(j, monkeypatch)
    shop.app.recover()
    is_promoted = threading.Event()

    def fail_over() -> None:
        """Lose the run of "a". Then store "b" and its job again, just as the relay is about to."""
        lost_head = j.head()
        standby.promote()
        while j.head() < lost_head - 1:
            j.step(f"filler-{j.head()}", lambda: None)
        assert shop.place("b").position == lost_head
        shop.create_jobs()
        is_promoted.set()

    with shop.working() as worker:
        wait_until(lambda: worker._services.queue.head == j.head())
        races.before(*AFTER_READS, fail_over)
        shop.place("b")
        wait_for(is_promoted)
        wait_until(lambda: len(shop.started) == 3)

    assert sorted(shop.started) == ["a", "a", "b"]


@pytest.mark.lmdb  # Only `cluster` is used.
@pytest.mark.usefixtures("long_wait")
def test_job_is_not_claimed_directly_if_a_crash_has_lost_what_the_worker_read_of_the_backlog(
    shop: Shop, cluster: Site, races: Races
) -> None:
    """The claim would move the handler's cursor past the jobs whose records were lost."""
    shop.site = cluster
    shop.deploy()
    shop.place("a")
    lost_state = (1, bytes(16))
    with shop.app.worker():
        worker: Any = next(iter(shop.app._opener.workers))
        wait_until(lambda: worker._lingering)
        races.before(*AFTER_READS, lambda: worker._services.queue.lanes.backlog("mail").basis.add(lost_state))
        shop.place("b")
        shop.wait_until_recorded("running b")

    assert shop.claimed_directly() == []


def test_job_runs_once_if_another_commit_has_taken_its_expected_position(cluster: Site, races: Races) -> None:
    shop = Shop(cluster)
    shop.deploy()
    other = cluster.start(events=Placed).journal
    with shop.working():
        races.before(*AFTER_READS, lambda: other.append("orders", Placed(), op_id="b"))
        event = shop.place("a")
        wait_until(lambda: len(shop.started) == 2)

    assert sorted(shop.started) == ["a", "b"]
    assert status(shop.mail.job(event)) == COMPLETED


@pytest.mark.parametrize("has_log_grown", [False, True])
def test_relay_notices_a_move_of_its_cursor_that_appends_no_record(
    shop: Shop, races: Races, has_log_grown: bool
) -> None:
    shop.deploy().recover()
    j = shop.app.journal
    first, second = shop.place("a"), shop.place("b")
    j.save_cursor("on/mail", first.position)
    if has_log_grown:
        shop.ping.submit(id="later")

    races.before(Relay, "_commit", lambda: j.save_cursor("on/mail", second.position))
    shop.app.recover()

    assert shop.started == []


def test_job_is_created_in_the_new_epoch_of_a_stream_that_was_just_reset(shop: Shop, races: Races) -> None:
    shop.deploy().recover()
    shop.place("a")

    races.before(Relay, "_commit", lambda: shop.app.journal.reset("on/mail"))
    shop.app.recover()

    assert shop.started == ["a"]
    assert [job.epoch for job in shop.site.admin.jobs(handler="mail").jobs] == [2]


def test_event_that_has_a_job_gets_no_second_one(shop: Shop) -> None:
    shop.deploy()
    shop.place("a")
    shop.app.recover()
    shop.site.deploy(events=Placed)
    shop.site.admin.retire("mail", **BY)
    shop.deploy(start="beginning")
    shop.ping.submit(id="the log grows")

    shop.app.recover()

    assert shop.started == ["a"]
