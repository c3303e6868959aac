"""Under a named cursor, a new key never takes the place of an effect that its event has already begun."""

import time
import uuid
from collections import Counter
from functools import partial

import pytest

from journal import Accepted, Execute, Intent, NotPerformed, RetryAfter
from tests.support.threads import wait_until

NAME = "orders"
BY = {"actor": "ops", "reason": "checked"}


class Declined(Exception):
    pass


class Shop:
    """Runs releases of one program. Its providers know a step by its name, so "charge/2" is a second "charge"."""

    def __init__(self, j, shape, options):
        self.j, self.shape, self.options = j, shape, options
        self.event = j.append("order-7", "placed", op_id="placed")
        self.done = Counter()
        self.down, self.declining, self.silent = set(), set(), set()

    def perform(self, step):
        if step in self.down:
            raise NotPerformed("connection refused")
        if step in self.declining:
            raise Declined
        self.done[step] += 1
        if step in self.silent:
            raise TimeoutError
        return step

    def intent(self, key, **options):
        return Intent(key, partial(self.perform, key.partition("/")[0]), permanent=Declined, **options)

    def intents(self, steps):
        return self.shape([self.intent(each) if isinstance(each, str) else each for each in steps])

    def run(self, *steps, cursor=NAME, **options):
        """Return the reason and the key of the stop, if there is one."""
        named = {"start": "beginning", **self.options} if isinstance(cursor, str) else {}
        self.stop = self.j.recover(cursor, intents=lambda _: self.intents(steps), **named, **options).stopped
        return self.stop and (self.stop.reason, self.stop.key)

    def run_until(self, *steps):
        """Leave the event unsettled, because the provider of its last step is down for a while."""
        step = steps[-1].partition("/")[0]
        self.down.add(step)
        assert self.run(*steps) == ("failed", steps[-1])
        self.down.remove(step)

    def rewind(self):
        self.j.admin.move_cursor(NAME, to=0, **BY)

    def problem(self):
        (problem,) = [each for each in self.j.admin.status().problems if each.reason == "orphaned"]
        return problem


@pytest.fixture
def lists(j):
    return Shop(j, list, {})


@pytest.fixture
def generators(j):
    return Shop(j, iter, {})


@pytest.fixture(params=[list, iter], ids=["list", "generator"])
def shop(j, request):
    return Shop(j, request.param, {})


def once(*steps):
    return dict.fromkeys(steps, 1)


# What stops


@pytest.mark.parametrize("options", [{}, {"concurrency": 4}, {"keep_going": True}], ids=str)
@pytest.mark.parametrize("shape", [list, iter], ids=["list", "generator"])
def test_random_key_does_not_charge_again_in_a_retry_of_the_mail(j, shape, options):
    shop, first = Shop(j, shape, options), f"charge/{uuid.uuid4()}"
    shop.run_until(first, "mail")

    for _ in range(2):
        assert shop.run(f"charge/{uuid.uuid4()}", "mail") == ("orphaned", first)

    assert shop.done == once("charge")


def test_random_key_does_not_charge_again_after_a_wait_for_a_slow_provider(j):
    charges = Counter()

    def charge(stream):
        charges[stream] += 1

    def intents(event):
        mail = Intent(event.effect_key("mail"), partial(time.sleep, 0.05), provider="mail")
        return [Intent(uuid.uuid4(), partial(charge, event.stream), provider="bank"), mail]

    orders = [f"order-{number}" for number in range(6)]
    j.append_across([(order, "placed", {}) for order in orders])
    j.recover(NAME, intents=intents, keep_going=True, concurrency=2)

    assert charges == once(*orders)


def test_consumer_needs_an_operator_at_once_and_goes_on_with_the_old_key(lists):
    j = lists.j
    lists.run_until("dns", "certificate")

    with j.consumer(NAME, intents=lambda _: lists.intents(["dns/2", "certificate"]), concurrency=2):
        wait_until(lambda: any(each.reason == "orphaned" for each in j.admin.status().problems))
        problem = lists.problem()
        assert (problem.key, problem.needs_operator, j.admin.status().needs_operator) == ("dns", True, True)
        assert "'dns/2'" in problem.error
        assert "clear" not in problem.error + problem.advice

    assert lists.run("dns", "certificate") is None
    assert lists.done == once("dns", "certificate")


def test_rename_stops_while_the_event_waits_after_its_last_effect(generators):
    def release(key):
        def intents(_):
            yield generators.intent(key)
            raise RetryAfter(60)

        return generators.j.recover(NAME, intents=intents, max_sleep=0).stopped

    assert release("dns").reason == "waiting"
    assert (release("dns/2").reason, generators.done) == ("orphaned", once("dns"))


def test_effect_that_an_operator_has_accepted_is_not_repeated(shop):
    shop.silent.add("charge")
    shop.run("charge")
    shop.j.admin.resolve("charge", Accepted("ch_1"), **BY)

    assert shop.run("charge/2") == ("orphaned", "charge")


def test_rename_stops_behind_an_uncertain_effect_that_was_passed(shop):
    text = shop.intent("text", on_uncertain="continue")
    shop.silent.add("text")
    shop.run(text, "charge")
    assert shop.run(text, "charge") is None
    shop.rewind()

    assert shop.run(text, "charge/2") == ("orphaned", "charge")


def test_rename_stops_although_an_inserted_step_was_begun_last(lists):
    lists.run_until("charge", "mail")
    lists.run_until("check", "charge", "mail")

    assert lists.run("check", "charge/2", "mail") == ("orphaned", "charge")


def test_renamed_compensation_stops_again_after_an_inserted_step_has_run(lists):
    def ship(refund):
        return lists.intent("ship", on_permanent_failure=lambda _: [lists.intent(refund)])

    lists.declining.add("ship")
    assert lists.run(ship("refund")) is None
    lists.rewind()

    for _ in range(2):
        assert lists.run("check", ship("refund/2")) == ("orphaned", "refund")
    assert lists.done == once("check", "refund")


def test_removed_unfinished_step_does_not_hide_a_rename(shop):
    shop.run_until("charge", "mail")

    assert shop.run("charge/2") == ("orphaned", "charge")
    assert "'charge/2'" in str(shop.stop)


def test_inserted_step_does_not_hide_a_rename(lists):
    lists.run_until("charge", "mail")

    assert lists.run("check", "charge/2", "mail") == ("orphaned", "charge")
    assert "new to this event: 'check', 'charge/2'. " in str(lists.stop)


@pytest.mark.slow
def test_rename_stops_among_many_finished_events(j):
    def release(name):
        return lambda event: [Intent((name, event.op_id), str)] if event.data else []

    j.append_all("orders", [(str(number), number == 299) for number in range(300)])
    j.recover("audit", intents=lambda event: [Intent(event.effect_key("audit"), str)])
    for stream in (None, "orders"):
        j.recover(f"{NAME}-{stream}", intents=release(f"old-{stream}"), stream=stream, start="beginning")
        j.admin.move_cursor(f"{NAME}-{stream}", to=0, **BY)

        stop = j.recover(f"{NAME}-{stream}", intents=release("new"), stream=stream).stopped

        assert (stop.reason, stop.key) == ("orphaned", (f"old-{stream}", "299"))


# Following the advice


def test_old_key_where_it_has_a_record_finishes_old_and_new_events(shop):
    j = shop.j
    shop.run_until("charge/order-7", "mail/order-7")
    assert shop.run("charge/2/order-7", "mail/order-7") == ("orphaned", "charge/order-7")
    assert "the old key in its place for each event where that has a record" in str(shop.stop)

    def intents(event):
        old = f"charge/{event.stream}"
        return shop.intents([old if j.get_effect(old) else f"charge/2/{event.stream}", f"mail/{event.stream}"])

    j.append("order-8", "placed", op_id="placed")

    assert j.recover(NAME, intents=intents).stopped is None
    assert shop.done == {"charge": 2, "mail": 2}
    assert j.result("charge/2/order-8") == "charge"


def test_new_effect_runs_once_the_old_intent_is_returned_too(shop):
    shop.run("charge", "text")
    shop.rewind()
    assert shop.run("charge", "call") == ("orphaned", "text")
    assert "ing the old intent" in str(shop.stop)

    assert shop.run("charge", "text", "call") is None
    assert shop.done == once("charge", "text", "call")


@pytest.mark.parametrize("begun", [["charge"], ["charge", "mail"]], ids=["unfinished", "finished"])
def test_step_in_front_of_a_generator_runs_once_it_follows_the_old_steps(generators, begun):
    generators.run_until(*begun)

    assert generators.run("check", "charge", "mail")[0] == "orphaned"
    assert "no longer" not in str(generators.stop) + generators.problem().summary
    assert "If you've added an effect in front, yield it after the old ones" in str(generators.stop)
    assert generators.run("charge", "mail", "check") is None
    assert generators.done == once("check", "charge", "mail")


@pytest.mark.parametrize("old_step", ["finished", "in doubt", "failed"])
def test_numeric_recover_finishes_an_event_whose_step_was_removed(shop, old_step):
    j, position = shop.j, shop.event.position
    {"finished": set(), "in doubt": shop.silent, "failed": shop.down}[old_step].add("text")
    if shop.run("text") is None:
        shop.rewind()
    assert shop.run("mail", "ship") == ("orphaned", "text")
    problem = shop.problem()
    (call,) = [line for line in problem.advice.splitlines() if line.startswith("j.recover(")]
    assert ("resolve" in [each.action for each in problem.remedies]) == (old_step == "in doubt")

    if old_step == "in doubt":
        j.admin.resolve("text", Accepted("sent"), **BY)
    j.append("order-7", "an operator may have dismissed this one", op_id="later")
    names = {"j": j, "intents": lambda event: shop.intents(["mail", "ship"] if event.op_id == "placed" else ["pay"])}
    shop.down.add("ship")
    assert eval(call, names).stopped.key == "ship"
    shop.down.clear()
    assert "until the result's `stopped` is None" in problem.advice
    assert eval(call, names).stopped is None
    if old_step == "failed":
        j.admin.park_event(NAME, position, **BY)
        j.admin.dismiss_event(NAME, position, **BY)

    assert shop.run("mail", "ship") is None
    assert +shop.done == once("mail", "ship") | ({} if old_step == "failed" else once("text"))
    assert not j.admin.status().needs_operator


def test_advice_does_not_run_the_effects_after_a_removed_decline(shop):
    shop.declining.add("charge")
    shop.run("charge", "ship")
    shop.rewind()

    assert shop.run("ship") == ("orphaned", "charge")
    assert "j.recover" not in shop.problem().advice
    assert shop.run("charge", "ship") is None
    assert not shop.done


@pytest.mark.parametrize("outcome", [Accepted("ch_1"), NotPerformed()], ids=["accepted", "not performed"])
@pytest.mark.parametrize("has_handler", [False, True])
def test_decline_in_front_of_a_charge_in_doubt_stops_until_that_is_resolved(lists, has_handler, outcome):
    lists.silent.add("charge")
    lists.run("charge")
    lists.declining.add("check")
    check = lists.intent("check", on_permanent_failure=(lambda _: [lists.intent("sorry")]) if has_handler else None)

    for _ in range(2):
        assert lists.run(check, "charge") == ("orphaned", "charge")
    problem = lists.problem()
    assert problem.needs_operator
    assert problem.error.endswith("Check the provider's records, and resolve it")
    assert [each.arguments for each in problem.remedies if each.action == "resolve"] == [{"key": "charge"}]

    lists.j.admin.resolve("charge", outcome, **BY)

    assert lists.run(check, "charge") is None
    assert lists.done == once("charge") | (once("sorry") if has_handler else {})


# What keeps working


@pytest.mark.parametrize("index", range(4))
def test_step_can_be_inserted_anywhere_in_a_list(lists, index):
    steps = ["charge", "ship", "mail"]
    lists.run_until(*steps)
    steps.insert(index, "new")

    assert lists.run(*steps) is None
    assert lists.done == once(*steps)


def test_step_can_be_inserted_in_front_of_a_handled_failure(lists):
    ship = lists.intent("ship", on_permanent_failure=lambda _: lists.intents(["refund", "mail"]))
    lists.declining.add("ship")
    lists.down.add("mail")
    lists.run("charge", ship)
    lists.down.clear()

    assert lists.run("check", "charge", ship) is None
    assert lists.done == once("check", "charge", "refund", "mail")


def test_steps_can_be_inserted_before_and_after_a_failure_is_handled(lists):
    ship = lists.intent("ship", on_permanent_failure=lambda _: lists.intents(["refund"]))
    lists.run_until("charge", "ship")
    lists.declining.add("ship")
    lists.down.add("refund")
    assert lists.run("check", "charge", ship) == ("failed", "refund")
    lists.down.clear()

    assert lists.run("check", "score", "charge", ship) is None
    assert lists.done == once("check", "score", "charge", "refund")


def test_inserted_step_can_fail_in_front_of_a_handled_failure(lists):
    ship = lists.intent("ship", on_permanent_failure=lambda _: lists.intents(["refund"]))
    check = lists.intent("check", on_permanent_failure=lambda _: lists.intents(["sorry"]))
    lists.declining |= {"check", "ship"}
    lists.run(ship)
    lists.rewind()

    assert lists.run(check, ship) is None
    assert lists.done == once("refund", "sorry")


def test_inserted_step_can_fail_in_front_of_finished_ones(lists):
    lists.run_until("charge", "mail")
    lists.declining.add("check")

    assert (
        lists.run(lists.intent("check", on_permanent_failure=lambda _: lists.intents(["sorry"])), "charge", "mail")
        is None
    )
    assert lists.done == once("charge", "sorry")


def test_finished_step_can_be_removed(shop):
    shop.run_until("text", "charge")

    assert shop.run("charge", "mail") is None
    assert shop.done == once("text", "charge", "mail")


def test_rewind_runs_an_added_last_step(shop):
    shop.run("charge", "mail")
    shop.rewind()

    assert shop.run("charge", "mail", "survey") is None
    assert shop.done == once("charge", "mail", "survey")


def test_generator_can_branch_on_a_result(generators):
    def intents(_):
        yield generators.intent("score")
        yield generators.intent(f"after-{generators.j.result('score')}")
        yield generators.intent("mail")

    for step in ("after-score", "mail", None):
        generators.down = {step}
        stop = generators.j.recover(NAME, intents=intents).stopped
        assert (stop and stop.key) == step

    assert generators.done == once("score", "after-score", "mail")


def test_cleared_key_runs_again_in_front_of_begun_effects(shop):
    shop.run_until("text", "charge", "mail")
    shop.j.clear_effect("text", reason="it never arrived")
    shop.j.clear_effect("mail", reason="start afresh")

    assert shop.run("text", "charge", "mail") is None
    assert shop.done == {"text": 2, "charge": 1, "mail": 1}


@pytest.mark.parametrize("first, second", [(NAME, "mails"), (0, NAME), (NAME, 0)])
def test_second_cursor_has_its_own_effects(shop, first, second):
    shop.run("charge", cursor=first)

    assert shop.run("mail", cursor=second) is None


def test_later_event_can_correct_a_request(shop):
    def intents(event):
        shop.declining = {"pay"} if event.op_id == "placed" else set()
        return shop.intents([f"check/{event.op_id}", shop.intent("pay", request=event.op_id), "mail"])

    shop.j.append("order-7", "corrected", op_id="corrected")
    for _ in range(2):
        assert shop.j.recover(NAME, intents=intents).stopped is None
        shop.rewind()

    assert shop.done == {"check": 2, "pay": 1, "mail": 1}


def note(tx):
    tx.append("audit", "noted")


def test_command_can_take_the_place_of_a_finished_effect(shop):
    shop.run("text")
    shop.rewind()

    shop.j.recover(
        NAME, intents=lambda event: shop.intents([Execute(note, name="note")] if event.stream == "order-7" else [])
    )

    assert [event.data for event in shop.j.read("audit")] == ["noted"]


def test_ignoring_orphans_lets_a_rewind_do_other_work(shop):
    shop.run("mail")
    shop.rewind()

    assert shop.run("survey", on_orphaned="ignore") is None
    assert shop.done == once("mail", "survey")
