"""The scheduler of a consumer with several workers, without a journal or a clock."""

import math
from collections import Counter, defaultdict
from collections.abc import Hashable
from contextlib import nullcontext

import pytest
from hypothesis import HealthCheck, settings, strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from recovery.retry import Retry
from recovery.scheduling.backoffs import Backoff
from recovery.scheduling.scheduler import SLOW_SECONDS, UNORDERED, Scheduler
from recovery.scheduling.slots import EXTRA_AFTER_SECONDS
from recovery.scheduling.turns import Turn

HOUR = 3600


class Consumer:
    """Drives a scheduler whose pauses last 1, 2, 4 seconds and so on, and whose random probes choose the oldest."""

    def __init__(self, concurrency: int) -> None:
        self.scheduler: Scheduler[str] = Scheduler(
            0, concurrency, lambda count: 2 ** (count - 1), lambda: 0.999, lock=nullcontext(), wake=lambda: None
        )
        self.now = 1.0
        self.running: dict[int, Turn[str]] = {}

    def add(self, *keys: Hashable) -> int:
        for key in keys:
            self.scheduler.add(self.scheduler.last_added + 1, key, "data", 1)
        return self.scheduler.last_added

    def start(self) -> list[int]:
        started = []
        while turn := self.scheduler.take(self.now):
            self.running[turn.position] = turn
            started.append(turn.position)
        return started

    def settle(self, *positions: int, has_answer: bool = True) -> None:
        for position in positions:
            self.scheduler.settle(self.running.pop(position), has_answer=has_answer)

    def fail(self, *positions: int, delay: float = HOUR, is_in_doubt: bool = False, retry_after: float = 0) -> None:
        for position in positions:
            backoff = Backoff(self.now + delay, is_in_doubt)
            self.scheduler.fail(self.running.pop(position), backoff, self.now, retry_after)

    def mark_unkeyed(self, position: int) -> None:
        self.scheduler.mark_unkeyed(self.running.pop(position), self.now)

    def restart_behind(self, failures: int, *, is_urgent: bool = False) -> None:
        """Add failed events that are due, each in a group of its own."""
        for _ in range(failures):
            self.scheduler.set_backoff(self.scheduler.last_added + 1, Backoff(0, is_urgent=is_urgent))
            self.add(None)

    def sleep(self) -> float:
        seconds = self.scheduler.next_due() - self.now
        self.now += seconds
        return seconds


def test_nothing_is_due_after_the_last_failed_event_has_settled_early() -> None:
    consumer = Consumer(4)
    consumer.add("a")
    consumer.start()
    consumer.fail(1)
    consumer.scheduler.set_backoff(1, Backoff(consumer.now))
    assert consumer.start() == [1]
    consumer.settle(1)

    consumer.now += 2 * HOUR

    assert consumer.start() == []
    assert consumer.scheduler.next_due() == math.inf


def after_an_outage(*keys: Hashable) -> Consumer:
    """Return a consumer with two workers, whose events 1 and 2 have failed."""
    consumer = Consumer(2)
    consumer.add("ann", "bob", *keys)
    consumer.fail(*consumer.start())
    return consumer


def test_failure_defers_its_group_and_keeps_the_cursor_before_it() -> None:
    consumer = Consumer(4)
    consumer.add("bob", "ann", "ann", "bob")
    assert consumer.start() == [1, 2]

    consumer.fail(2)
    consumer.settle(1)
    consumer.add("ann")
    assert consumer.start() == [4]
    consumer.settle(4)

    scheduler = consumer.scheduler
    assert (scheduler.settled_through(0), scheduler.read_through, scheduler.count_behind(2)) == (1, 5, 2)
    assert (scheduler.changed_deferrals, scheduler.changed_failures) == ({2, 3, 5}, {2})
    assert consumer.sleep() == HOUR
    assert consumer.start() == [2]
    assert consumer.running[2].work is None


def test_slow_event_is_deferred_only_if_later_ones_have_settled() -> None:
    consumer = Consumer(4)
    consumer.add("ann", "bob")
    consumer.start()
    scheduler = consumer.scheduler

    assert scheduler.defer_slow(HOUR) == math.inf
    consumer.settle(2)
    assert (scheduler.defer_slow(consumer.now), scheduler.read_through) == (consumer.now + SLOW_SECONDS, 0)
    scheduler.defer_slow(consumer.now + SLOW_SECONDS)
    assert (scheduler.is_deferred(1), scheduler.read_through) == (True, 2)


def test_reading_pauses_at_too_many_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.scheduler.GROUPS_MAX", 4)
    consumer = after_an_outage("cat", "cat")
    assert consumer.scheduler.has_room()

    consumer.add("dan")

    assert not consumer.scheduler.has_room()


def test_reading_pauses_while_the_window_is_full_or_no_worker_is_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.window.EVENTS_PER_WORKER", 2)
    consumer = Consumer(2)
    consumer.add("ann", "bob")
    consumer.start()
    assert not consumer.scheduler.has_room()
    consumer.settle(2)
    assert consumer.scheduler.has_room()
    consumer.add("ann", "ann")
    assert not consumer.scheduler.has_room()


def test_each_first_failure_takes_a_worker_until_a_provider_answers() -> None:
    consumer = Consumer(4)
    consumer.add(*range(20))
    consumer.fail(*consumer.start()[:2])

    (probe,) = consumer.start()
    consumer.settle(3, has_answer=False)
    assert consumer.start() == []
    consumer.settle(probe)
    assert consumer.start() == [5, 6, 7]


def test_probes_prefer_a_group_that_has_arrived_and_pause_longer_after_each_failure() -> None:
    consumer = after_an_outage("cat", "dan", "eve")
    assert consumer.scheduler.read_through == 5

    probes, pauses = [], []
    for arrival in (None, "fay", None):
        probes += consumer.start()
        consumer.now += 0.5
        consumer.fail(probes[-1])
        if arrival:
            assert consumer.add(arrival) == consumer.scheduler.read_through
        assert consumer.start() == []
        pauses.append(consumer.sleep())

    assert (probes, pauses) == ([5, 3, 6], [1, 2, 4])


def test_healthy_groups_behind_dead_ones_are_probed_one_after_another() -> None:
    consumer = after_an_outage("dead 1", "dead 2", "dead 3", "live 1", "dead 4", "dead 5", "live 2")

    consumer.settle(*consumer.start())
    consumer.fail(*consumer.start())

    assert consumer.start() == [6]


def test_groups_that_an_outage_has_left_get_only_every_fourth_turn_beside_new_ones() -> None:
    consumer = after_an_outage(*range(100), "live")
    consumer.settle(*consumer.start())

    for oldest in (3, 4):
        newest = consumer.add("cat", "dan", "eve")
        started = []
        for _ in range(2):
            started += consumer.start()
            consumer.settle(*consumer.running)
        assert started == [newest, newest - 1, newest - 2, oldest]


@pytest.mark.parametrize("retry_after,pause", [(30, 30), (HOUR, 60)])
def test_probe_waits_for_a_retry_after_but_at_most_a_minute(retry_after: float, pause: float) -> None:
    consumer = after_an_outage("cat", "dan")

    consumer.fail(*consumer.start(), retry_after=retry_after)

    assert consumer.sleep() == pause


def test_next_probe_follows_one_without_a_call_at_once_and_a_hanging_one_after_a_pause() -> None:
    consumer = after_an_outage("cat", "dan", "eve")

    consumer.settle(*consumer.start(), has_answer=False)
    assert consumer.start() == [3]
    assert consumer.sleep() == 1
    assert consumer.start() == [4]


def test_retries_leave_half_of_the_workers_and_alternate_between_first_due_and_newest() -> None:
    consumer = Consumer(6)
    consumer.restart_behind(5)

    assert consumer.start() == [1, 5, 2]
    consumer.settle(2, 5)
    assert consumer.start() == [4, 3]


def test_retries_for_which_an_operator_waits_go_before_all_others() -> None:
    consumer = Consumer(6)
    consumer.restart_behind(2)
    consumer.restart_behind(3, is_urgent=True)

    assert consumer.start() == [3, 4, 5]


def test_charge_is_retried_on_time_while_mails_keep_failing_and_texts_work() -> None:
    consumer = Consumer(16)
    failures_left: dict[int, float] = {}
    attempts: defaultdict[int, list[int]] = defaultdict(list)
    charge = 0

    for second in range(120):
        consumer.now = second
        if second % 2 == 0:
            mail, text = consumer.add(None), consumer.add(None)
            failures_left |= {mail: math.inf, text: 0}
        if second == 40:
            charge = consumer.add(None)
            failures_left[charge] = 4
        while started := consumer.start():
            for position in started:
                attempts[position].append(second)
                if failures_left[position]:
                    failures_left[position] -= 1
                    consumer.fail(position, delay=Retry(maximum=60).delay(len(attempts[position])))
                else:
                    consumer.settle(position)

    assert attempts[charge] == pytest.approx([40, 41, 43, 47, 55], abs=2)  # A retry may meet a pause.


def test_retries_of_many_dead_groups_stay_limited_while_new_events_succeed() -> None:
    consumer = Consumer(4)
    consumer.restart_behind(200)
    retries: Counter[int] = Counter()

    for step in range(250):
        consumer.now = second = step // 50
        healthy = consumer.add(None)
        dead = set(consumer.start()) - {healthy}
        consumer.settle(healthy)
        consumer.fail(*dead)
        retries[second] += len(dead)

    assert list(retries.values()) == [9, 5, 5, 5, 5]  # The breaker is reset once in each pause.


@pytest.mark.slow
def test_total_outage_stops_at_the_in_doubt_limit_and_keeps_its_retries_slow() -> None:
    consumer = Consumer(16)
    attempts: Counter[int] = Counter()

    for second in range(900):
        consumer.now = second
        consumer.add(None)
        while started := consumer.start():
            attempts[second] += len(started)
            consumer.fail(*started, delay=1, is_in_doubt=True)

    assert consumer.scheduler.summary().failed == 32
    assert attempts[899] == 1


def test_resend_gets_one_of_four_probes_despite_a_backlog_and_new_failures() -> None:
    consumer = after_an_outage(*range(100))
    resend = consumer.scheduler.last_added + 1
    consumer.scheduler.pass_over(resend)
    consumer.scheduler.add_deferred(resend, "eve")
    consumer.scheduler.expedite(resend)

    arrivals, probes = [], []
    for _ in range(4):
        arrivals.append(consumer.add(None))
        probes += consumer.start()
        consumer.fail(probes[-1])
        consumer.sleep()

    assert probes == [*arrivals[:3], resend]
    assert consumer.start() == [arrivals[3]]


def test_running_retry_counts_once_towards_the_in_doubt_limit() -> None:
    consumer = Consumer(2)
    for position, due in enumerate([0, HOUR, HOUR], 1):
        consumer.scheduler.set_backoff(position, Backoff(due, is_in_doubt=True))
        consumer.add(position)
    assert consumer.start() == [1]

    consumer.add("healthy")
    assert consumer.start() == [4]
    consumer.settle(4)

    # The running retry is no longer in doubt, but could be again. Meanwhile, another event takes its place.
    consumer.scheduler.set_backoff(1, Backoff(0))
    consumer.scheduler.set_backoff(5, Backoff(HOUR, is_in_doubt=True))
    consumer.add("in doubt", "healthy")
    assert consumer.start() == []


def test_polls_that_are_due_alternate_with_new_events() -> None:
    consumer = Consumer(4)
    consumer.add(*range(4))
    for position in consumer.start():
        consumer.scheduler.poll(consumer.running.pop(position), Backoff(HOUR, is_poll=True), has_answer=False)
    consumer.now = HOUR

    consumer.add("ann", "bob", "cat")

    assert consumer.start() == [5, 1, 6, 2]


def test_one_retry_starts_before_the_new_events_and_the_others_after_them() -> None:
    consumer = Consumer(8)
    consumer.restart_behind(3)
    consumer.add("ann", "bob")

    assert consumer.start() == [1, 4, 5, 3, 2]


def test_retries_that_keep_failing_start_a_second_apart_until_one_succeeds() -> None:
    consumer = Consumer(2)
    consumer.restart_behind(10)

    while started := consumer.start():
        consumer.fail(*started)
    assert consumer.sleep() == 1
    assert consumer.start() == [9]
    consumer.settle(9)

    assert len(consumer.start()) == 1


def test_no_new_event_starts_at_the_limit_but_retries_do() -> None:
    consumer = Consumer(2)
    for _ in range(3):
        charge, mail = consumer.add(None), consumer.add(None)
        consumer.start()
        consumer.fail(charge, is_in_doubt=True)
        consumer.settle(mail)
    consumer.add(None, None)

    assert consumer.start() == [7]
    consumer.fail(7, is_in_doubt=True)
    assert (consumer.start(), consumer.scheduler.summary().is_at_limit) == ([], True)
    assert consumer.sleep() == HOUR
    consumer.settle(*consumer.start())
    assert consumer.start() == [8, 7]


def test_events_in_doubt_beyond_the_window_are_reached_after_a_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.window.EVENTS_PER_WORKER", 2)
    consumer = Consumer(2)
    for position in range(11, 15):
        consumer.scheduler.set_backoff(position, Backoff(0, is_in_doubt=True))

    while consumer.scheduler.has_room() and consumer.scheduler.last_added < 14:
        consumer.add("ann" if consumer.scheduler.last_added < 10 else None)

    assert consumer.start() == [11]


def test_running_retry_counts_for_the_limit_although_its_event_is_not_in_doubt_yet() -> None:
    consumer = Consumer(2)
    for position in (1, 2, 3):
        consumer.scheduler.set_backoff(position, Backoff(HOUR, is_in_doubt=True))
    consumer.add(None, None, None)
    consumer.restart_behind(1)
    consumer.add("ann")

    assert consumer.start() == [4]


def test_groups_that_wait_at_the_limit_do_not_keep_later_events_from_being_saved() -> None:
    consumer = Consumer(2)
    for position in (1, 2, 3):
        consumer.scheduler.set_backoff(position, Backoff(HOUR, is_in_doubt=True))
    consumer.add(None, None, None, "ann", "bob")

    consumer.fail(*consumer.start(), is_in_doubt=True)

    assert consumer.scheduler.read_through == 5


def test_only_a_resend_for_which_an_event_in_doubt_waits_starts_at_the_limit() -> None:
    consumer = Consumer(2)
    consumer.scheduler.pass_over(2)
    consumer.scheduler.add_deferred(1, "eve")
    for position in range(3, 7):
        consumer.scheduler.set_backoff(position, Backoff(HOUR, is_in_doubt=True))
    consumer.add("ann", "bob", "cat", "dan")

    consumer.scheduler.add_deferred(2, "cat")

    assert consumer.start() == [2]


def test_retry_that_is_due_waits_for_an_earlier_resend_and_for_a_running_event_of_its_group() -> None:
    consumer = Consumer(4)
    scheduler = consumer.scheduler
    scheduler.pass_over(2)
    consumer.add("ann")
    consumer.fail(*consumer.start(), delay=0)

    scheduler.add_deferred(2, "ann")
    assert consumer.start() == [2]
    scheduler.set_backoff(1, Backoff(0))
    scheduler.add_deferred(1, "ann")
    assert consumer.start() == []

    consumer.settle(2)
    assert consumer.start() == [1]
    scheduler.mark_saved()
    consumer.settle(1)
    assert scheduler.changed_failures == {1, 3}  # The events behind 3 are counted again.
    assert consumer.start() == [3]


def test_event_that_joins_a_blocked_group_is_counted_with_its_failure() -> None:
    consumer = Consumer(4)
    consumer.add("ann")
    assert consumer.scheduler.is_unsettled(1)
    consumer.fail(*consumer.start())
    consumer.scheduler.mark_saved()

    consumer.add("ann")

    assert consumer.scheduler.changed_failures == {1}


def test_event_that_an_operator_has_acted_on_while_it_ran_gets_another_turn() -> None:
    consumer = Consumer(2)
    consumer.add("ann", "ann")
    consumer.start()

    consumer.scheduler.mark_outdated(1)
    consumer.settle(1)

    assert consumer.start() == [1]


def test_only_the_check_for_slow_calls_is_due_while_no_worker_is_free() -> None:
    consumer = Consumer(2)
    consumer.add("ann", "bob", "cat")

    consumer.start()

    assert consumer.sleep() == EXTRA_AFTER_SECONDS


def test_exclusive_event_runs_alone() -> None:
    consumer = Consumer(4)
    consumer.add("ann", "bob")
    consumer.start()
    consumer.add("cat")

    consumer.scheduler.run_exclusively(consumer.running[2])
    assert consumer.start() == []
    consumer.settle(1)
    assert consumer.start() == [2]
    assert consumer.scheduler.next_due() == math.inf
    consumer.settle(2)
    assert consumer.start() == [3]


def test_failed_event_without_a_key_holds_the_later_groups_but_not_the_earlier_ones() -> None:
    consumer = Consumer(4)
    consumer.scheduler.pass_over(3)
    for position, key in enumerate(["ann", UNORDERED, "bob"], 1):
        consumer.scheduler.add_deferred(position, key)

    assert consumer.start() == [2, 1]
    consumer.fail(2)
    assert not consumer.scheduler.has_room()
    consumer.now += HOUR
    assert consumer.start() == [2]
    consumer.scheduler.move(consumer.running.pop(2), "cat")
    assert consumer.start() == [3, 2]


def test_unkeyed_event_loses_its_failure_and_is_saved_only_beside_deferred_events() -> None:
    consumer = Consumer(4)
    consumer.add("ann", UNORDERED)
    consumer.start()
    consumer.mark_unkeyed(2)
    assert not consumer.scheduler.is_deferred(2)

    consumer.add(UNORDERED)
    consumer.fail(*consumer.start(), delay=0)
    consumer.mark_unkeyed(*consumer.start())

    assert consumer.scheduler.backoff(3) is None


def test_unkeyed_events_are_asked_in_sweeps_and_as_soon_as_they_are_first() -> None:
    consumer = Consumer(4)
    consumer.add("ann", UNORDERED)
    consumer.start()
    consumer.mark_unkeyed(2)
    consumer.fail(1)
    consumer.add(UNORDERED)
    consumer.mark_unkeyed(*consumer.start())
    assert consumer.scheduler.read_through == 3

    pauses = []
    for _ in range(3):
        pauses.append(consumer.sleep())
        for position in (2, 3):
            assert consumer.start() == [position]
            consumer.mark_unkeyed(position)
        assert consumer.start() == []
    assert pauses == [1, 2, 4]

    consumer.scheduler.set_backoff(1, Backoff(0))
    for position in (1, 2, 3):
        assert consumer.start() == [position]
        consumer.settle(position)
    consumer.now += 2 * HOUR
    assert (consumer.start(), consumer.scheduler.next_due()) == ([], math.inf)


class AnyHistory(RuleBasedStateMachine):
    """Adds, starts and ends events in any order, and compares the scheduler with a plain list of unsettled events."""

    @initialize(concurrency=st.integers(2, 4), outage=st.sampled_from([("fail", "settle"), ("fail",), ("doubt",)]))
    def create(self, concurrency: int, outage: tuple[str, ...]) -> None:
        self.outage = outage  # how the events end that arrive in each minute of the final outage
        self.ends_unordered_at_once = False
        self.concurrency = concurrency
        self.consumer = Consumer(concurrency)
        self.scheduler = self.consumer.scheduler
        self.keys: dict[int, Hashable] = {}
        self.unsettled: set[int] = set()
        self.unkeyed: set[int] = set()
        self.doubts: set[int] = set()
        self.rows: set[int] = set()

    @rule(keys=st.lists(st.sampled_from([*"abcdefghijkl", "a", "a", None, UNORDERED]), min_size=1, max_size=8))
    def add(self, keys: list[Hashable]) -> None:
        for key in keys:
            if self.scheduler.has_room():
                position = self.consumer.add(key)
                self.keys[position] = key
                self.unsettled.add(position)
        self.start()

    @precondition(lambda self: self.keys.keys() - self.unsettled)
    @rule(choice=st.integers(0, 100))
    def resend(self, choice: int) -> None:
        settled = sorted(self.keys.keys() - self.unsettled)
        position = settled[choice % len(settled)]
        self.scheduler.add_deferred(position, self.keys[position])
        self.scheduler.expedite(position)
        self.unsettled.add(position)

    @rule(choice=st.integers(0, 100))
    def answer(self, choice: int) -> None:
        if failed := self.scheduler.failed_after(0):
            position = failed[choice % len(failed)]
            self.scheduler.mark_outdated(position)
            self.scheduler.set_backoff(position, Backoff(self.consumer.now, position in self.doubts, is_urgent=True))

    @rule(seconds=st.sampled_from([0.5, 2, 100]))
    def wait(self, seconds: float) -> None:
        self.consumer.now += seconds
        self.scheduler.defer_slow(self.consumer.now)
        self.start()

    @precondition(lambda self: self.consumer.running)
    @rule(
        endings=st.lists(
            st.tuples(st.integers(0, 3), st.sampled_from(["settle", "reuse", "fail", "doubt", "doubt", "repeat"])),
            min_size=1,
            max_size=6,
        )
    )
    def end_some(self, endings: list[tuple[int, str]]) -> None:
        for choice, how in endings:
            if running := sorted(self.consumer.running):
                self.end(running[choice % len(running)], how)
                self.start()

    def start(self) -> None:
        for _ in range(len(self.unkeyed) + 2):  # A sweep can take one pass for each unkeyed event.
            self.take_turns()
            if self.scheduler.next_due() > self.consumer.now:
                return
        pytest.fail("the consumer would never sleep")

    def take_turns(self) -> None:
        consumer = self.consumer
        while turn := self.scheduler.take(consumer.now):
            position, key = turn.position, self.keys[turn.position]
            self.unkeyed.discard(position)
            earlier = [self.keys[each] for each in self.unsettled - self.unkeyed if each < position]
            assert position in self.unsettled - consumer.running.keys()
            assert UNORDERED not in earlier
            assert key is None or key not in earlier + [self.keys[each] for each in consumer.running]
            consumer.running[position] = turn
            assert len(consumer.running) <= self.concurrency
            if backoff := self.scheduler.backoff(position):
                assert backoff.due <= consumer.now
            elif key is not UNORDERED:
                holds_up_doubt = key is not None and key in [self.keys[each] for each in self.doubts]
                assert holds_up_doubt or len(self.doubts | consumer.running.keys()) <= 2 * self.concurrency
            if key is UNORDERED and self.ends_unordered_at_once:
                self.end(position, "reuse")

    def end(self, position: int, how: str) -> None:
        consumer, is_unordered = self.consumer, self.keys[position] is UNORDERED
        if how == "repeat":
            self.scheduler.repeat(consumer.running.pop(position))
        elif how in ("fail", "doubt"):
            if how == "doubt" and not is_unordered:
                self.doubts.add(position)
            consumer.fail(position, delay=10, is_in_doubt=position in self.doubts)
        elif is_unordered and position > min(self.unsettled):
            consumer.mark_unkeyed(position)
            self.unkeyed.add(position)
        else:
            if not consumer.running[position].is_outdated:
                self.unsettled.remove(position)
                self.doubts.discard(position)
            consumer.settle(position, has_answer=how == "settle")

    @invariant()
    def saved_progress_loses_no_event(self) -> None:
        scheduler = self.scheduler
        changed = scheduler.changed_deferrals
        self.rows = (self.rows - changed) | set(filter(scheduler.is_deferred, changed))
        scheduler.mark_saved()

        first = min(self.unsettled, default=scheduler.last_added + 1)
        assert scheduler.settled_through(0) == first - 1
        assert {each for each in self.unsettled if each <= scheduler.read_through} <= self.rows <= self.unsettled

    def teardown(self) -> None:
        if hasattr(self, "consumer"):  # An example may end before `create`.
            self.check_outage_starves_nothing()
            self.check_all_settle()

    def check_outage_starves_nothing(self) -> None:
        """Check that each retry starts while new events keep arriving and failing.

        So does every other head, unless the in-doubt limit may stop it. `take_turns` checks that limit.
        """
        # These don't call a provider. If one were always running, it would rightly block all later events.
        self.ends_unordered_at_once = True
        for position in self.scheduler.failed_after(0):
            self.scheduler.set_backoff(position, Backoff(self.consumer.now, position in self.doubts))
        may_reach_limit = "doubt" in self.outage or len(self.doubts) >= self.concurrency
        waiting = {each for each in self.heads() if self.scheduler.backoff(each) or not may_reach_limit}
        endings: dict[int, str] = {}
        for _ in range(20 * (len(self.unsettled) + 1)):
            for position in list(self.consumer.running):
                is_unordered = self.keys[position] is UNORDERED
                self.end(position, "reuse" if is_unordered else endings.get(position, "fail"))
            if not waiting:
                return
            self.consumer.now += 60
            for how in self.outage:
                endings[self.scheduler.last_added + 1] = how
                self.add([None])
            waiting -= self.consumer.running.keys()
        pytest.fail(f"events {waiting} were starved")

    def heads(self) -> list[int]:
        """Return the first unsettled event of each group, apart from `UNORDERED`."""
        first: dict[Hashable, int] = {}
        for position in sorted(self.unsettled):
            key = self.keys[position]
            first.setdefault(position if key is None else key, position)
        return [position for key, position in first.items() if key is not UNORDERED]

    def check_all_settle(self) -> None:
        """Check that every event starts in the end, if the failures stop and the consumer sleeps as it is told to."""
        for _ in range(10_000):
            self.start()
            if self.consumer.running:
                self.end(min(self.consumer.running), "reuse")
            elif self.unsettled:
                assert self.scheduler.next_due() < math.inf
                self.consumer.now = max(self.consumer.now, self.scheduler.next_due())
            else:
                return
        pytest.fail("an event never started")


TestAnyHistory = pytest.mark.slow(AnyHistory.TestCase)
TestAnyHistory.settings = settings(
    stateful_step_count=30,
    max_examples=settings().max_examples // 2,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
