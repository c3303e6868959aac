"""What a walk has read about an event must still hold when it records an attempt."""

from functools import partial

import pytest

from journal import Accepted, Execute, Intent, NotPerformed, Retry
from tests.support.async_adapter import blocking
from tests.support.intent_races import before_each_commit, before_intent
from tests.support.small_pages import NAMES
from tests.support.stubs import Boom, RecordingLogger, Stub, raising
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

NAME = "orders"
BY = {"actor": "ann", "reason": "ticket 7"}
QUICK = Retry(initial=0.001, maximum=0.01)
EACH_SHAPE = pytest.mark.parametrize("shape", [list, iter], ids=["list", "iterator"])
EACH_WALK = pytest.mark.parametrize("walk", ["numeric", "named", "keep_going", "consumer", "concurrent consumer"])


@pytest.fixture
def log():
    return RecordingLogger()


@pytest.fixture
def j(open_journal, log):
    j = open_journal(logger=log)
    log.lines.clear()  # Creating a journal logs a warning.
    return j


@pytest.fixture
def other(j):
    """Return the blocking journal that the other party of a race uses."""
    return blocking(j)


@pytest.fixture
def sent():
    return []


@pytest.fixture
def release(sent):
    """Return a function that builds an `intents` function, whose effects add their stream and name to `sent`."""

    def build(*names, shape=iter, **options):
        def intents(event):
            send = {name: partial(sent.append, (event.stream, name)) for name in names}
            return shape([Intent(event.effect_key(name), send[name], **options) for name in names])

        return intents

    return build


def place(j, *streams):
    return [j.append(stream, f"{stream}@example.com", op_id="placed") for stream in streams][-1]


def recover(j, intents, cursor=NAME, **options):
    named = {"start": "beginning"} if isinstance(cursor, str) else {}
    return j.recover(cursor, intents=intents, **named, **options)


def finish(j, walk, intents, is_done):
    """Handle the stored events with one kind of walk, which must not stop. A consumer runs until `is_done`."""
    if walk.endswith("consumer"):
        concurrency = 1 if walk == "consumer" else 4
        with j.consumer(NAME, intents=intents, start="beginning", concurrency=concurrency, ordered_by=lambda _: "all"):
            wait_until(is_done)
    else:
        settled = recover(j, intents, 0 if walk == "numeric" else NAME, keep_going=walk == "keep_going")
        assert settled.stopped is None


def run_and_die(j, intents, cursor=NAME):
    """Run an event's effects, but leave the event unsettled."""

    def dying(event):
        yield from intents(event)
        raise Boom

    with pytest.raises(Boom):
        recover(j, dying, cursor)


def complaints(log):
    return [line for line in log.lines if line.level in ("warning", "error")]


# Erasures


def erase(other, stream="ann"):
    """Erase a stream. A saved cursor would protect it, so a release without any effects moves that on first."""
    if other.admin.consumers():
        other.recover(NAME, intents=lambda _: [], on_orphaned="ignore")
    other.admin.erase_stream(stream, **BY)


def test_erasure_includes_an_effect_that_has_run_since_it_began(j, other):
    place(j, "ann")
    walks = [lambda: other.recover(0, intents=lambda event: [Intent("mail", lambda: event.data)])]

    with before_each_commit(j, lambda: walks and walks.pop()()):
        erase(other)

    assert [(each.phase, each.proof) for each in j.effects()] == [("accepted", None)]


@EACH_WALK
@pytest.mark.parametrize("step", ["mail", "text"])
def test_event_that_is_erased_before_an_intent_ends_silently(j, log, release, sent, walk, step):
    place(j, "ann")
    intents = release("mail", "text")

    def erase_and_go_on():
        erase(blocking(j))
        place(blocking(j), "bob")

    with before_intent(j, step, erase_and_go_on):
        finish(j, walk, intents, lambda: ("bob", "text") in sent)

    assert [each for each in sent if each[0] == "ann"] == ([] if step == "mail" else [("ann", "mail")])
    assert complaints(log) == []
    assert not j.admin.status().needs_operator


def test_walk_goes_on_after_an_event_that_was_erased_in_its_page(j, other, release, sent):
    last = place(j, "amy", "ann", "bob")

    with before_intent(j, "amy", partial(erase, other)):
        settled = recover(j, release("mail", shape=list), 0)

    assert sent == [("amy", "mail"), ("bob", "mail")]
    assert (settled.stopped, settled.ran, settled) == (None, 2, last.position)


@pytest.mark.parametrize("cursor", [0, NAME])
def test_event_that_is_erased_before_a_retry_is_not_retried(j, other, cursor):
    place(j, "ann")
    send = Stub(NotPerformed("down"), "sent")
    intents = Stub([Intent("mail", send)])
    recover(j, intents, cursor)

    def give_up_and_erase():
        if cursor == 0:  # Nothing may be left unfinished.
            other.admin.resolve("mail", NotPerformed("checked"), **BY)
        erase(other)

    with before_intent(j, "mail", give_up_and_erase, attempt=2):
        assert recover(j, intents, cursor).stopped is None

    assert send.count == 1


def test_second_erasure_of_a_stream_stops_its_new_event(j, other, release, sent):
    place(j, "ann")
    erase(other)
    j.append("ann", "new@example.com", op_id="returned")

    with before_intent(j, "mail", partial(erase, other)):
        assert recover(j, release("mail"), 0).stopped is None

    assert sent == []


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
def test_event_that_is_read_between_the_batches_of_its_erasure_starts_nothing(j, other, release, sent):
    j.append_all("ann", [(name, "ann@example.com") for name in NAMES])
    pause = BlockingStub()

    def pause_after_first_batch():
        if pause.count == 0 and len(list(other.read("ann"))) < len(NAMES):
            pause()

    def finish_erasure():
        pause.open()
        erasure.result()

    with before_each_commit(other, pause_after_first_batch):
        erasure = BackgroundCall(partial(erase, other))
        pause.wait_until_entered()
        with before_intent(j, "mail", finish_erasure):
            assert recover(j, release("mail"), 0).stopped is None

    assert sent == []


def subscribe(tx, address):
    tx.append("subscribers", address)


@pytest.mark.parametrize("cursor", [0, NAME])
def test_command_of_an_erased_event_does_not_copy_its_data(j, other, cursor):
    place(j, "ann")

    def intents(event):
        BackgroundCall(partial(erase, other)).result()
        return [Execute(subscribe, event.data, name="subscribe")]

    assert recover(j, intents, cursor).stopped is None

    assert list(j.read("subscribers")) == []


def test_rejected_intent_leaves_no_record(j, other, release):
    event = place(j, "ann")
    heads = []

    def erase_and_note_head():
        erase(other)
        heads.append(other.head())

    with before_intent(j, "mail", erase_and_note_head):
        recover(j, release("mail"), 0)

    assert j.admin.describe_effect(event.effect_key("mail")) is None
    assert heads == [j.head()]


# Two releases under one name


@EACH_SHAPE
@pytest.mark.parametrize("options", [{}, {"concurrency": 4}], ids=["plain", "concurrent"])
def test_only_one_of_two_releases_with_different_keys_charges(j, other, release, sent, shape, options):
    event = place(j, "ann")

    with before_intent(j, "charge", lambda: recover(other, release("charge-v2"))):
        stop = recover(j, release("charge", shape=shape), **options).stopped

    assert sent == [("ann", "charge-v2")]
    assert (stop.reason, stop.key) == ("orphaned", event.effect_key("charge-v2"))
    assert j.admin.describe_effect(event.effect_key("charge")) is None


def test_only_one_of_two_releases_charges_as_its_second_effect(j, other, release, sent):
    event = place(j, "ann")

    with before_intent(j, "charge", lambda: recover(other, release("reserve", "charge-v2"))):
        stop = recover(j, release("reserve", "charge")).stopped

    assert sent == [("ann", "reserve"), ("ann", "charge-v2")]
    assert (stop.reason, stop.key) == ("orphaned", event.effect_key("charge-v2"))


def test_release_does_not_charge_while_the_charge_of_another_is_running(j, other, release, sent):
    place(j, "ann")
    charge = BlockingStub()
    calls = []

    def begin_charge():
        calls.append(BackgroundCall(lambda: recover(other, Stub([Intent("charge-v2", charge)]))))
        charge.wait_until_entered()

    with before_intent(j, "charge", begin_charge):
        stop = recover(j, release("charge")).stopped
    charge.open()

    assert calls[0].result().stopped is None
    assert sent == []
    assert (stop.reason, stop.key) == ("orphaned", "charge-v2")


def test_deferred_event_that_another_release_has_charged_stops_its_consumer(j, other, log, sent):
    j.append_all("ann", [(name, "placed") for name in ("first", "second", "third")])
    is_down = True

    def send(name):
        if is_down:
            raise NotPerformed("down")
        sent.append(name)

    def intents(last_key, event):
        key = last_key if event.op_id == "third" else event.op_id
        yield Intent(key, partial(send, key))
        if key == "charge-v2":
            raise Boom  # The event stays unsettled.

    def run_other_release():
        with pytest.raises(Boom):
            recover(other, partial(intents, "charge-v2"))

    consumer = j.consumer(NAME, intents=partial(intents, "charge"), start="beginning", concurrency=4, retry=QUICK)
    with before_intent(j, "charge", run_other_release), consumer:
        wait_until(lambda: sum(each.deferred_events for each in other.admin.consumers()) == 3)
        is_down = False
        wait_until(lambda: "charge" in sent or "orphaned" in [line.values.get("reason") for line in complaints(log)])

    assert sent == ["first", "second", "charge-v2"]


# Programs that the preconditions must not stop


@pytest.mark.parametrize("step", ["reserve", "charge"])
def test_overlapping_calls_with_equal_keys_run_each_effect_once(j, other, log, release, sent, step):
    place(j, "ann")
    steps = ["reserve", "charge", "ship"]

    def intents(event):
        for name, intent in zip(steps, release(*steps)(event), strict=True):
            if name == step:
                BackgroundCall(lambda: run_and_die(other, release(*steps[:2]))).result()
            yield intent

    assert recover(j, intents).stopped is None

    assert sent == [("ann", name) for name in steps]
    assert complaints(log) == []


def test_second_cursor_that_keeps_beginning_effects_of_the_event_stops_nothing(j, other, release, sent):
    place(j, "ann")
    mails = []

    def send_another_mail():
        assert len(mails) < 20, "the walk is starving"
        mails.append(Intent(f"mail-{len(mails)}", str))
        run_and_die(other, lambda _: mails, "mailer")

    with before_each_commit(j, send_another_mail):
        assert recover(j, release("charge", "ship")).stopped is None

    assert sent == [("ann", "charge"), ("ann", "ship")]


def test_stream_that_keeps_growing_does_not_starve_an_effect_with_give_up_if(j, other):
    place(j, "ann")
    send = Stub(NotPerformed("down"), "sent")
    reminder = Intent("remind", send, give_up_if=lambda: any(each.data == "paid" for each in other.read("ann")))

    def grow():
        count = len(list(other.read("ann")))
        assert count < 20, "the walk is starving"
        other.append("ann", "viewed", op_id=f"view-{count}")

    with before_each_commit(j, grow):
        stops = [recover(j, lambda event: [reminder] * (event.op_id == "placed")).stopped for _ in range(2)]

    assert (stops[0].reason, stops[1], send.count) == ("failed", None, 2)


@EACH_WALK
@EACH_SHAPE
def test_compaction_between_two_effects_is_no_failure(j, log, release, sent, walk, shape):
    old = j.append("ann", "registered", op_id="registered")
    event = place(j, "ann")
    steps = release("charge", "ship", shape=shape)

    with before_intent(j, "ship", lambda: blocking(j).store.compact("ann", old.position, past_cursors=[NAME])):
        finish(j, walk, lambda each: steps(each) if each.op_id == "placed" else [], lambda: len(sent) == 2)

    assert sent == [("ann", "charge"), ("ann", "ship")]
    assert j.admin.describe_effect(event.effect_key("ship")).record.attempts == 1
    assert complaints(log) == []


# The order of an event's effects


def test_renamed_step_does_not_run_again_after_the_clock_has_stepped_back(j, clock):
    place(j, "ann")
    reserve, charge = Intent("reserve", lambda: clock.advance(-(10**9))), Stub("charged")
    run_and_die(j, lambda _: [reserve, Intent("charge", charge)])

    stop = recover(j, lambda _: iter([reserve, Intent("charge-v2", charge)])).stopped

    assert charge.count == 1
    assert (stop.reason, stop.key) == ("orphaned", "charge")


def test_renamed_step_does_not_run_again_after_an_earlier_step_was_resolved(j, clock):
    """The resolution is the latest record in the log, but its effect was still begun first."""
    place(j, "ann")
    notify, charge = Intent("notify", raising(TimeoutError()), on_uncertain="continue"), Stub("charged")
    assert recover(j, lambda _: [notify]).stopped.reason == "unresolved"
    clock.advance()
    run_and_die(j, lambda _: [notify, Intent("charge", charge)])
    j.admin.resolve("notify", Accepted("sent"), **BY)

    stop = recover(j, lambda _: iter([notify, Intent("charge-v2", charge)])).stopped

    assert charge.count == 1
    assert (stop.reason, stop.key) == ("orphaned", "charge")
