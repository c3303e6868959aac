"""Run the guide to publishing events against a real Redis server."""

import contextlib
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
import redis

import journal
from tests.integration.docs.listings import extend, listings
from tests.integration.docs.pages import edit
from tests.integration.docs.processes import WAIT_SECONDS
from tests.support.platforms import needs_signals
from tests.support.postgres import free_port
from tests.support.programs import redis_server
from tests.support.threads import wait_until

pytestmark = [needs_signals, pytest.mark.needs("redis")]

PAGE = "integrations/broker.md"
SHOP = """
import sys
from feed import publishing
from orders import Paid, Placed, RiskScored

import journal

with (
    journal.open(sys.argv[1], events=Placed | RiskScored | Paid) as j,
    publishing(j),
):
    j.append("order-7", Placed(1200), op_id="placed")
    j.append("order-7", RiskScored(3), op_id="scored")
    paid = j.append("order-7", Paid(), op_id="paid")
    j.wait_for_cursor("feed", paid.position, timeout=30)
"""
DIE_AFTER_PUBLISHING = """
import signal

def publish_and_die(feed, events, apply=Feed.apply):
    apply(feed, events)
    if not os.path.exists("killed"):
        open("killed", "w").close()
        os.kill(os.getpid(), signal.SIGKILL)

Feed.apply = publish_and_die
"""


class Broker:
    """A Redis server that keeps only what `client.save` has written to the working directory."""

    def __init__(self) -> None:
        self._port = str(free_port())
        self.url = f"redis://127.0.0.1:{self._port}"
        self.client: Any = redis.Redis.from_url(self.url, decode_responses=True)

    def start(self, *options: str) -> None:
        command = [redis_server(), "--bind", "127.0.0.1", "--port", self._port, "--save", "", *options]
        self._process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        wait_until(self._is_ready)

    def kill(self) -> None:
        self.client.close()
        self._process.kill()
        self._process.wait()

    def ids(self) -> list[str]:
        return [entry_id for entry_id, _ in self.client.xrange("orders")]

    def types(self) -> list[str]:
        return [message["type"] for _, message in self.client.xrange("orders")]

    def _is_ready(self) -> bool:
        try:
            return bool(self.client.ping())
        except redis.ConnectionError:
            return False


@pytest.fixture
def broker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Broker]:
    broker = Broker()
    monkeypatch.setenv("REDIS_URL", broker.url)
    with listings(PAGE, tmp_path):
        edit("feed.py", "feed.checkpoint)", "feed.checkpoint, retry=Retry(initial=0.02, maximum=0.02))")
        extend("feed.py", "from journal import Retry\n")
        broker.start()
        yield broker
        broker.kill()


@pytest.fixture
def location(new_journal_location: Callable[[], str]) -> str:
    return new_journal_location()


@contextlib.contextmanager
def shop(location: str) -> Iterator[journal.Journal]:
    orders, feed = import_module("orders"), import_module("feed")
    events = orders.Placed | orders.RiskScored | orders.Paid
    with feed.client, journal.open(location, create=True, events=events) as j, feed.publishing(j):
        yield j


def place(j: journal.Journal, number: int) -> str:
    """Store an order, and return the ID that its entry should have."""
    placed = j.append(f"order-{number}", import_module("orders").Placed(5), op_id="placed")
    return f"{placed.position}-0"


def catch_up(j: journal.Journal) -> None:
    j.wait_for_cursor("feed", j.head(), timeout=WAIT_SECONDS)


def read_status(location: str) -> str:
    command = [sys.executable, "-m", "journal", "status", location]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def test_each_public_event_of_a_commit_gets_its_own_entry(broker: Broker, location: str) -> None:
    orders = import_module("orders")
    with shop(location) as j:
        events = [("1", orders.Placed(5)), ("2", orders.Paid()), ("3", orders.RiskScored(1))]
        placed, paid, _ = j.append_all("order-1", events)
        catch_up(j)

    assert broker.ids() == [f"{placed.position}-0", f"{paid.position}-0"]
    assert broker.types() == ["placed", "paid"]


def test_kill_between_publishing_and_saving_the_cursor_repeats_nothing(broker: Broker, location: str) -> None:
    extend("feed.py", DIE_AFTER_PUBLISHING)
    journal.open(location, create=True).close()

    assert subprocess.call([sys.executable, "-c", SHOP, location]) == -signal.SIGKILL
    assert broker.types()[0] == "placed"
    with journal.open(location) as j:
        assert j.cursor("feed") == 0
    subprocess.run([sys.executable, "-c", SHOP, location], check=True)

    assert broker.types() == ["placed", "paid"]


def test_events_of_an_outage_are_published_in_order_afterwards(broker: Broker, location: str) -> None:
    with shop(location) as j:
        ids = [place(j, 1)]
        catch_up(j)
        broker.client.save()
        broker.kill()

        ids += [place(j, 2), place(j, 3)]
        wait_until(lambda: "ConnectionError" in read_status(location), is_expensive=True)
        broker.start()
        catch_up(j)

    assert broker.ids() == ids


def test_entries_that_redis_has_lost_return_with_the_same_ids(broker: Broker, location: str) -> None:
    with shop(location) as j:
        first = place(j, 1)
        catch_up(j)
        broker.client.save()
        lost = place(j, 2)
        catch_up(j)

        broker.kill()
        broker.start()
        last = place(j, 3)
        catch_up(j)

    assert broker.ids() == [first, lost, last]


@pytest.mark.parametrize("compares", [True, False])
def test_loss_just_before_a_batch_leaves_a_gap_only_without_the_check(broker: Broker, compares: bool) -> None:
    if not compares:
        edit("feed.py", "!= self.previous", "< 0")
    feed = import_module("feed")
    apply = feed.Feed.apply
    losses = ["order-2"]

    def lose_and_apply(self: object, events: list[journal.Committed]) -> None:
        if events[0].stream in losses:
            losses.clear()
            broker.client.flushall()
        apply(self, events)

    feed.Feed.apply = lose_and_apply
    with shop(":memory:") as j:
        first = place(j, 1)
        catch_up(j)
        second = place(j, 2)
        catch_up(j)

    assert broker.ids() == ([first, second] if compares else [second])


@pytest.mark.parametrize("checks", [True, False])
def test_entry_of_another_writer_loses_messages_only_without_the_check(broker: Broker, checks: bool) -> None:
    if not checks:
        edit("feed.py", "last_published(pipe) > self.previous", "False")
    foreign = broker.client.xadd("orders", {"type": "test"})
    broker.client.xdel("orders", foreign)  # Redis still remembers its ID.

    with shop(":memory:") as j:
        placed = place(j, 1)
        if checks:
            wait_until(lambda: "ahead of its checkpoint" in repr(j.admin.status()), is_expensive=True)
        else:
            catch_up(j)
        broker.client.delete("orders")
        catch_up(j)

    assert broker.ids() == ([placed] if checks else [])


@pytest.mark.parametrize("client", ["Redis", "RedisCluster"])
def test_feed_is_published_to_a_cluster(broker: Broker, client: str) -> None:
    broker.kill()
    broker.start("--cluster-enabled", "yes", "--cluster-port", str(free_port()), "--cluster-announce-ip", "127.0.0.1")
    broker.client.execute_command("CLUSTER ADDSLOTSRANGE", 0, 16383)
    wait_until(lambda: broker.client.cluster("INFO")["cluster_state"] == "ok")
    edit("feed.py", "redis.Redis.", f"redis.{client}.")

    with shop(":memory:") as j:
        first = place(j, 1)
        catch_up(j)
        second = place(j, 2)
        catch_up(j)

    assert broker.ids() == [first, second]


@pytest.mark.parametrize("safe_policy", ["noeviction", "volatile-lru"])
def test_messages_wait_while_redis_may_evict_the_stream(broker: Broker, safe_policy: str) -> None:
    with shop(":memory:") as j:
        first = place(j, 1)
        catch_up(j)
        broker.client.config_set("maxmemory-policy", "allkeys-lru")
        second = place(j, 2)
        wait_until(lambda: "may evict the feed" in repr(j.admin.status()), is_expensive=True)
        assert broker.ids() == [first]

        broker.client.config_set("maxmemory-policy", safe_policy)
        catch_up(j)

    assert broker.ids() == [first, second]


def test_trimmed_entries_are_not_published_again(broker: Broker, location: str) -> None:
    with shop(location) as j:
        place(j, 1)
        catch_up(j)
    broker.client.xtrim("orders", maxlen=0, approximate=False)

    with shop(location) as j:
        second = place(j, 2)
        catch_up(j)

    assert broker.ids() == [second]


def test_stream_keeps_only_its_newest_entries(broker: Broker) -> None:
    edit("feed.py", "1_000_000", "10")
    with shop(":memory:") as j:
        ids = [place(j, number) for number in range(300)]
        catch_up(j)

    kept = broker.ids()
    assert 10 <= len(kept) < len(ids)
    assert kept == ids[-len(kept) :]


@pytest.mark.parametrize(
    "expression, types",
    [('"placed"', ["placed", "placed"]), ("type(event.data).__name__", ["Placed", "PlacedV2"])],
    ids=["literal", "class name"],
)
def test_rename_changes_the_feed_only_if_it_has_the_name_of_the_class(
    broker: Broker, location: str, expression: str, types: list[str]
) -> None:
    edit("orders.py", '"placed"', expression)
    with shop(location) as j:
        place(j, 1)
        catch_up(j)

    edit("orders.py", "Placed", "PlacedV2")
    del sys.modules["orders"], sys.modules["feed"]
    orders, feed = import_module("orders"), import_module("feed")
    events = orders.PlacedV2 | orders.RiskScored | orders.Paid
    upcast: Any = {"Placed": lambda old: orders.PlacedV2(old["cents"])}
    with feed.client, journal.open(location, events=events, upcast=upcast) as j, feed.publishing(j):
        j.append("order-2", orders.PlacedV2(5), op_id="placed")
        catch_up(j)

    assert broker.types() == types
