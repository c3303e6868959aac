"""Each offer of a status names its subject, and says which effects it will run or drop."""

from functools import partial

import pytest

import journal
from journal import Intent
from journal._ops.reports.labels import effect_label
from tests.support.cli import run

BY = {"actor": "ann", "reason": "test"}


class DeclinedError(Exception):
    pass


class Payouts:
    """Pays and mails each event. `errors` has what an action raises for a stream."""

    def __init__(self, j, location):
        self.j, self.location, self.errors, self.sent = j, location, {}, []

    def run(self, *streams, name="payouts"):
        for stream in streams:
            self.j.append(stream, {}, op_id="may")
        return self.j.recover(name, intents=self.intents, keep_going=True, max_sleep=0, start="beginning")

    def intents(self, event):
        return [self.intent(event.effect_key(action), action, event.stream) for action in ("pay", "mail")]

    def intent(self, key, action, stream):
        return Intent(key, partial(self.send, action, stream), permanent=DeclinedError)

    def send(self, action, stream):
        if error := self.errors.get((action, stream)):
            raise error
        self.sent.append((action, stream))

    def offers(self, action):
        problems = self.j.admin.status().problems
        return [remedy for problem in problems for remedy in problem.remedies if remedy.action == action]


@pytest.fixture
def payouts(tmp_path):
    with journal.open(tmp_path, create=True, grace=0) as j:
        yield Payouts(j, tmp_path)


def test_each_dismissal_names_its_stream_and_the_effect_that_it_drops(payouts):
    payouts.errors = {("pay", "ann"): DeclinedError(), ("mail", "bob"): DeclinedError()}
    payouts.run("ann", "bob")

    dismissals = {each.subject: each.purpose for each in payouts.offers("dismiss_event")}

    assert dismissals["event 'may' in stream 'ann'"].endswith("starting with pay. No effect is recorded as done")
    assert dismissals["event 'may' in stream 'bob'"].endswith("starting with mail. Recorded as done: pay")
    assert all(subject in purpose and "drops" in purpose for subject, purpose in dismissals.items())


def test_retry_of_a_parked_event_names_its_next_effect_only_if_that_is_recorded(payouts):
    payouts.errors = {("pay", "ann"): DeclinedError(), ("pay", "bob"): DeclinedError()}
    ann, bob = payouts.run("ann", "bob").left
    payouts.j.admin.resolve(ann.key, journal.NotPerformed("no"), **BY)
    payouts.j.admin.resolve(bob.key, journal.Accepted(None), **BY)

    assert [each.purpose for each in payouts.offers("retry_consumer")] == [
        (
            "To retry event 'may' in stream 'ann'. A retry runs its remaining effects, starting with pay. "
            "No effect is recorded as done"
        ),
        (
            "To retry event 'may' in stream 'bob'. A retry runs its remaining effects, if it has any. "
            "Recorded as done: pay"
        ),
    ]
    (retry_all,) = payouts.offers("retry_all")
    assert retry_all.subject == "2 events of consumer 'payouts'"
    assert retry_all.purpose.endswith("They have stopped at pay")


def test_parked_event_whose_effect_was_rejected_gets_the_resend_instead_of_a_retry(payouts):
    payouts.errors = {("pay", "ann"): journal.NotPerformed("down"), ("mail", "ann"): DeclinedError()}
    (left,) = payouts.run("ann").left
    payouts.j.admin.park_event("payouts", left.position, **BY)
    payouts.j.admin.retry_consumer("payouts", position=left.position, **BY)
    del payouts.errors["pay", "ann"]
    payouts.run()
    payouts.errors.clear()

    assert payouts.offers("retry_consumer") == []
    (resend,) = payouts.offers("resolve")
    assert resend.subject == "mail for 'may' in ann"
    payouts.j.admin.resolve(outcome=journal.NotPerformed("fixed"), **resend.arguments, **BY)
    assert payouts.run().left == ()
    assert payouts.sent == [("pay", "ann"), ("mail", "ann")]


def test_offers_for_one_event_in_two_consumers_differ(payouts):
    payouts.j.append("ann", {}, op_id="may")
    for name in ("first", "second"):
        payouts.j.recover(name, intents=lambda event: event.data["cents"], keep_going=True, start="beginning")

    assert [each.subject for each in payouts.offers("park_event")] == [
        f"event 'may' in stream 'ann' (position 1 of {name!r})" for name in ("first", "second")
    ]


def test_offer_for_one_of_several_blocked_streams_says_so(payouts):
    payouts.j.append_across((stream, "may", {}) for stream in ("ann", "bob", "eve"))
    payouts.j.recover("payouts", intents=lambda event: event.data["cents"], keep_going=True, start="beginning")

    (parking,) = payouts.offers("park_event")

    assert parking.purpose.endswith("This only covers 1 of the 3 events")


def test_key_that_only_looks_like_a_step_is_not_named_as_one(payouts):
    key = ("order/7", "step", "charge")
    payouts.j.append("ann", {}, op_id="may")
    payouts.j.recover("payouts", intents=lambda _: [payouts.intent(key, "pay", "ann")], start="beginning")

    assert effect_label(payouts.j._ctx.store, key) == "order/7 step charge for 'may' in ann"


def test_name_that_contains_the_placeholder_stays_as_it_is(payouts):
    for stream in ("ann", "bob"):
        payouts.errors["pay", stream] = DeclinedError()
    for left in payouts.run("ann", "bob", name="{subject}").left:
        payouts.j.admin.resolve(left.key, journal.NotPerformed("no"), **BY)

    (retry_all,) = payouts.offers("retry_all")

    assert retry_all.purpose.startswith("To retry the 2 events of consumer '{subject}' that")


def test_retry_of_all_counts_only_the_events_that_it_queues(payouts):
    j = payouts.j
    payouts.errors = {("pay", "ann"): journal.NotPerformed("down")}
    j.recover("payouts", intents=payouts.intents, start="end")
    for op_id in ("may", "june"):
        position = j.append("ann", {}, op_id=op_id).position
        j.recover("payouts", intents=payouts.intents)
        j.admin.park_event("payouts", position, **BY)
    for last in j.admin.consumers()[0].parked:
        j.admin.retry_consumer("payouts", position=last.position, **BY)
    j.recover("payouts", intents=payouts.intents)

    subjects = [each.subject for action in ("retry_all", "dismiss_all") for each in payouts.offers(action)]

    assert subjects == ["1 event of consumer 'payouts'", "2 events of consumer 'payouts'"]


def pay_row(payouts, row):
    return [] if row.data is None else [payouts.intent(("pay", row.id), "pay", row.id)]


@pytest.mark.parametrize("is_parked", [False, True], ids=["waiting", "parked"])
def test_offer_for_a_resent_effect_promises_a_send_only_if_one_follows(payouts, is_parked):
    payouts.errors = {("pay", "ann"): TimeoutError()}
    payouts.run("ann")
    (left,) = payouts.run().left
    payouts.j.admin.resolve(left.key, journal.NotPerformed(), **BY)
    payouts.run()
    payouts.run()
    if is_parked:
        payouts.j.admin.park_event("payouts", left.position, force=True, **BY)
    payouts.errors = {}

    (offer,) = (each for each in payouts.offers("resolve") if each.outcome == "not-performed")
    payouts.j.admin.resolve(**offer.arguments, outcome=journal.NotPerformed(), **BY)
    payouts.run()

    assert ("It will not be sent until you retry its event" if is_parked else "It will be sent") in offer.purpose
    assert payouts.sent == ([] if is_parked else [("pay", "ann"), ("mail", "ann")])


def test_resolution_promises_no_send_for_a_removed_row(payouts, tmp_path):
    payouts.errors = {("pay", "ann"): TimeoutError()}
    for given in ({"cents": 1}, {"cents": 1}, None):
        payouts.j.run_rows("payouts", {"ann": given}, intents=partial(pay_row, payouts), max_sleep=0)

    assert {each.subject for each in payouts.offers("resolve")} == {"pay for row 'ann'"}
    payouts.j.close()

    forecast = run("resolve", tmp_path, '["pay","ann"]', "--not-performed", "no", "--dry-run").stderr

    assert "It will not be sent with this data" in forecast


def test_resolution_promises_no_send_for_an_orphan(payouts, tmp_path):
    payouts.errors = {("pay", "ann"): TimeoutError()}
    payouts.j.append("ann", {}, op_id="may")
    for key in ("old", "new"):
        intents = [payouts.intent(key, "pay", "ann")]
        payouts.j.recover(
            "payouts", intents=lambda _, each=intents: each, keep_going=True, max_sleep=0, start="beginning"
        )
    payouts.j.close()

    forecast = run("resolve", tmp_path, "old", "--not-performed", "no", "--dry-run").stderr

    assert "It will not be sent unless your code returns its key again" in forecast


def test_resolution_only_advises_against_itself_while_it_can_be_reconsidered(payouts, tmp_path):
    payouts.errors = {("pay", "ann"): TimeoutError()}
    payouts.run("ann")
    payouts.run()
    payouts.j.close()
    command = ("resolve", tmp_path, "may", "--accepted", "null", "--reason", "checked")

    assert "don't record anything here" in run(*command, "--dry-run").stderr
    done = run(*command)
    assert done.exit_code == 0
    assert "don't record anything here" not in done.stderr


def test_offers_for_a_saga_name_what_its_earlier_events_have_done(payouts):
    def call(action):
        return lambda *_: payouts.send(action, "7")

    steps = [
        journal.Step("charge", call("charge"), undo=journal.Undo(call("refund"))),
        journal.Step("ship", call("ship"), undo=None),
    ]
    orders = journal.Saga("order", dict, steps, permanent=DeclinedError)
    payouts.errors = {("ship", "7"): DeclinedError(), ("refund", "7"): DeclinedError()}
    payouts.j.close()
    with journal.open(payouts.location, state=[orders.reducer]) as payouts.j:
        orders.start(payouts.j, "7", {})
        orders.recover(payouts.j, max_sleep=0)
        payouts.j.admin.pause("order", **BY)

        (parking,) = payouts.offers("park_event")
        labels = [effect_label(payouts.j._ctx.store, ("order/7", role, "charge")) for role in ("step", "undo")]

    assert labels == ["step 'charge' of order/7", "undo of 'charge' in order/7"]
    assert parking.subject == "saga order/7"
    assert parking.purpose.endswith("starting with undo of 'charge'. Recorded as done: step 'charge'")


def test_offers_for_an_edited_row_name_the_effect_of_its_parked_version(payouts):
    payouts.errors = {("pay", "ann"): journal.NotPerformed("down")}
    run_rows = partial(payouts.j.run_rows, "payouts", intents=partial(pay_row, payouts), max_sleep=0)
    payouts.j.admin.park_event("payouts", run_rows({"ann": 1}).left[0].position, **BY)
    run_rows({"ann": 2})

    (dismissal,) = payouts.offers("dismiss_stream")

    assert dismissal.subject == "row 'ann'"
    assert "drops its remaining effects, starting with pay." in dismissal.purpose
