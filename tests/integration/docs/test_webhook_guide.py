"""Run the sender of the guide to webhooks as a process, against real HTTP servers."""

import base64
import contextlib
import gzip
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from standardwebhooks import Webhook

import journal
from journal.testing import ManualClock
from tests.integration.docs.pages import ROOT, edit, read_blocks, run_commands, write_files
from tests.integration.docs.processes import WAIT_SECONDS, python
from tests.support import cli
from tests.support.cursors import delete_running_cursor
from tests.support.threads import wait_until

PAGE = ROOT / "docs/integrations/webhooks.md"
JOURNAL = "disk1/hooks.journal"
BOMB_BYTES = 32 * 2**20
(CREATE_AND_PUBLISH,) = [block for block in read_blocks(PAGE) if block.language == "console"]


def secret(tenant: str) -> str:
    return base64.b64encode(f"SECRET of {tenant}".encode().ljust(32)).decode()


def save_endpoint(tenant: str, url: str) -> None:
    Path("tenants", tenant).write_text(f"{url}\n{secret(tenant)}\n", encoding="utf-8")


class Endpoints(ThreadingHTTPServer):
    """Has a path for each tenant, and verifies every signature. Bob's endpoint is unavailable at first."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Receiver)
        self.statuses = {"ann": HTTPStatus.OK, "bob": HTTPStatus.SERVICE_UNAVAILABLE, "cy": HTTPStatus.OK}
        self.keys: dict[str, list[str]] = {tenant: [] for tenant in self.statuses}
        self.accepted: list[tuple[str, str]] = []
        self.answers: dict[str, Callable[[], bytes]] = {}
        """Each function returns the whole response to one order, instead of the tenant's status."""

    def register(self, *tenants: str) -> None:
        Path("tenants").mkdir(exist_ok=True)
        for tenant in tenants:
            save_endpoint(tenant, f"http://127.0.0.1:{self.server_port}/{tenant}/SECRET-PATH?t=SECRET-TOKEN")


class Receiver(BaseHTTPRequestHandler):
    server: Endpoints

    def do_POST(self) -> None:
        tenant = self.path.split("/")[1]
        content = self.rfile.read(int(self.headers["Content-Length"]))
        body = Webhook(secret(tenant)).verify(content, dict(self.headers))
        status = self.server.statuses[tenant]
        self.server.keys[tenant].append(self.headers["webhook-id"])
        if answer := self.server.answers.get(body["shipped"]):
            self.wfile.write(answer())
            return
        if status == HTTPStatus.OK:
            self.server.accepted.append((tenant, body["shipped"]))
        if status == HTTPStatus.PROCESSING:  # The answer never ends, but no read of it times out.
            with contextlib.suppress(ConnectionError):
                while self.wfile.write(b"H"):
                    time.sleep(0.02)
            return
        self.send_response(status)
        self.end_headers()


def response(status: int, header: str = "Server: test", body: bytes = b"") -> bytes:
    return f"HTTP/1.1 {status} Status\r\n{header}\r\n\r\n".encode() + body


def append(j: journal.Journal, tenant: str, order: str) -> journal.Committed:
    event = j.append(f"hooks/{tenant}", {"shipped": order}, op_id=order)
    assert isinstance(event, journal.Committed)
    return event


def wait_for_delivery(j: journal.Journal, event: journal.Committed) -> None:
    j.wait_for_cursor("deliver", event.position, timeout=WAIT_SECONDS, only=True)


def outcome(j: journal.Journal, event: journal.Committed) -> tuple[str, int]:
    record = j.get_effect(event.effect_key("post"))
    assert record is not None
    return record.phase, record.attempts


def read_status() -> str:
    """Return the output of `journal status`, and check that no operator is needed."""
    result = cli.run("status", JOURNAL)
    assert result.exit_code == 0, result.output
    return result.stdout


def read_log() -> str:
    return Path("sender.log").read_text(encoding="utf-8")


def publish(tenant: str, order: str) -> None:
    subprocess.run([sys.executable, "publish.py", tenant, order], check=True)


def stop(sender: subprocess.Popen[str]) -> None:
    sender.terminate()
    assert sender.wait(WAIT_SECONDS) == 0


def give_up_quickly() -> None:
    """Let a webhook give up after its second failure, without waiting for the grace period."""
    edit("deliveries.py", "timedelta(days=3),", "timedelta(microseconds=1), grace=0,")


@pytest.fixture
def endpoints(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Endpoints]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    write_files(PAGE)
    edit("sender.py", "maximum=900", "initial=0.02, maximum=0.02")
    # This has the same result as CREATE_AND_PUBLISH, without its three processes.
    Path("disk1").mkdir()
    Path("gone").mkdir()
    Path("disk2/mirror").mkdir(parents=True)
    with journal.open(JOURNAL, create=True, mirror="disk2/mirror") as j:
        append(j, "bob", "order-1")
        append(j, "ann", "order-2")
    with Endpoints() as server:
        server.register("ann", "bob")
        thread = threading.Thread(target=server.serve_forever, args=[0.01])
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def test_dead_endpoint_stops_no_other_and_its_webhooks_survive_a_deleted_journal(endpoints: Endpoints) -> None:
    shutil.rmtree("disk1")
    shutil.rmtree("disk2")
    run_commands(CREATE_AND_PUBLISH)

    with python("sender.py") as sender:
        wait_until(lambda: endpoints.accepted)
        wait_until(lambda: len(endpoints.keys["bob"]) > journal.Retry().stuck_after)
        publish("bob", "order-3")
        wait_until(lambda: "503 Service" in read_status(), is_expensive=True)
        stop(sender)
    assert endpoints.accepted == [("ann", "order-2")]

    shutil.rmtree(JOURNAL)
    assert cli.run("store", "restore", "disk2/mirror", JOURNAL, "--lossless").exit_code == 0
    endpoints.statuses["bob"] = HTTPStatus.OK
    with python("sender.py") as sender:
        wait_until(lambda: ("bob", "order-3") in endpoints.accepted)
        stop(sender)

    assert endpoints.accepted == [("ann", "order-2"), ("bob", "order-1"), ("bob", "order-3")]
    assert len(set(endpoints.keys["bob"])) == 2


def test_endless_answer_is_retried_and_does_not_hold_up_the_shutdown(endpoints: Endpoints) -> None:
    endpoints.statuses["bob"] = HTTPStatus.PROCESSING
    edit("deliveries.py", "timeout(30)", "timeout(0.5)")

    with python("sender.py") as sender:
        wait_until(lambda: len(endpoints.keys["bob"]) > 1)
        stop(sender)


def test_answer_after_twelve_seconds_gets_one_copy(endpoints: Endpoints) -> None:
    def answer_slowly() -> bytes:
        Path("answered").touch()
        return response(200)

    endpoints.answers["slow"] = answer_slowly
    program = """
import asyncio, os, time

asyncio.BaseEventLoop.time = lambda loop: time.monotonic() + 12 * os.path.exists("answered")
import sender
"""

    with python("-c", program) as sender, journal.open(JOURNAL) as j:
        event = append(j, "ann", "slow")
        wait_for_delivery(j, event)
        stop(sender)

        assert outcome(j, event) == ("accepted", 1)


def test_signature_is_valid_although_standardwebhooks_only_signs_text(endpoints: Endpoints) -> None:
    """Version 1.1.0 puts the body into an f-string, which signs the `repr` of bytes."""
    program = """
from standardwebhooks import Webhook

sign = Webhook.sign
Webhook.sign = lambda webhook, key, now, body: sign(webhook, key, now, f"{body}")
import sender
"""

    with python("-c", program) as sender, journal.open(JOURNAL) as j:
        wait_for_delivery(j, append(j, "ann", "crème"))
        stop(sender)

    assert endpoints.accepted == [("ann", "order-2"), ("ann", "crème")]


def test_endpoint_that_is_gone_gets_nothing_more_until_it_is_enabled(endpoints: Endpoints) -> None:
    endpoints.statuses["bob"] = HTTPStatus.GONE

    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        unsent = append(j, "bob", "order-3")
        wait_for_delivery(j, unsent)
        assert outcome(j, unsent) == ("failed", 1)
        assert len(endpoints.keys["bob"]) == 1

        endpoints.statuses["bob"] = HTTPStatus.OK
        Path("gone/bob").unlink()
        wait_for_delivery(j, append(j, "bob", "order-4"))
        stop(sender)

    assert [order for tenant, order in endpoints.accepted if tenant == "bob"] == ["order-4"]


def test_sender_exits_if_a_consumer_ends(endpoints: Endpoints) -> None:
    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        wait_until(lambda: endpoints.accepted)
        delete_running_cursor(j, "deliver")

        assert sender.wait(WAIT_SECONDS) == 1
    assert "consumer_ended" in read_log()


def test_webhook_that_was_given_up_is_forgotten_and_a_tenant_can_join_afterwards(endpoints: Endpoints) -> None:
    with python("sender.py") as sender:
        wait_until(lambda: endpoints.accepted and endpoints.keys["bob"])
        stop(sender)
    give_up_quickly()
    edit("sender.py", "days=7", "milliseconds=1")
    edit("sender.py", "= 24 * 3600", "= 0")

    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        wait_until(lambda: j.store.floor("hooks/ann") and j.store.floor("hooks/bob"))
        assert list(j.effects()) == []

        endpoints.register("cy")
        publish("cy", "order-3")
        wait_until(lambda: j.store.floor("hooks/cy"))
        stop(sender)

    assert endpoints.accepted == [("ann", "order-2"), ("cy", "order-3")]


def test_old_webhooks_behind_a_poisoned_payload_are_sent(endpoints: Endpoints) -> None:
    give_up_quickly()
    throttled = [response(429, "Retry-After: 1"), response(200)]
    endpoints.answers = {"poisoned": lambda: response(500), "throttled": lambda: throttled.pop(0)}

    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        events = [append(j, "ann", order) for order in ("poisoned", "throttled", "plain")]
        wait_for_delivery(j, events[-1])
        stop(sender)

        assert [outcome(j, event) for event in events] == [("failed", 2), ("accepted", 2), ("accepted", 1)]


def test_tenant_loses_nothing_while_its_endpoint_is_being_deployed(endpoints: Endpoints) -> None:
    orders = [f"order-{number}" for number in range(10, 30)]
    statuses = [404] * 20 + [400, 401, 402, 403, 405]

    def reject() -> bytes:
        status = statuses.pop(0)
        if not statuses:
            endpoints.answers.clear()
        return response(status)

    endpoints.register("cy")
    endpoints.answers = dict.fromkeys(orders, reject)

    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        events = [append(j, "cy", order) for order in orders]
        wait_for_delivery(j, events[-1])
        stop(sender)

    assert [order for tenant, order in endpoints.accepted if tenant == "cy"] == orders


def test_tenants_whose_name_servers_hang_block_no_other(endpoints: Endpoints, monkeypatch: pytest.MonkeyPatch) -> None:
    hanging = [f"firm{number}" for number in range(33)]  # asyncio's own executor never has more than 32 threads.
    for tenant in hanging:
        save_endpoint(tenant, f"http://{tenant}.invalid/")
    edit("tenants/ann", "127.0.0.1", "localhost")
    edit("deliveries.py", "timeout(30)", "timeout(3600)")
    endpoints.statuses["bob"] = HTTPStatus.OK
    monkeypatch.setenv("no_proxy", "*")
    program = """
import os, pathlib, sys, threading

def hang(event, arguments):
    if event == "socket.getaddrinfo" and (host := os.fsdecode(arguments[0])).endswith(".invalid"):
        pathlib.Path(host).touch()
        threading.Event().wait()

sys.addaudithook(hang)
import sender
"""

    with python("-c", program), journal.open(JOURNAL) as j:
        wait_for_delivery(j, append(j, "ann", "before"))
        for tenant in hanging:
            append(j, tenant, "order-3")
        wait_until(lambda: all(Path(f"{tenant}.invalid").exists() for tenant in hanging))
        wait_for_delivery(j, append(j, "ann", "meanwhile"))

    assert ("ann", "meanwhile") in endpoints.accepted


def test_nothing_is_given_up_after_a_pause_of_four_days_and_a_minute_of_failures(endpoints: Endpoints) -> None:
    orders = [f"order-{number}" for number in range(10, 60)]
    four_days_ago = ManualClock(datetime.now(UTC) - timedelta(days=4))
    with journal.open(JOURNAL, clock=four_days_ago) as j:
        j.recover("deliver", intents=lambda _: [], start="end")
        j.admin.pause("deliver", actor="eve", reason="migration")
        for order in orders:
            append(j, "bob", order)

    with python("sender.py") as sender:
        with journal.open(JOURNAL) as j:
            wait_until(lambda: j.admin.consumers()[0].is_running)
        assert "Paused by eve" in read_status()
        assert not endpoints.keys["bob"]
        assert cli.run("resume", JOURNAL, "deliver", "--reason", "done").exit_code == 0
        wait_until(lambda: len(endpoints.keys["bob"]) >= 60)  # No delay of the guide is shorter than a second.
        endpoints.statuses["bob"] = HTTPStatus.OK
        wait_until(lambda: ("bob", orders[-1]) in endpoints.accepted)
        stop(sender)

    assert endpoints.accepted == [("bob", order) for order in orders]


def test_dead_tenant_is_given_up_and_resent_by_command(endpoints: Endpoints) -> None:
    edit("sender.py", "initial=0.02, maximum=0.02", "initial=3600")
    with python("sender.py") as sender:
        wait_until(lambda: "503 Service" in read_status(), is_expensive=True)
        publish("bob", "order-3")
        endpoints.statuses["bob"] = HTTPStatus.OK
        for command in (["dismiss"], ["retry", "--resend"]):
            options = ["--stream", "hooks/bob", "--force", "--reason", "the server was gone"]
            result = cli.run(*command, JOURNAL, "deliver", *options)
            assert result.exit_code == 0, result.output
        wait_until(lambda: ("bob", "order-3") in endpoints.accepted)
        stop(sender)

    assert [order for tenant, order in endpoints.accepted if tenant == "bob"] == ["order-1", "order-3"]


def test_malformed_or_missing_url_stops_no_other_tenant_and_needs_no_restart(endpoints: Endpoints) -> None:
    save_endpoint("bob", "htp:/[oops")
    endpoints.statuses["bob"] = HTTPStatus.OK

    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        waiting = append(j, "cy", "order-3")
        wait_for_delivery(j, append(j, "ann", "order-4"))
        endpoints.register("bob", "cy")
        j.wait_for_cursor("deliver", waiting.position, timeout=WAIT_SECONDS)
        stop(sender)

    assert {tenant: len(keys) for tenant, keys in endpoints.keys.items()} == {"ann": 2, "bob": 1, "cy": 1}


@pytest.mark.slow(nightly=True)
def test_live_tenants_are_served_for_forty_days_and_the_disk_is_flat_once_the_alarm_is_answered(
    endpoints: Endpoints,
) -> None:
    live = [f"firm{number}" for number in range(100)]
    endpoints.statuses |= dict.fromkeys(live, HTTPStatus.OK)
    endpoints.statuses |= {"hanging": HTTPStatus.PROCESSING, "throttling": HTTPStatus.TOO_MANY_REQUESTS}
    endpoints.keys |= {tenant: [] for tenant in endpoints.statuses}
    endpoints.register(*endpoints.statuses)
    failing = ["bob", "hanging", "throttling", "removed"]
    # The length of this file is the number of days that have passed.
    days = Path("days")
    days.touch()
    edit("sender.py", "import signal", "import os, signal, time")
    edit("sender.py", "=MIRROR", "=MIRROR, clock=lambda: time.time_ns() + os.path.getsize('days') * 86_400 * 10**9")
    edit("sender.py", "= 24 * 3600", "= 0.2")
    edit("deliveries.py", "days=3", "days=100")  # The alarm has to come from the oldest event's wait.
    edit("deliveries.py", "timeout(30)", "timeout(2 if endpoint.name == 'hanging' else 30)")
    edit("sender.py", "initial=0.02, maximum=0.02", "initial=1, maximum=1")

    def now() -> int:
        return time.time_ns() + days.stat().st_size * 86_400 * 10**9

    alarms, sizes = [], []
    by: dict[str, Any] = {"actor": "eve", "reason": "gone"}
    with python("sender.py") as sender, journal.open(JOURNAL, clock=now) as j:
        for day in range(40):
            os.truncate(days, day)
            events = [append(j, tenant, f"day-{day}") for tenant in [*failing, *live]]
            for event in events[len(failing) :]:
                wait_for_delivery(j, event)
            status = j.admin.status()
            # After a jump of the clock, the hanging request can look like a hung call, so ask for the week's alarm.
            if failing and status.needs_operator and any(each.is_stuck for each in status.cursors[0].waiting):
                alarms.append(day)
                while failing:
                    j.admin.dismiss_stream("deliver", f"hooks/{failing.pop()}", force=True, **by)
            if day == 20:  # The last request of the hanging tenant has ended by now.
                for effect in j.admin.attention():
                    j.admin.resolve(effect.record.key, journal.NotPerformed("gone"), **by)
            if day >= 20:
                wait_until(partial(lambda op_id: j.find("hooks/firm99", op_id) is None, f"day-{day - 9}"))
            sizes.append(j.store.stats())
        assert not j.admin.status().needs_operator
        stop(sender)

    assert [len(endpoints.keys[tenant]) for tenant in live] == [40] * len(live)
    assert alarms == [7]
    assert max(each.operations for each in sizes[22:]) <= 10 * len(live)
    assert sizes[-1].used_bytes <= 2 * sizes[20].used_bytes  # A slow reader can keep free pages from being reused.


def test_only_the_status_of_a_response_is_read(endpoints: Endpoints) -> None:
    bodies = {
        "broken": ("Content-Length: 100", b"too short"),
        "bomb": ("Content-Encoding: gzip, gzip", gzip.compress(gzip.compress(bytes(BOMB_BYTES)))),
    }
    answers = [response(status, *body) for body in bodies.values() for status in (200, 422, 500, 200)]
    orders = [f"{name}-{fate}" for name in bodies for fate in ("accepted", "refused", "retried")]
    endpoints.answers = dict.fromkeys(orders, lambda: answers.pop(0) if answers else response(200))
    program = f"""
import deliveries, tracemalloc
tracemalloc.start()
import sender
_, peak = tracemalloc.get_traced_memory()
assert peak < {BOMB_BYTES}, peak
"""

    with python("-c", program) as sender, journal.open(JOURNAL) as j:
        events = [append(j, "ann", order) for order in orders]
        wait_for_delivery(j, events[-1])
        stop(sender)

        assert [outcome(j, event) for event in events] == [("accepted", 1), ("failed", 1), ("accepted", 2)] * 2


def test_sender_keeps_an_outcome_in_memory_while_the_mirror_is_away(endpoints: Endpoints) -> None:
    def unmount_and_accept() -> bytes:
        Path("disk2").rename("away")
        return response(200)

    endpoints.answers["order-4"] = unmount_and_accept
    endpoints.statuses["bob"] = HTTPStatus.OK
    # The cleanup has something to delete only during the outage.
    edit("sender.py", "=KEEP", "=timedelta(microseconds=1) if os.path.exists('away') else KEEP")
    edit("sender.py", "import signal", "import os, signal")
    edit("sender.py", "= 24 * 3600", "= 0")

    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        wait_for_delivery(j, next(j.read("hooks/ann")))  # While this event waits, the cleanup deletes nothing newer.
        wait_for_delivery(j, append(j, "bob", "order-3"))
        event = append(j, "ann", "order-4")
        wait_until(lambda: "the cleanup failed" in read_log() or sender.poll())
        endpoints.register("cy")
        assert sender.poll() is None

        Path("away").rename("disk2")
        wait_for_delivery(j, event)
        wait_for_delivery(j, append(j, "cy", "order-5"))
        stop(sender)

    assert {tenant: len(keys) for tenant, keys in endpoints.keys.items()} == {"ann": 2, "bob": 2, "cy": 1}


def test_secret_urls_are_in_no_log_or_record(endpoints: Endpoints) -> None:
    # Bob's path is quoted in the error about an invalid response.
    endpoints.answers = {
        "order-1": lambda: b"/bob/SECRET-PATH?t=SECRET-TOKEN\r\n\r\n",
        "refused": lambda: response(404, body=b"not found: /ann/SECRET-PATH?t=SECRET-TOKEN"),
    }
    give_up_quickly()

    with python("sender.py") as sender, journal.open(JOURNAL) as j:
        wait_for_delivery(j, append(j, "ann", "refused"))
        wait_for_delivery(j, append(j, "bob", "unavailable"))
        stop(sender)

    assert "HTTP Request: POST" in read_log()
    assert [line for line in read_log().splitlines() if "SECRET" in line] == []
    commits = b"".join(file.read_bytes() for file in Path("disk2/mirror").iterdir())
    assert b"give_up_after (last error: RemoteProtocolError" in commits
    assert commits.count(b"SECRET") == 0
