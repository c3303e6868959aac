"""The option `rate_limits`. Most tests run in virtual time."""

import asyncio
import math
import random
import threading
from collections import defaultdict
from enum import StrEnum

import pytest

import journal
from journal import Intent, NotPerformed, Retry, RetryAfter
from journal.errors import JournalClosedError
from journal.values.admin import Outage
from tests.contract.recovery.texts import EACH_WALK, Texts, gaps, place, spaced
from tests.contract.recovery.traffic import QUICK, REFUSED, Reply, Traffic, now
from tests.support.threads import wait_until
from tests.support.virtual_time import run_in_virtual_time


def about(value):
    return pytest.approx(value, abs=0.01)


def limited(per_second):
    traffic = Traffic()
    traffic.open_options["rate_limits"] = {"sms": per_second}
    return traffic


def recover(intents, count, per_second, **options):
    """Return the result of `recover` for some new events, and when it returned."""

    async def main(j):
        await place(j, count)
        return await j.recover("texts", intents=intents, **options), now()

    return run_in_virtual_time(main, rate_limits={"sms": per_second})


def test_cancelled_backlog_does_not_use_up_the_permits():
    wanted, cancelled = Texts(), Texts(give_up_if=lambda: bool(cancelled.sent_at))

    recover(lambda event: (wanted if event.position == 41 else cancelled)(event), 41, 5, keep_going=True)

    assert (len(cancelled.sent_at), gaps(cancelled.sent_at + wanted.sent_at)) == (1, spaced([0.2]))


# Spacing


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_spaces_requests_evenly_even_after_a_quiet_period(concurrency):
    traffic = limited(10)
    traffic.order("sms")
    traffic.order("sms", count=20, at=3)

    traffic.run(6, concurrency=concurrency)

    assert gaps(call.at for call in traffic.calls["sms"]) == [about(3), *spaced([0.1] * 19)]


@EACH_WALK
def test_recover_finishes_a_limited_backlog_without_using_up_max_sleep(options):
    texts = Texts()

    settled, _ = recover(texts, 10, 0.5, max_sleep=1, **options)

    assert (settled.ran, settled.stopped) == (10, None)
    assert gaps(texts.sent_at) == spaced([2] * 9)


def test_backlog_stays_five_percent_below_the_limit():
    """At the exact rate, jitter would make a provider that counts each second's requests answer 429."""
    texts = Texts()

    recover(texts, 6, 1)

    assert gaps(texts.sent_at[1:]) == about([1.05] * 4)


def test_keep_going_can_still_sleep_for_a_retry_after_a_limited_backlog():
    texts = Texts()

    async def throttle_the_last():
        await texts.send()
        if len(texts.sent_at) == 10:
            raise RetryAfter(4)

    texts.options["run"] = throttle_the_last

    settled, _ = recover(texts, 10, 0.5, keep_going=True, max_sleep=5)

    assert (settled.ran, settled.stopped) == (10, None)


def test_rate_limit_does_not_let_keep_going_sleep_longer_for_a_retry():
    async def throttle():
        raise RetryAfter(60)

    _, ended_at = recover(Texts(run=throttle), 1, 1 / 3600, keep_going=True, max_sleep=5)

    assert ended_at < 5


def test_effects_of_one_event_each_need_a_permit():
    texts = Texts()

    recover(lambda event: [Intent(event.effect_key(name), **texts.options) for name in "abc"], 1, 1)

    assert gaps(texts.sent_at) == spaced([1, 1])


@pytest.mark.slow
def test_consumers_of_one_handle_share_the_limit():
    texts = Texts()

    def surveys(event):
        return [Intent(event.effect_key("survey"), **texts.options)]

    async def main(j):
        async with j.consumer("texts", intents=texts, concurrency=4), j.consumer("surveys", intents=surveys):
            await place(j, 10)
            await asyncio.sleep(30)

    run_in_virtual_time(main, rate_limits={"sms": 1})

    assert gaps(texts.sent_at) == spaced([1] * 19)


@pytest.mark.parametrize("provider", ["mail", None])
def test_intent_with_another_name_has_no_limit(provider):
    settled, ended_at = recover(Texts(provider=provider), 5, 1)

    assert (settled.ran, ended_at) == (5, about(0))


def test_wall_clock_does_not_affect_the_spacing():
    texts = Texts()

    async def main(j):
        await place(j, 3)
        await j.recover("texts", intents=texts)

    run_in_virtual_time(main, rate_limits={"sms": 1}, clock=lambda: 1_800_000_000 * 10**9)

    assert gaps(texts.sent_at) == spaced([1, 1])


# What takes a permit


@pytest.mark.parametrize("is_generator", [False, True])
def test_reused_effect_takes_no_permit(is_generator):
    texts = Texts()

    async def generate(event):
        yield texts(event)[0]

    async def main(j):
        await place(j, 5)
        await j.recover(0, intents=texts)
        await asyncio.sleep(10)
        await j.append("new", "shipped", op_id="shipped")
        began_at = now()
        settled = await j.recover(0, intents=generate if is_generator else texts)
        return settled.reused, settled.ran, now() - began_at

    assert run_in_virtual_time(main, rate_limits={"sms": 1}) == (5, 1, about(0))


def test_reused_effect_behind_a_new_one_does_not_wait_for_a_permit():
    async def main(j):
        await place(j, 2)
        await j.recover(0, intents=Texts(provider=None), stream="order-1")
        settled = await j.recover(0, intents=Texts())
        return settled.ran, settled.reused, now()

    assert run_in_virtual_time(main, rate_limits={"sms": 1}) == (1, 1, about(0))


@pytest.mark.parametrize("concurrency", [1, 4])
def test_retry_follows_its_lookup_at_once_and_delays_the_next_permit(concurrency):
    requests = []

    async def send():
        requests.append(("send", now()))
        if len(requests) == 1:
            raise TimeoutError

    async def find():
        requests.append(("find", now()))
        raise NotPerformed("no such text")

    async def main(j):
        intents = Texts(run=send, reconcile=find, grace=0)
        async with j.consumer("texts", intents=intents, concurrency=concurrency, retry=Retry(initial=1, maximum=1)):
            await place(j, 1)
            await j.append("order-0", "delivered", op_id="delivered")
            await asyncio.sleep(60)

    run_in_virtual_time(main, rate_limits={"sms": 0.1})

    assert requests == [("send", about(0)), ("find", about(10)), ("send", about(10)), ("send", about(30.5))]


def test_waiting_for_a_permit_does_not_use_up_run_timeout():
    remaining = []

    async def send():
        remaining.append(journal.current_attempt().remaining)

    recover(Texts(run=send, run_timeout=2), 3, 0.1)

    assert remaining == about([2, 2, 2])


# Queueing in a lane


@pytest.mark.slow
def test_mails_behind_a_backlog_of_limited_texts_go_out_at_once():
    traffic = limited(10)
    traffic.order("sms", count=250)
    traffic.order("mail", count=10, at=0.001)

    traffic.run(30)

    assert traffic.longest_wait("mail") < 0.1
    assert traffic.longest_wait("sms") < 26.3
    assert [call.order for call in traffic.calls["sms"]] == list(range(250))


@pytest.mark.slow
def test_retry_after_of_one_recipient_delays_nobody_else():
    traffic = limited(10)
    traffic.replies["sms"] = lambda call: Reply(0.02, lambda _: RetryAfter(3600)) if call.order == 3 else QUICK
    traffic.order("sms", count=20)

    traffic.run(10)

    assert gaps(call.at for call in traffic.calls["sms"]) == spaced([0.1] * 19)


@pytest.mark.slow
def test_retry_takes_a_permit_but_does_not_wait_for_the_backlog():
    traffic = limited(1)
    traffic.replies["sms"] = lambda call: REFUSED if call.order == 3 and not call.is_retry else QUICK
    traffic.order("sms", count=30)

    traffic.run(40)

    assert traffic.done["sms"][3] < 7
    assert gaps(call.at for call in traffic.calls["sms"]) == spaced([1] * 30)


def test_queued_event_can_give_up_without_a_permit():
    traffic = limited(1 / 3600)
    cancelled = []
    traffic.options["sms"] = {"give_up_if": lambda: bool(cancelled), "on_uncertain": "stop"}

    async def cancel(event):
        cancelled.append(event)

    traffic.code["cancel"] = cancel
    traffic.order("sms", count=2)
    traffic.order("cancel", at=5)
    traffic.order("mail", at=6, stream="order-1")

    traffic.run(10)

    assert len(traffic.calls["sms"]) == 1
    assert traffic.longest_wait("mail") < 0.1


def test_queue_for_a_rate_limit_is_not_reported_as_an_outage(open_journal, clock):
    j = open_journal(rate_limits={"sms": 1 / 1800}, clock=clock)
    for number in range(10):
        j.append(f"order-{number}", "shipped", op_id="shipped")
    queue = Outage("sms", 9, failed=0, uncertain=0, is_slow=True)

    with j.consumer("texts", intents=Texts(run=lambda: None), start="beginning", concurrency=4):
        wait_until(lambda: [cursor.outages for cursor in j.admin.status().cursors] == [(queue,)])
        clock.advance(1200 * 10**9)

        assert not j.admin.status().needs_operator


def with_preparation(traffic, seconds):
    """Add the step "render", which takes `seconds()`. Return the list of the events for which it has run."""
    rendered = []

    async def render(event):
        rendered.append(event.op_id)
        await asyncio.sleep(seconds())

    traffic.code["render"] = render
    return rendered


def test_new_event_does_not_take_the_permit_of_a_queued_one():
    traffic = limited(1)
    with_preparation(traffic, lambda: 2)
    traffic.order("sms", count=2)
    traffic.order("render", "sms", count=2, at=0.5, every=0.1)  # They occupy both workers when a permit is due.

    traffic.run(10, concurrency=2)

    assert [call.order for call in traffic.calls["sms"]] == [0, 1, 2, 3]


@pytest.mark.slow
def test_preparation_is_not_repeated_at_70_percent_of_the_limit():
    traffic = limited(1)
    traffic.replies["sms"] = Reply(1.5)
    rendered = with_preparation(traffic, lambda: 5)
    traffic.order("render", "sms", count=60, every=1 / 0.7)

    traffic.run(100, concurrency=5)

    assert len(rendered) == 60
    assert traffic.longest_wait("sms") < 7


@pytest.mark.slow
def test_uneven_preparation_neither_bunches_requests_nor_runs_a_third_time():
    traffic = limited(1)
    durations = random.Random(1)
    rendered = with_preparation(traffic, lambda: durations.uniform(0, 3))
    traffic.order("render", "sms", count=30)

    traffic.run(60)

    assert len(traffic.done["sms"]) == 30
    assert min(gaps(call.at for call in traffic.calls["sms"])) > 0.99
    assert max(map(rendered.count, rendered)) == 2


@pytest.mark.slow
def test_consumer_catches_up_after_a_burst_at_70_percent_of_the_limit():
    traffic = limited(1)
    traffic.replies["sms"] = Reply(1.5)
    rendered = with_preparation(traffic, lambda: 5)
    traffic.order("render", "sms", count=10)
    traffic.order("render", "sms", count=80, every=1 / 0.7)

    traffic.run(130, concurrency=8)

    assert len(traffic.done["sms"]) == 90
    assert [rendered.count(str(order)) for order in range(80, 90)] == [1] * 10


# Sleeping


@EACH_WALK
def test_timeout_ends_the_wait_and_nothing_is_recorded_for_the_waiting_effects(options):
    async def main(j):
        await place(j, 3)
        settled = await j.recover("texts", intents=Texts(), timeout=5, **options)
        return settled, now(), await j.unfinished()

    settled, ended_at, unfinished = run_in_virtual_time(main, rate_limits={"sms": 1 / 3600})

    assert (settled.ran, settled.stopped.reason, list(unfinished)) == (1, "timeout", [])
    assert 5 <= ended_at < 5.2


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_stops_while_it_waits_and_its_successor_sends_the_rest(concurrency):
    texts = Texts()

    async def main(j):
        async with j.consumer("texts", intents=texts, concurrency=concurrency):
            await place(j, 2)
            await asyncio.sleep(5)
        stopped_at = now()
        await j.recover("texts", intents=texts)
        return stopped_at

    assert run_in_virtual_time(main, rate_limits={"sms": 1 / 60}) < 5.2
    assert texts.sent_at == about([0, 60])


def test_sleeping_call_does_not_hold_the_key_and_reuses_the_result_of_another():
    texts = Texts()

    async def main(j):
        await place(j, 2)
        recovery = asyncio.create_task(j.recover(0, intents=texts))
        await asyncio.sleep(5)
        await j.recover(0, intents=Texts(provider=None), stream="order-1")
        return now(), await recovery

    other_ended_at, settled = run_in_virtual_time(main, rate_limits={"sms": 1 / 60})

    assert other_ended_at == about(5)
    assert (settled.ran, settled.reused, len(texts.sent_at)) == (1, 1, 1)


def test_failure_of_an_earlier_event_ends_the_wait_of_later_ones():
    async def refuse():
        await asyncio.sleep(1)
        raise NotPerformed("refused")

    settled, ended_at = recover(Texts(run=refuse), 3, 1 / 3600, concurrency=4)

    assert settled.stopped.reason == "failed"
    assert ended_at < 1.2


@EACH_WALK
def test_close_ends_the_wait(open_journal, options):
    j = open_journal(rate_limits={"sms": 1 / 3600})
    is_waiting, sent, errors = threading.Event(), [], []

    def texts(event):
        if sent:
            is_waiting.set()
        yield Intent(event.effect_key("text"), lambda: sent.append(event), provider="sms")

    def work():
        try:
            j.recover("texts", intents=texts, **options)
        except JournalClosedError as error:
            errors.append(error)

    j.append("order", "shipped", op_id="shipped")
    j.append("order", "delivered", op_id="delivered")
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    assert is_waiting.wait(60)

    j.close()
    thread.join(60)

    assert (len(sent), len(errors)) == (1, 1)


# Arguments


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "rate_limits, error, message",
    [
        *[({"sms": rate}, ValueError, "one request a day") for rate in (0, -1, 1 / 90_000, math.nan, math.inf)],
        *[(rates, ValueError, "Pass a function") for rates in ({"shop:*": 2}, defaultdict(lambda: 2))],
        *[(function, TypeError, "rate_limits") for function in (lambda: 2, asyncio.sleep)],
        *[({"sms": rate}, TypeError, "number of requests per second") for rate in (True, "10", None)],
        *[({name: 10}, TypeError, "a key of rate_limits must be a name") for name in (None, 1)],
        *[({name: 10}, ValueError, "a key of rate_limits must have") for name in ("", "a\nb", "x" * 65)],
        *[(value, TypeError, "must map providers") for value in (10, "sms", [("sms", 10)], [])],
    ],
)
def test_invalid_rate_limits_are_refused_before_the_journal_is_created(tmp_path, rate_limits, error, message):
    with pytest.raises(error, match=message):
        journal.open(tmp_path / "new", create=True, rate_limits=rate_limits)

    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize("rate", [1 / 86_400, 1 / 24 / 60 / 60, 1 / 60 / 60 / 24])
def test_one_request_a_day_is_allowed(rate):
    settled, _ = recover(Texts(), 1, rate)

    assert settled.ran == 1


def test_provider_may_be_an_enum():
    provider = StrEnum("Provider", ["sms"]).sms
    texts = Texts(provider=provider)

    async def main(j):
        await place(j, 2)
        await j.recover(0, intents=texts)

    run_in_virtual_time(main, rate_limits={provider: 1})

    assert gaps(texts.sent_at) == spaced([1])
