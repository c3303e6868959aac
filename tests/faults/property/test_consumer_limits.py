"""A consumer keeps its limits and leaks no slot while its real threads race for them.

The simulation never switches threads inside the scheduler, so it can't show that the scheduler's lock works. Here, the
providers count the calls that they are serving. A slow machine changes how those overlap, but not what is allowed.
"""

import inspect
import itertools
import random
import sys
import threading
import time
from collections import Counter, defaultdict
from contextlib import contextmanager, nullcontext, suppress
from functools import partial, wraps

import pytest

import journal
from journal import Intent, NotPerformed, Retry
from journal.errors import EffectConflictError
from recovery.scheduling import slots
from tests.support.threads import TIMEOUT_SECONDS, wait_for, wait_until

pytestmark = pytest.mark.slow

CONCURRENCY = 4
LIMITS = {"calls": CONCURRENCY, "retries": CONCURRENCY // 2, "doubts": 2 * CONCURRENCY}
"""The limits of each provider. For the calls that name none, the first is the number of common slots."""
THREADS_MAX = 8 * CONCURRENCY
SLOW_AFTER_SECONDS = 0.02
RETRY = Retry(initial=0.002, maximum=0.01)

UNNAMED = None
SLOW = ("slow-1", "slow-2")
HEALTHY = (UNNAMED, "quick", *SLOW)
FLAKY = "flaky"  # The first call for each effect times out.
REFUSING = "refusing"  # The first call for each effect is refused.
DEAD = "dead"  # Every call times out.
GONE = "gone"  # Every call is refused, so an operator has to park the event.


class Providers:
    """Serves the calls, and records the most that it has seen at once of each kind.

    Attributes:
        repaired: The providers that no longer fail.
        performed: The effects that have succeeded in each stream, in order.
        gates: The calls to a provider that has a gate hang until it's set.
    """

    def __init__(self):
        self.repaired = set()
        self.performed = defaultdict(list)
        self.gates = {}
        self.now = Counter()
        self.peaks = Counter()
        self.attempts = Counter()
        self._in_doubt = defaultdict(set)
        self._lock = threading.Lock()

    def intents(self, event):
        for step, (previous, name) in enumerate(itertools.pairwise([UNNAMED, *event.data["providers"]])):
            # This code runs in a common slot, except that it goes on in a slow call's extra thread if none is free.
            with self._counting(("calls", UNNAMED)) if previous is UNNAMED else nullcontext():
                call = partial(self._call, event.stream, (event.position, step), name)
            yield Intent(event.effect_key(str(step)), call, idempotent=86_400, provider=name)

    def _call(self, stream, effect, name):
        self.attempts[effect] += 1
        is_first = self.attempts[effect] == 1
        with self._counting("all", ("calls", name), *([] if is_first else [("retries", name)])):
            time.sleep(2 * SLOW_AFTER_SECONDS if name in SLOW else 0.002)
            if name not in self.repaired:
                self._fail_if_down(effect, name, is_first=is_first)
            if gate := self.gates.get(name):
                wait_for(gate)
            with self._lock:
                self._in_doubt[name].discard(effect)
                self.performed[stream].append(effect)

    def _fail_if_down(self, effect, name, *, is_first):
        if name == GONE or (name == REFUSING and is_first):
            raise NotPerformed("connection refused")
        if name == DEAD or (name == FLAKY and is_first):
            with self._lock:
                self._in_doubt[name].add(effect)
                self.peaks["doubts", name] = max(self.peaks["doubts", name], len(self._in_doubt[name]))
            raise TimeoutError("no answer")

    @contextmanager
    def _counting(self, *kinds):
        with self._lock:
            self.now.update(kinds)
            self.peaks |= self.now
        try:
            yield
        finally:
            with self._lock:
                self.now.subtract(kinds)

    @contextmanager
    def hanging(self, *names):
        gate = threading.Event()
        self.gates.update(dict.fromkeys(names, gate))
        try:
            yield
        finally:
            gate.set()

    def wait_for_calls(self, kind, count):
        """Wait until that many calls run at once, which a leaked slot prevents. Then allow time for one too many."""
        wait_until(lambda: self.now[kind] >= count)
        time.sleep(2 * SLOW_AFTER_SECONDS)


class Shop:
    """Places orders, and knows which effects they should have."""

    def __init__(self, j):
        self.j = j
        self.providers = Providers()
        self.expected = defaultdict(list)  # by stream
        self._rng = random.Random(1)
        self._numbers = itertools.count()

    @contextmanager
    def consuming(self):
        intents = self.providers.intents
        with self.j.consumer("orders", intents=intents, start="beginning", concurrency=CONCURRENCY, retry=RETRY) as end:
            yield
        end.result(TIMEOUT_SECONDS)

    def order(self, *names, stream=None):
        """Append an event that calls some providers. Unless you pass a stream, it gets one of its own."""
        number = next(self._numbers)
        stream = stream or f"order-{number}"
        position = self.j.append(stream, {"providers": list(names)}, op_id=str(number)).position
        self.expected[stream] += [(position, step) for step, name in enumerate(names) if name != GONE]
        return position

    def order_many(self, count, *names):
        return [self.order(*names) for _ in range(count)]

    def order_at_random(self, count):
        for _ in range(count):
            names = self._rng.choices([*HEALTHY, FLAKY, REFUSING], k=self._rng.randint(1, 4))
            self.order(*names, stream=f"customer-{self._rng.randrange(50)}")

    def park(self, position):
        """Park an event once the consumer has stored its failure, and is between two attempts."""

        def try_to_park():
            with suppress(ValueError, EffectConflictError):
                self.j.admin.park_event("orders", position, actor="ann", reason="gone for good")
                return True
            return False

        wait_until(try_to_park, is_expensive=True)

    def drain(self):
        self.j.wait_for_cursor("orders", self.order(), timeout=TIMEOUT_SECONDS)

    def check(self, *, calls_max):
        peaks = dict(self.providers.peaks)
        assert peaks.pop("all") <= calls_max
        assert {(kind, name): peak for (kind, name), peak in peaks.items() if peak > LIMITS[kind]} == {}
        for stream, effects in self.expected.items():
            assert self.providers.performed[stream] == effects


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """Return a shop whose threads switch as often as they can, and always after a look at the slots."""

    def switching(method):
        @wraps(method)
        def call(*arguments, **options):
            result = method(*arguments, **options)
            time.sleep(1e-6)
            return result

        return call

    for name, method in inspect.getmembers(slots.Slots, inspect.isfunction):
        monkeypatch.setattr(slots.Slots, name, switching(method))
    monkeypatch.setattr(slots, "EXTRA_AFTER_SECONDS", SLOW_AFTER_SECONDS)
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with journal.open(tmp_path / "journal", create=True) as j:
            yield Shop(j)
    finally:
        sys.setswitchinterval(interval)


@contextmanager
def after_outages(shop):
    """Work off orders while calls fail, the consumer restarts and an operator parks events. Leave it running."""
    shop.order_many(2 * LIMITS["doubts"], "quick", DEAD, UNNAMED)
    shop.order_at_random(50)
    with shop.consuming():
        wait_until(lambda: len(shop.providers.performed) >= 25)

    doomed = [shop.order(name, GONE) for name in HEALTHY]
    shop.order_at_random(50)
    with shop.consuming():
        for position in doomed:
            shop.park(position)
        wait_until(lambda: shop.providers.peaks["doubts", DEAD] >= LIMITS["doubts"])
        shop.providers.repaired.add(DEAD)
        shop.drain()
        yield


def fill_retry_slots(shop):
    providers = shop.providers
    with providers.hanging(REFUSING):
        positions = shop.order_many(CONCURRENCY, REFUSING)
        wait_until(lambda: all(providers.attempts[position, 0] for position in positions))
        providers.wait_for_calls(("retries", REFUSING), LIMITS["retries"])
    shop.drain()


def fill_slots_of_each_provider(shop):
    shop.providers.repaired.update([FLAKY, REFUSING])
    for name in (*HEALTHY, FLAKY, REFUSING, DEAD):
        with shop.providers.hanging(name):
            shop.order_many(CONCURRENCY + 1, name)
            shop.providers.wait_for_calls(("calls", name), CONCURRENCY)
        shop.drain()


def test_calls_stay_within_the_common_slots_while_no_provider_is_slow(shop, monkeypatch):
    monkeypatch.setattr(slots, "EXTRA_AFTER_SECONDS", 3_600)

    with after_outages(shop):
        fill_retry_slots(shop)
        fill_slots_of_each_provider(shop)

    shop.check(calls_max=CONCURRENCY)


def test_slow_and_failing_providers_exceed_no_limit_and_leak_no_slot(shop):
    names = [f"hanging-{number}" for number in range(THREADS_MAX + CONCURRENCY)]

    with after_outages(shop):
        fill_retry_slots(shop)
        fill_slots_of_each_provider(shop)
        with shop.providers.hanging(*names):
            for name in names:
                shop.order(name)
            shop.providers.wait_for_calls("all", THREADS_MAX)
        shop.drain()

    shop.check(calls_max=THREADS_MAX)


def test_only_one_of_several_racing_workers_gets_the_last_slot_of_a_provider(shop):
    providers = shop.providers

    with shop.consuming():
        for _ in range(5):
            with providers.hanging("bank"):
                shop.order_many(CONCURRENCY - 1, "bank")
                providers.wait_for_calls(("calls", "bank"), CONCURRENCY - 1)
                with providers.hanging(UNNAMED):  # These calls end together, and their workers then ask for the bank.
                    shop.order_many(CONCURRENCY, UNNAMED, "bank")
                    providers.wait_for_calls(("calls", UNNAMED), CONCURRENCY)
                providers.wait_for_calls(("calls", "bank"), CONCURRENCY)
            shop.drain()

    shop.check(calls_max=THREADS_MAX)


def test_workers_that_return_from_a_slow_provider_wait_for_a_common_slot(shop):
    providers = shop.providers

    with shop.consuming():
        with providers.hanging(UNNAMED):
            with providers.hanging("bank"):
                shop.order_many(CONCURRENCY, "bank", UNNAMED)
                providers.wait_for_calls(("calls", "bank"), CONCURRENCY)
                shop.order_many(CONCURRENCY - 1, UNNAMED)
                providers.wait_for_calls(("calls", UNNAMED), CONCURRENCY - 1)
            providers.wait_for_calls(("calls", UNNAMED), CONCURRENCY)
        shop.drain()

    shop.check(calls_max=THREADS_MAX)
