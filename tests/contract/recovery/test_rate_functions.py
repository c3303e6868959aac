"""A function as `rate_limits`, which gives each tenant their own limit. Most tests run in virtual time."""

import asyncio
import gc
import threading

import pytest

from journal import Intent, NotPerformed, Retry
from recovery.rates import Limit
from tests.contract.recovery.texts import EACH_WALK, Texts, gaps, place, spaced
from tests.contract.recovery.traffic import QUICK, SLOW, Reply, Traffic, now
from tests.support.threads import TIMEOUT_SECONDS
from tests.support.virtual_time import run_in_virtual_time


def with_rates(function):
    traffic = Traffic()
    traffic.open_options["rate_limits"] = function
    return traffic


def times(traffic, step):
    return [call.at for call in traffic.calls[step]]


def note_turns(traffic):
    """Return a list of the times at which an event has passed the step "turn"."""
    turns_at = []

    async def note(_event):
        turns_at.append(now())

    traffic.code["turn"] = note
    return turns_at


@pytest.mark.slow
def test_each_tenant_gets_its_rate_beside_a_slow_one():
    rates = {f"shop:{number}": 1 + number % 2 for number in range(20)}
    traffic = with_rates(lambda name: rates.get(name, 1))
    traffic.replies["slow"] = SLOW
    for name in ["slow", *rates]:
        traffic.order(name, count=6)

    traffic.run(8)

    for name, rate in rates.items():
        assert times(traffic, name)[0] < 0.3
        assert gaps(times(traffic, name)[1:]) == [pytest.approx(1.05 / rate, abs=0.05 / rate + 1e-6)] * 4


def test_none_means_no_limit_and_each_name_is_asked_once():
    asked = []
    traffic = with_rates(asked.append)
    traffic.options["local"] = {"provider": None}
    traffic.order("mail", "local", count=8)

    traffic.run(1)

    assert (len(traffic.done["local"]), asked) == (8, ["mail"])


@pytest.mark.parametrize("before, after, gap", [(1, 0.25, 4), (None, 1, 1), (1, None, 0)])
def test_new_rate_applies_after_a_minute(before, after, gap):
    traffic = with_rates(lambda _: before if now() < 1 else after)
    traffic.order("shop")
    traffic.order("shop", count=3, at=61)

    traffic.run(75)

    assert gaps(times(traffic, "shop")[1:]) == pytest.approx([gap] * 2, rel=0.06, abs=0.03)


@pytest.mark.slow
@pytest.mark.parametrize("before, after", [(1 / 61, 1 / 70), (1 / 61, 1)], ids=["lower", "higher"])
def test_new_rate_spaces_a_queue_from_its_next_request_without_holding_workers(before, after):
    traffic = with_rates(lambda _: before if now() < 1 else after)
    turns_at = note_turns(traffic)
    traffic.order("turn", "shop", count=4)

    traffic.run(220)

    assert gaps(times(traffic, "shop")) == spaced([1 / before, 1 / after, 1 / after])
    assert turns_at[-3:] == pytest.approx(times(traffic, "shop")[1:], abs=0.1)


@pytest.mark.slow
def test_function_that_blocks_for_one_provider_does_not_stop_the_others(open_journal, monkeypatch):
    monkeypatch.setattr("recovery.rates._ANSWER_SECONDS", 0)
    is_blocked, may_answer, has_mailed, has_retried = (threading.Event() for _ in range(4))
    attempts = []

    def rate_of(name):
        if name == "shop" and attempts:  # The retry comes from the provider's lane.
            is_blocked.set()
            may_answer.wait(2 * TIMEOUT_SECONDS)
        return 1000

    def call_shop():
        attempts.append("shop")
        if len(attempts) == 1:
            raise NotPerformed("try again")
        has_retried.set()

    def intents(event):
        run = call_shop if event.stream == "shop" else has_mailed.set
        return [Intent(event.effect_key("call"), run, provider=event.stream)]

    j = open_journal(rate_limits=rate_of)
    j.append("shop", "placed", op_id="placed")
    with j.consumer(
        "calls", intents=intents, start="beginning", concurrency=2, retry=Retry(initial=0.01, maximum=0.01)
    ):
        try:
            assert is_blocked.wait(TIMEOUT_SECONDS)
            j.append("mail", "placed", op_id="placed")
            assert has_mailed.wait(TIMEOUT_SECONDS)
            assert attempts == ["shop"]
        finally:
            may_answer.set()
        assert has_retried.wait(TIMEOUT_SECONDS)


def test_effect_that_is_cancelled_while_the_function_runs_is_not_sent():
    asked = []
    texts = Texts(give_up_if=lambda: bool(asked))

    async def main(j):
        await place(j, 1)
        await j.recover(0, intents=texts)

    run_in_virtual_time(main, rate_limits=asked.append)

    assert (asked, texts.sent_at) == (["sms"], [])


def test_event_that_has_begun_finishes_after_the_timeout_if_it_need_not_wait():
    texts = Texts()

    async def intents(event):
        yield Intent(event.effect_key("slow"), lambda: asyncio.sleep(5))
        yield texts(event)[0]

    async def main(j):
        await place(j, 1)
        return await j.recover(0, intents=intents, timeout=1)

    assert run_in_virtual_time(main, rate_limits=lambda _: 1).ran == 2


@pytest.mark.slow
def test_retries_of_a_forgotten_provider_wait_in_their_lane(monkeypatch):
    monkeypatch.setattr("recovery.rates._SWEEP_SIZE_MIN", 1)
    traffic = with_rates(lambda _: 0.2)
    traffic.replies["shop"] = lambda call: QUICK if call.is_retry else Reply(10 - now(), NotPerformed)
    turns_at = note_turns(traffic)
    traffic.order("turn", "shop", count=2)
    traffic.order("mail", "sms", at=25)  # New names make the journal forget the idle ones.

    traffic.run(40, retry=Retry(initial=20, jitter=False))

    retried_at = [call.at for call in traffic.retries("shop")]
    assert gaps(retried_at) == spaced([5])
    assert [at for at in turns_at if at > 25] == pytest.approx(retried_at, abs=0.1)


@EACH_WALK
@pytest.mark.parametrize(
    "function, message",
    [
        (lambda name: {}[name], "rate_limits('sms') raised KeyError"),
        (lambda _: "2", "the result of rate_limits('sms') must be a number"),
        (lambda _: 0, "at least one request a day"),
    ],
    ids=["raises", "text", "zero"],
)
def test_faulty_function_fails_the_event_before_anything_is_recorded(function, message, options):
    texts = Texts(permanent=(KeyError, RuntimeError, TypeError, ValueError), on_uncertain="continue")

    async def main(j):
        await place(j, 1)
        return await j.recover("texts", intents=texts, **options), list(await j.unfinished())

    settled, unfinished = run_in_virtual_time(main, rate_limits=function)

    assert (texts.sent_at, unfinished, settled.stopped.reason) == ([], [], "failed")
    assert message in str(settled.stopped.error)


@pytest.mark.slow
def test_fault_for_one_tenant_delays_no_other_and_its_events_run_after_a_repair():
    traffic = with_rates(lambda name: 1 / 0 if name == "broken" and now() < 10 else 10)
    traffic.order("mail", "broken")
    traffic.order("broken", count=10)
    traffic.order("shop", count=5, at=0.5, every=1)

    traffic.run(30, retry=Retry(initial=4, maximum=4))

    assert traffic.longest_wait("shop") < 0.1
    assert (len(traffic.calls["mail"]), len(traffic.calls["broken"])) == (1, 11)
    assert times(traffic, "broken")[0] >= 10


def test_fault_for_the_second_effect_of_a_list_keeps_the_result_of_the_first():
    def intents(event):
        return [Intent(event.effect_key(name), Texts().send, provider=name) for name in ("mail", "broken")]

    async def main(j):
        await place(j, 1)
        return await j.recover(0, intents=intents), list(await j.unfinished())

    settled, unfinished = run_in_virtual_time(main, rate_limits={"mail": None}.__getitem__)

    assert (settled.ran, settled.stopped.reason, unfinished) == (1, "failed", [])


def test_consumer_survives_a_fault_while_events_are_queued():
    traffic = with_rates(lambda _: 1 / 0 if 50 < now() < 150 else 0.01)
    traffic.order("shop", count=3)
    traffic.order("mail", at=160)

    traffic.run(300, retry=Retry(initial=20, maximum=20))

    assert (len(traffic.done["shop"]), len(traffic.done["mail"])) == (3, 1)
    assert times(traffic, "shop")[1] >= 150
    assert min(gaps(times(traffic, "shop"))) > 99.9


def test_finished_effect_is_reused_without_asking_for_its_rate():
    async def main(j):
        await place(j, 1)
        await j.recover(0, intents=Texts(provider=None))
        return await j.recover(0, intents=Texts(provider="deleted"))

    assert run_in_virtual_time(main, rate_limits=lambda name: {}[name]).reused == 1


def test_idle_names_are_forgotten_but_not_one_that_has_to_wait(monkeypatch):
    monkeypatch.setattr("recovery.rates._SWEEP_SIZE_MIN", 4)
    rare = Texts(provider="rare")

    def count_limits():
        gc.collect()
        return sum(type(each) is Limit for each in gc.get_objects())

    def intents(event):
        if event.position in (1, 14):
            return rare(event)
        return [Intent(event.effect_key("text"), lambda: asyncio.sleep(12), provider=event.stream)]

    async def main(j):
        before = count_limits()
        await place(j, 14)
        await j.recover(0, intents=intents)
        return count_limits() - before

    kept = run_in_virtual_time(main, rate_limits=lambda name: 1 / 150 if name == "rare" else 1)

    assert kept <= 4
    assert gaps(rare.sent_at) == spaced([150])


@pytest.mark.slow
def test_retry_after_a_slow_lookup_counts_although_its_provider_was_idle(monkeypatch):
    monkeypatch.setattr("recovery.rates._SWEEP_SIZE_MIN", 1)
    sent_at = []

    async def send():
        sent_at.append(now())
        if len(sent_at) == 1:
            raise TimeoutError

    async def main(j):
        async def find():
            await asyncio.sleep(20)
            await j.recover(0, intents=lambda event: [Intent(event.effect_key("x"), list, provider=event.stream)])
            raise NotPerformed("no such text")

        await place(j, 2)
        for _ in range(2):
            await j.recover("texts", intents=Texts(run=send, reconcile=find, grace=0, reconcile_timeout=60))

    run_in_virtual_time(main, rate_limits=lambda _: 0.2)

    assert gaps(sent_at)[-1] >= 5
