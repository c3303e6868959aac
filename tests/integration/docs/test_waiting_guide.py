"""Run the guide to a provider that finishes later against a real HTTP server."""

import contextlib
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest

import journal
from journal.testing import ManualClock, pass_time
from tests.integration.docs.cloud_server import Cloud
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit
from tests.integration.docs.processes import WAIT_SECONDS, python
from tests.support.platforms import needs_signals
from tests.support.threads import BlockingStub, wait_until

NAME = "vm-7"
INTERVAL = timedelta(seconds=15)
DEADLINE = timedelta(minutes=10)
GRACE = timedelta(seconds=61)


class Service(contextlib.ExitStack):
    """The guide's program on a manual clock. It has requested a machine, but hasn't run any effects yet."""

    def __init__(self, location: str) -> None:
        super().__init__()
        self.machines = import_module("machines")
        self.clock = ManualClock()
        self.enter_context(import_module("cloud").client)
        self.j = self.enter_context(journal.open(location, state=self.machines.machines, clock=self.clock))
        self.intents = partial(import_module("worker").intents, self.j)
        self.j.execute(self.machines.request, NAME, key="request")

    @property
    def state(self) -> str:
        return str(self.j.load(NAME).state)

    def work(self) -> journal.Settled:
        return self.j.recover("machines", intents=self.intents)

    def work_for(self, duration: timedelta) -> None:
        pass_time(self.j, self.clock, duration, each=self.work)

    def sleep_for(self, duration: timedelta) -> None:
        """Let the timers fire without running their effects."""
        pass_time(self.j, self.clock, duration)

    def cancel(self) -> None:
        self.j.execute(self.machines.cancel, NAME, key="cancel")

    def receive_webhook(self, event_id: str, status: str = "running") -> None:
        import_module("webhook").receive(self.j, {"event_id": event_id, "name": NAME, "status": status})

    def events(self) -> list[str]:
        return [event.data for event in self.j.read(NAME)]

    def check_finished(self, state: str) -> None:
        assert self.work().stopped is None
        assert self.state == state
        assert self.j.timers() == []
        assert list(self.j.unfinished()) == []
        assert not self.j.admin.status().needs_operator


@pytest.fixture
def unreachable_cloud(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cloud]:
    with Cloud() as server, listings("guides/wait-for-a-provider.md", tmp_path):
        monkeypatch.setenv("CLOUD_URL", server.url)
        # Avoid the machine's proxy and the time that it takes to load certificates, and allow for a busy machine.
        edit("cloud.py", "timeout=10", f"timeout={WAIT_SECONDS}, trust_env=False, verify=False")
        yield server


@pytest.fixture
def cloud(unreachable_cloud: Cloud) -> Cloud:
    return unreachable_cloud.start()


@pytest.fixture
def service(unreachable_cloud: Cloud, new_journal_location: Callable[[], str]) -> Iterator[Service]:
    with Service(new_journal_location()) as service:
        yield service


def test_machine_is_polled_until_it_runs(cloud: Cloud, service: Service) -> None:
    service.work_for(2 * INTERVAL)
    assert service.state == "waiting"

    cloud.finish_booting()
    service.work_for(2 * DEADLINE)

    service.check_finished("ready")
    assert cloud.actions() == ["create", "poll", "poll", "poll"]
    assert list(cloud.machines) == ["i-1"]


def test_machine_that_never_runs_is_deleted_at_the_deadline(cloud: Cloud, service: Service) -> None:
    service.work_for(DEADLINE - timedelta(seconds=1))
    assert list(cloud.machines) == ["i-1"]

    service.work_for(timedelta(seconds=1))

    service.check_finished("timed out")
    assert cloud.actions() == ["create", *["poll"] * 39, "delete"]
    assert cloud.machines == {}


def test_cancelled_machine_is_deleted_although_the_response_is_lost(cloud: Cloud, service: Service) -> None:
    service.work()
    service.receive_webhook("1")
    service.cancel()
    cloud.lost_responses.add("delete")

    assert service.work().stopped

    service.check_finished("cancelled")
    assert cloud.requests == [("create", 202), ("delete", 200), ("delete", 404)]


def test_cancellation_while_the_provider_is_unreachable_creates_nothing(
    unreachable_cloud: Cloud, service: Service
) -> None:
    assert service.work().stopped

    service.cancel()
    cloud = unreachable_cloud.start()

    service.check_finished("cancelled")
    assert cloud.requests == []


def test_cancellation_after_a_server_error_waits_for_the_lookup(cloud: Cloud, service: Service) -> None:
    cloud.failure = HTTPStatus.SERVICE_UNAVAILABLE
    service.work()
    service.cancel()
    service.work_for(GRACE)
    assert service.work().stopped

    cloud.failure = None

    service.check_finished("cancelled")
    assert cloud.created == 0
    assert cloud.requests[-1] == ("find", 200)


def test_cancellation_while_polls_fail_deletes_the_machine_after_the_outage(cloud: Cloud, service: Service) -> None:
    service.work()
    cloud.failure = HTTPStatus.SERVICE_UNAVAILABLE
    service.work_for(INTERVAL)
    service.cancel()
    assert service.work().stopped
    assert cloud.requests[-1] == ("delete", 503)

    cloud.failure = None

    service.check_finished("cancelled")
    assert cloud.machines == {}


def test_rejected_request_times_out_without_a_teardown(cloud: Cloud, service: Service) -> None:
    cloud.failure = HTTPStatus.FORBIDDEN

    service.work_for(DEADLINE)

    assert service.work().stopped is None
    assert service.state == "timed out"
    assert cloud.actions() == ["create"]


def test_machine_is_found_after_a_lost_response(cloud: Cloud, service: Service) -> None:
    cloud.lost_responses.add("create")
    assert service.work().stopped

    cloud.finish_booting()
    service.work_for(INTERVAL)

    service.check_finished("ready")
    assert cloud.actions() == ["create", "find", "poll"]


@pytest.mark.parametrize("ending", ["cancelled", "timed out"])
def test_machine_is_not_leaked_if_the_wait_ends_after_a_lost_response(
    cloud: Cloud, service: Service, ending: str
) -> None:
    cloud.lost_responses.add("create")
    assert service.work().stopped

    if ending == "cancelled":
        service.cancel()
    service.sleep_for(DEADLINE)

    service.check_finished(ending)
    assert cloud.actions() == ["create", "find", "delete"]
    assert cloud.machines == {}


@pytest.mark.parametrize("is_response_lost", [False, True])
def test_webhook_before_the_response_ends_the_wait(cloud: Cloud, service: Service, is_response_lost: bool) -> None:
    cloud.before_response["create"] = partial(service.receive_webhook, "1")
    if is_response_lost:
        cloud.lost_responses.add("create")

    service.work_for(DEADLINE)

    service.check_finished("ready")
    assert service.events() == ["requested", "ready"]
    assert service.j.result(("create", NAME)) == "i-1"
    assert list(cloud.machines) == ["i-1"]


def test_repeated_and_reordered_webhooks_change_nothing(cloud: Cloud, service: Service) -> None:
    service.work()

    service.receive_webhook("2")
    service.receive_webhook("2")
    service.receive_webhook("3")
    service.receive_webhook("1", "booting")

    service.check_finished("ready")
    assert service.events() == ["requested", "ready"]


def test_webhook_after_the_deadline_does_not_save_the_machine(cloud: Cloud, service: Service) -> None:
    service.work()
    service.clock.advance(DEADLINE)  # No process fires the timers in the meantime.

    service.receive_webhook("1")

    service.check_finished("timed out")
    assert cloud.machines == {}


@pytest.mark.parametrize("name", ["vm-8", "database"])
def test_webhook_for_an_unknown_machine_is_ignored(service: Service, name: str) -> None:
    import_module("webhook").receive(service.j, {"event_id": "1", "name": name, "status": "running"})

    assert list(service.j.read(name)) == []


def poll_just_after_the_deadline(service: Service) -> None:
    service.sleep_for(DEADLINE - timedelta(seconds=5))
    service.work_for(INTERVAL)
    assert service.events() == ["requested", "timed out", "poll due"]


def test_poll_just_after_the_deadline_is_not_sent(cloud: Cloud, service: Service) -> None:
    poll_just_after_the_deadline(service)

    service.check_finished("timed out")
    assert cloud.actions() == ["create", "delete"]


def test_without_its_condition_a_poll_after_the_deadline_blocks_the_stream(
    cloud: Cloud, new_journal_location: Callable[[], str]
) -> None:
    edit("worker.py", '"continue",\n                give_up_if=has_stopped_waiting,', '"continue",')
    with Service(new_journal_location()) as service:
        poll_just_after_the_deadline(service)
        service.work_for(timedelta(days=30))

        stopped = service.work().stopped

    assert stopped is not None
    assert "404" in str(stopped)
    assert cloud.requests[-1] == ("poll", 404)


def test_with_a_fixed_key_the_first_answer_is_reused_until_the_deadline(cloud: Cloud) -> None:
    edit("worker.py", 'event.effect_key("poll")', '("poll", name)')
    with Service(":memory:") as service:
        service.work_for(INTERVAL)
        cloud.finish_booting()

        service.work_for(DEADLINE)

        assert service.state == "timed out"
    assert cloud.actions() == ["create", "poll", "delete"]


def test_interrupted_poll_does_not_block_the_teardown(cloud: Cloud, service: Service) -> None:
    service.work()
    service.sleep_for(INTERVAL)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("cloud.read_status", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            service.work()

    service.cancel()
    service.work_for(GRACE)

    assert service.work().stopped is None
    assert [record.gave_up for record in service.j.unfinished()] == ["Unwanted"]
    assert cloud.machines == {}


@needs_signals
def test_worker_that_is_killed_at_each_request_creates_and_deletes_one_machine(
    cloud: Cloud, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    edit("worker.py", '"machines.journal"', repr(location))
    edit("machines.py", "seconds=15", "seconds=0.01")
    machines = import_module("machines")

    def kill_worker_during(action: str) -> None:
        cloud.lost_responses.add(action)
        response = cloud.before_response[action] = BlockingStub()
        with python("worker.py"):  # The end of the block kills it.
            response.wait_until_entered()
        response.open()

    with journal.open(location, state=machines.machines) as j:
        j.execute(machines.request, NAME, key="request")
        kill_worker_during("create")
        cloud.finish_booting()
        kill_worker_during("poll")
        with python("worker.py"):
            wait_until(lambda: j.load(NAME).state == "ready")
        [cancelled] = j.execute(machines.cancel, NAME, key="cancel")
        kill_worker_during("delete")
        with python("worker.py"):
            j.wait_for_cursor("machines", cancelled.position, timeout=WAIT_SECONDS)

    assert cloud.actions() == ["create", "find", "poll", "poll", "delete", "delete"]
    assert cloud.machines == {}
