"""Every call in a job runs once, and a replay must pass the same arguments."""

import asyncio
import contextlib
import contextvars
import itertools
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from pydantic import SecretStr

from journal import Accepted, App, EffectFailedError, EffectUncertainError, NotPerformed, RetryAfter, current_attempt
from tests.support.service import BY, COMPLETED, DIVERGED, Site, error_of, status
from tests.support.stubs import Boom, Stub


def test_compensation_calls_the_same_effect_again(site: Site, app: App) -> None:
    @app.effect
    def book(cents: int) -> None:
        site.done.append(cents)

    @app.handler
    def pay(cents: int) -> None:
        book(-cents)
        app.sleep("review", 60)
        book(cents)

    job = pay.submit(100, id="a")
    site.run()

    assert (status(job), site.done) == (COMPLETED, [-100, 100])


def test_equal_calls_in_a_loop_each_run_once_with_their_own_idempotency_key(site: Site, app: App) -> None:
    poll = Stub("open", "open", "paid")

    @app.step
    def state(invoice: str) -> str:
        return str(poll())

    @app.effect
    def remind(invoice: str) -> None:
        site.done.append(current_attempt().idempotency_key)

    @app.handler
    def collect(invoice: str) -> None:
        while state(invoice) == "open":
            remind(invoice)
            app.sleep("week", timedelta(days=7))

    job = collect.submit("7", id="a")
    site.run()

    assert (status(job), poll.count, len(site.done), len(set(site.done))) == (COMPLETED, 3, 2, 2)


def test_each_job_of_a_schedule_makes_its_own_calls(site: Site, app: App) -> None:
    balances = Stub(1, 2, 3)

    @app.effect
    def remind(seller: str, cents: int) -> None:
        site.done.append((seller, cents))

    @app.step
    def balance(seller: str) -> int:
        return int(balances())

    @app.schedule("0 2 * * *")
    def nightly(at: datetime) -> None:
        remind("ann", balance("ann"))

    site.run(until=timedelta(days=3))

    assert site.done == [("ann", 1), ("ann", 2), ("ann", 3)]


def test_equal_calls_in_tasks_keep_their_results_in_a_replay(site: Site, app: App) -> None:
    numbers = iter(range(3))

    @app.step
    async def new_id() -> int:
        number = next(numbers)
        await asyncio.sleep(0.01 * (3 - number))
        return number

    @app.effect
    async def ship(parcel: str, number: int) -> None:
        site.done.append((parcel, number))

    async def pack(parcel: str) -> None:
        await ship(parcel, await new_id())

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(*map(pack, "abc"))
        await app.sleep_async("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()

    assert (status(job), len(site.done), len(dict(site.done))) == (COMPLETED, 3, 3)


def test_equal_calls_after_a_failure_are_numbered_in_the_order_of_their_tasks(site: Site, app: App) -> None:
    numbers = itertools.count()

    @app.step(permanent=Boom)
    async def reserve() -> None:
        raise Boom

    @app.step
    async def new_id() -> int:
        return next(numbers)

    @app.handler
    async def fulfil(order: int) -> list[int]:
        with contextlib.suppress(EffectFailedError):
            await reserve()
        ids = await asyncio.gather(*(new_id() for _ in range(20)))
        site.done.append(ids)
        await app.sleep_async("survey", 60)
        return ids

    job = fulfil.submit(1, id="a")
    site.run()

    assert job.result() == site.done[0]


def test_calls_in_threads_run_once_although_one_is_retried(site: Site, app: App) -> None:
    connect = Stub(NotPerformed(), None)

    @app.effect
    def mail(to: str) -> None:
        if to == "bob":
            connect()
        site.done.append(to)

    @app.handler
    def announce(names: list[str]) -> None:
        with ThreadPoolExecutor() as pool:
            for sent in [pool.submit(contextvars.copy_context().run, mail, name) for name in names]:
                sent.result()

    job = announce.submit(["ann", "bob", "ann"], id="a")
    site.run()

    assert (status(job), sorted(site.done)) == (COMPLETED, ["ann", "ann", "bob"])


def test_once_per_runs_once_across_jobs_and_direct_calls(site: Site, app: App) -> None:
    @app.effect(once_per=lambda customer: customer)
    def welcome(customer: str) -> None:
        site.done.append(customer)

    @app.handler
    def fulfil(customer: str) -> None:
        welcome(customer)

    welcome("ann")
    fulfil.submit_all([("1", "ann"), ("2", "bob"), ("3", "bob")])
    site.run()

    assert site.done == ["ann", "bob"]


def test_call_outside_a_job_or_inside_another_call_needs_once_per(site: Site, app: App) -> None:
    mail = site.effect("mail")

    @app.step
    def prepare() -> None:
        mail()

    @app.handler
    def fulfil(order: int) -> None:
        prepare()

    with pytest.raises(RuntimeError, match="declare once_per="):
        mail()
    job = fulfil.submit(1, id="a")
    site.run()

    assert "make both calls in the handler" in error_of(job)
    assert site.done == []


@pytest.mark.parametrize("decorator", ["effect", "step"])
@pytest.mark.parametrize(
    "options,error,message",
    [
        ({"macth": ["to"]}, TypeError, "unexpected keyword argument 'macth'"),
        ({"match": ["provider"]}, TypeError, "match names 'provider'"),
        ({"match": lambda to: to}, TypeError, "match must be a list"),
        ({"match": ["to"], "once_per": lambda to: to}, ValueError, "remove match="),
    ],
    ids=["misspelled", "unknown name", "function", "both"],
)
def test_invalid_option_says_what_to_write(app: App, decorator: str, options: Any, error: Any, message: str) -> None:
    def mail(to: str) -> None: ...

    with pytest.raises(error, match=message):
        getattr(app, decorator)(**options)(mail)


# Changed arguments


def release(site: Site, *mails: str, kind: str = "effect", **options: Any) -> Any:
    """Deploy a job that sends each of `mails`, which is a name and a text, and then waits for a message."""
    app = site.deploy()

    @getattr(app, kind)(**options)
    def mail(to: str, text: str) -> None:
        site.done.append(f"{to} {text}")

    @app.handler
    def notify(order: int) -> None:
        for each in mails:
            mail(*each.split())
        app.wait_for("reply")
        mail("finance", "done")

    return notify.submit(1, id="a")


def reworded(site: Site, *mails: str, **options: Any) -> Any:
    """Greet Ann and Bob, and then replay the job with a release that sends `mails`."""
    release(site, "ann Hello", "bob Hello", **options)
    site.run()
    site.done.clear()
    job = release(site, *mails, **options)
    job.deliver("reply")
    site.run()
    return job


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_reworded_argument_parks_the_job_until_match_is_deployed(site: Site, kind: str) -> None:
    job = reworded(site, "ann Howdy", "bob Howdy", kind=kind)
    assert (status(job), site.done) == (DIVERGED, [])
    assert "the argument 'text'" in error_of(job)
    assert "only if it is the same call reworded, declare it with match=['to']" in error_of(job)
    assert "another call, which needs app.patched()" in error_of(job)

    job = release(site, "ann Howdy", "bob Howdy", kind=kind, match=["to"])
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["finance done"])


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_changed_values_are_in_the_details_of_the_job_but_not_in_its_error(site: Site, kind: str) -> None:
    job = reworded(site, "bob Howdy", "ann Howdy", kind=kind)

    detail: Any = site.admin.job("notify", "a")
    assert detail.missing_call.arguments == {"to": "bob", "text": "Hello"}
    assert detail.new_call.arguments == {"to": "bob", "text": "Howdy"}
    assert detail.changed_arguments == ["text"]
    assert detail.accept_choices == [True, "as-new"]
    assert not any(value in error_of(job) for value in ("bob", "Hello", "Howdy"))


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_check_finds_a_reworded_argument(site: Site, kind: str) -> None:
    release(site, "ann Hello", kind=kind)
    site.run()

    release(site, "ann Howdy", kind=kind)
    (finding,) = site.app.check()
    assert (finding.id, finding.kind) == ("a", "diverged")

    release(site, "ann Howdy", kind=kind, match=["to"])
    assert list(site.app.check()) == []


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.parametrize("answer,sent", [(True, []), ("as-new", ["ann Howdy", "bob Howdy"])])
def test_operator_says_whether_a_changed_call_is_new(site: Site, kind: str, answer: Any, sent: list[str]) -> None:
    job = reworded(site, "ann Howdy", "bob Howdy", kind=kind)

    site.admin.apply(site.admin.preview("retry"), accept_changes=answer, **BY)
    site.run()

    assert (status(job), site.done) == (COMPLETED, [*sent, "finance done"])


def test_accept_changes_takes_no_other_text(site: Site) -> None:
    with pytest.raises(TypeError, match="True, False or 'as-new'"):
        release(site).retry(accept_changes="as_new")


def test_accepted_argument_does_not_excuse_a_change_of_another(site: Site) -> None:
    job = reworded(site, "ann Howdy", "eve Howdy")
    job.retry(accept_changes=True)
    site.run()

    assert (status(job), site.done) == (DIVERGED, [])
    assert "the argument 'to'" in error_of(job)


def test_inserted_call_runs_as_new_and_the_others_are_not_repeated(site: Site) -> None:
    job = reworded(site, "eve Hello", "ann Hello", "bob Hello")
    job.retry(accept_changes="as-new")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["eve Hello", "finance done"])


def test_mistaking_an_inserted_call_for_a_recorded_one_repeats_nothing_unasked(site: Site) -> None:
    job = reworded(site, "ann Welcome", "bob Hello", "ann Hello")
    job.retry(accept_changes=True)
    site.run()
    assert (status(job), site.done) == (DIVERGED, [])

    job.retry(accept_changes="as-new")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["ann Welcome", "finance done"])


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_as_new_undoes_a_mistake_that_has_shifted_every_recorded_call(site: Site, kind: str) -> None:
    job = reworded(site, "eve Hello", "ann Hello", "bob Hello", kind=kind)
    job.retry(accept_changes=True)
    site.run()
    job.retry(accept_changes="as-new")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["eve Hello", "finance done"])


def test_second_acceptance_does_not_undo_the_first(site: Site) -> None:
    job = reworded(site, "eve Hello", "ann Hello", "bob Hello")
    for _ in range(3):
        job.retry(accept_changes=True)
        site.run()

    assert (job.info().reason, site.done) == ("diverged", [])


def test_undoing_a_mistake_keeps_an_earlier_accepted_change(site: Site) -> None:
    job = reworded(site, "ann Howdy", "eve Hello", "bob Hello")
    for answer in (True, True, "as-new"):
        assert job.retry(accept_changes=answer)
        site.run()

    assert (status(job), site.done) == (COMPLETED, ["eve Hello", "finance done"])


def test_recorded_calls_may_change_their_order(site: Site) -> None:
    job = reworded(site, "bob Hello", "ann Hello")

    assert (status(job), site.done) == (COMPLETED, ["finance done"])


def test_releases_with_and_without_match_take_turns_on_a_job(site: Site) -> None:
    mails = ["ann one", "ann two", "ann one", "ann three", "ann two"]
    for count in range(1, len(mails) + 1):
        job = release(site, *mails[:count], match=[None, ["to"], []][count % 3])
        job.deliver(f"wake {count}")
        site.run()

    assert site.done == mails


def test_accepting_another_change_still_compares_arguments(site: Site, app: App) -> None:
    fax, ship = site.effect("fax"), site.effect("ship")
    is_old = Stub(True, False)

    @app.effect
    def mail(text: str) -> None:
        site.done.append(text)

    @app.handler
    def fulfil(order: int) -> None:
        if is_old():
            fax()
            mail("Hello")
        else:
            ship()
            mail("Howdy")
        app.sleep("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()
    job.retry(accept_changes=True)
    site.run()

    assert (status(job), site.done) == (DIVERGED, ["fax", "Hello", "ship"])


def test_step_whose_once_per_key_has_changed_does_not_run_again(site: Site, app: App) -> None:
    prompt = Stub("Is it risky?", "Is this order risky?")

    @app.step(once_per=lambda text: text)
    def ask(text: str) -> None:
        site.done.append(text)

    @app.handler
    def review(order: int) -> None:
        ask(prompt())
        app.sleep("approval", 60)

    job = review.submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (DIVERGED, ["Is it risky?"])


def test_parameters_and_fields_may_be_added_removed_and_reordered(site: Site, app: App) -> None:
    @dataclass
    class Order:
        id: str

    @dataclass
    class Purchase:
        id: str
        note: str = ""

    @app.effect(name="ship")
    def old_ship(order: Order, carrier: str, copies: int) -> str:
        site.done.append(order.id)
        return order.id

    @app.handler(name="fulfil")
    def old_fulfil(_: int) -> None:
        old_ship(Order("1"), "post", 1)
        old_ship(Order("2"), "post", 1)
        app.sleep("survey", 60)

    old_fulfil.submit(1, id="a")
    site.recover()
    app = site.deploy()

    @app.effect
    def ship(copies: int, order: Purchase, is_express: bool) -> str:
        raise Boom

    @app.handler
    def fulfil(_: int) -> list[str]:
        return [ship(1, Purchase("2"), True), ship(1, Purchase("1"), False)]

    site.run()
    assert (fulfil.job("a").result(), site.done) == (["2", "1"], ["1", "2"])


@dataclass
class Document:
    text: str


@pytest.mark.parametrize("make", [Document, lambda text: text * 5_000], ids=["unstorable", "large"])
@pytest.mark.parametrize("second,end", [("draft", COMPLETED), ("final", DIVERGED)])
def test_step_compares_an_argument_by_its_digest(site: Site, app: App, make: Any, second: str, end: Any) -> None:
    text = Stub("draft", second)

    @app.step
    def summarize(document: Any, words: int) -> None:
        site.done.append(words)

    @app.handler
    def review(_: int) -> None:
        summarize(make(text()), 50)
        app.sleep("approval", 60)

    job = review.submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (end, [50])
    assert "draft" not in repr(site.admin.job("review", "a"))


def test_erasure_removes_the_arguments_of_steps(site: Site) -> None:
    release(site, "ann Hello", kind="step").deliver("reply")
    site.run()
    assert "Hello" in repr(site.admin.job("notify", "a"))

    site.admin.erase("notify", "a", **BY)

    assert "Hello" not in repr(site.admin.job("notify", "a"))


# Arguments that were sent


@pytest.mark.parametrize("options", [{"match": ["to"]}, {"once_per": lambda to: to}], ids=["match", "once_per"])
def test_lookup_and_retry_get_the_arguments_that_were_sent(site: Site, app: App, options: Any) -> None:
    send, wording = Stub(TimeoutError(), None), Stub("Hello", "Howdy")

    @app.effect(**options)
    def mail(to: str, text: str) -> None:
        send(text)

    @mail.reconcile
    def find_mail(text: str) -> None:
        site.done.append(text)
        raise NotPerformed

    @app.handler
    def notify(to: str) -> None:
        mail(to, wording())

    job = notify.submit("ann", id="a")
    site.run()

    assert (status(job), send.calls, set(site.done)) == (COMPLETED, [("Hello",), ("Hello",)], {"Hello"})


def test_effect_that_did_not_happen_is_retried_with_the_new_arguments(site: Site, app: App) -> None:
    send, wording = Stub(NotPerformed(), None), Stub("Hello", "Howdy")

    @app.effect(match=["to"])
    def mail(to: str, text: str) -> None:
        send(text)

    @app.handler
    def notify(to: str) -> None:
        mail(to, wording())

    notify.submit("ann", id="a")
    site.run()

    assert send.calls == [("Hello",), ("Howdy",)]


def test_sent_argument_that_no_longer_fits_parks_the_job_until_it_does(site: Site) -> None:
    send, ends = Stub(TimeoutError(), None), []
    for amount_type, value in ((int, 5), (str, "5.00"), (int | str, "5.00")):
        app = site.deploy()

        @app.effect(idempotent="forever", match=[])
        def charge(amount: amount_type) -> None:  # type: ignore[valid-type]  # differs by release
            send(amount)

        @app.handler
        def fulfil(order: int) -> None:
            charge(value)

        job = fulfil.submit(1, id="a")
        site.recover(after=60)
        ends.append(status(job))

    assert (ends[1:], send.calls) == ([("parked", "code-changed"), COMPLETED], [(5,), (5,)])


# Excluded arguments


def rotating(site: Site, *tokens: Any, **options: Any) -> Any:
    app = site.deploy()

    @app.effect(exclude=["token", "client"], **options)
    def revoke(token: Any, client: object) -> None:
        site.done.append(token)

    @app.handler
    def rotate(_: int) -> None:
        for token in tokens:
            revoke(token, object())
        app.sleep("later", 60)

    return rotate.submit(1, id="a")


def test_calls_that_differ_only_in_an_excluded_string_need_match(site: Site) -> None:
    job = rotating(site, "secret-1", "secret-2")
    site.run()
    assert (job.info().status, site.done) == ("parked", ["secret-1"])
    assert "only in the excluded argument 'token'; declare it with match=" in error_of(job)

    job = rotating(site, "secret-1", "secret-2", match=["token"])
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["secret-1", "secret-2"])
    assert "secret-" not in repr(site.admin.job("rotate", "a"))


@pytest.mark.parametrize(
    "make",
    [lambda n: SecretStr(str(n)), lambda n: bytes(2_000 + n), lambda n: UUID(int=n), lambda n: {"token": str(n)}],
    ids=["SecretStr", "bytes", "UUID", "dict"],
)
def test_calls_that_differ_only_in_another_kind_of_secret_need_match(site: Site, make: Any) -> None:
    job = rotating(site, make(1), make(1), make(2))
    site.run()
    assert (job.info().status, site.done) == ("parked", [make(1), make(1)])

    job = rotating(site, make(1), make(1), make(2), match=["token"])
    site.run()
    assert (status(job), site.done) == (COMPLETED, [make(1), make(1), make(2)])


@pytest.mark.parametrize("match,end", [(None, COMPLETED), (["token"], DIVERGED)])
def test_replay_compares_an_excluded_argument_only_if_match_names_it(site: Site, match: Any, end: Any) -> None:
    rotating(site, "secret-1", "secret-1", match=match)
    site.recover()
    job = rotating(site, "secret-2", "secret-2", match=match)
    site.run()

    assert (status(job), site.done) == (end, ["secret-1", "secret-1"])


# Modified arguments


def draining(site: Site, *, is_fixed: bool, outcome: Any = None) -> Any:
    app = site.deploy()

    @app.effect
    def send_next(queue: list[str]) -> None:
        if is_fixed:
            queue = queue.copy()
        site.done.append(queue.pop())
        if outcome:
            raise outcome

    @app.handler
    def drain(queue: list[str]) -> None:
        for _ in range(3):
            send_next(queue)
            if is_fixed:
                queue.pop()
            app.sleep("pause", 1)

    return drain.submit(["a", "b", "c"], id="a")


def test_effect_that_modifies_an_argument_parks_the_job_until_it_makes_a_copy(site: Site) -> None:
    job = draining(site, is_fixed=False)
    site.run()
    assert (status(job), site.done) == (("parked", "error"), ["c"])
    assert "the argument 'queue' changed while effect 'send_next' ran" in error_of(job)

    job = draining(site, is_fixed=True)
    job.retry()
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["c", "b", "a"])


def test_retry_does_not_send_a_modified_argument(site: Site) -> None:
    job = draining(site, is_fixed=False, outcome=RetryAfter(0))
    site.run()

    assert (status(job), site.done) == (("parked", "error"), ["c"])


@pytest.mark.lmdb
def test_crash_does_not_get_a_job_past_a_modified_argument(site: Site, app: App, tmp_path: Path) -> None:
    def declare(app: App) -> Any:
        @app.effect
        def send_next(queue: list[str]) -> None:
            site.done.append(queue.pop())

        @app.handler
        def drain(queue: list[str]) -> None:
            send_next(queue)
            if not (tmp_path / "copy").exists():
                app.journal.backup(tmp_path / "copy")  # This is what a crash would leave.
            send_next(queue)

        return drain.submit(["a", "b"], id="a")

    declare(app)
    site.run()
    site.location = tmp_path / "copy"
    job = declare(site.deploy())
    site.app.journal.confirm_restored(without_logs=True)
    site.run()

    assert (status(job), site.done) == (("parked", "error"), ["b"])


def test_step_that_modifies_an_argument_runs_again_once_it_returns_the_value(site: Site, app: App) -> None:
    gift, is_fixed = site.async_effect("gift"), False

    @app.step
    async def enrich(order: dict[str, bool]) -> dict[str, bool]:
        if is_fixed:
            return order | {"vip": True}
        order["vip"] = True
        return {}

    @app.handler
    async def fulfil(order: dict[str, bool]) -> None:
        order |= await enrich(order)
        if order.get("vip"):
            await gift()

    job = fulfil.submit({}, id="a")
    site.run()
    assert (status(job), site.done) == (("parked", "error"), [])

    is_fixed = True
    job.retry()
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["gift"])


# Deliveries, restores and retention


def test_equal_deliveries_of_a_handler_each_arrive_once(site: Site, app: App) -> None:
    @app.handler
    def count(_: int) -> list[Any]:
        return [app.wait_for("vote", timeout=600, default=None) for _ in range(3)]

    @app.handler
    def vote(_: int) -> list[bool]:
        answers = [count.job("a").deliver("vote", 1) for _ in range(2)]
        app.sleep("later", 60)
        return answers

    counter, voter = count.submit(1, id="a"), vote.submit(1, id="a")
    site.run()

    assert (voter.result(), counter.result()) == ([True, True], [1, 1, None])


@pytest.mark.lmdb
def test_idempotency_key_stays_with_its_arguments_after_a_restore_and_retention(site: Site, tmp_path: Path) -> None:
    def payroll(*names: str, job_id: str = "a") -> Any:
        app = site.deploy(retention=timedelta(days=1), forget_after=timedelta(days=2))

        @app.effect(idempotent="forever")
        def pay(name: str) -> None:
            site.done.append((name, current_attempt().idempotency_key))

        @app.handler
        def pay_all(_: int) -> None:
            for name in names:
                pay(name)
            app.sleep("report", timedelta(days=7))

        return pay_all.submit(1, id=job_id)

    payroll("ann", "bob")
    site.app.journal.backup(tmp_path / "copy")
    site.recover()
    site.location = tmp_path / "copy"
    job = payroll("bob", "ann")
    site.app.journal.confirm_restored(without_logs=True)
    for days in (0, 3, 5):  # Retention must keep the calls of a job that is still waiting.
        site.recover(after=days * 86_400)
    ann, bob = site.done[:2]
    assert (status(job), site.done) == (COMPLETED, [ann, bob, bob, ann])

    payroll(job_id="b")  # The last ID of a stream is never forgotten.
    for _ in range(3):
        site.recover(after=8 * 86_400)
    payroll("eve")
    site.recover()
    assert len({key for _, key in site.done}) == len(set(site.done)) == 3


# Uncertain effects


def resolve(site: Site, outcome: Any) -> None:
    effect = site.admin.job("fulfil", "a").effects[0]
    site.admin.resolve(effect.record.key, outcome, expected_position=effect.record.position, **BY)


@pytest.mark.parametrize("once_per", [None, lambda order: order], ids=["in the job", "once_per"])
@pytest.mark.parametrize("outcome,result,count", [(Accepted("found"), "found", 1), (NotPerformed(), "sent", 2)])
def test_retry_loop_cannot_repeat_an_uncertain_effect(
    site: Site, app: App, once_per: Any, outcome: Any, result: str, count: int
) -> None:
    send = Stub(TimeoutError(), "sent")

    @app.effect(on_uncertain="raise", once_per=once_per, grace=0)
    def charge(order: int) -> str:
        return str(send())

    @app.handler
    def fulfil(order: int) -> tuple[int, str]:
        rounds = 0
        while True:
            with contextlib.suppress(EffectUncertainError):
                receipt = charge(order)
                app.sleep("survey", 60)
                return rounds, receipt
            rounds += 1
            app.wait_for("checked")

    job = fulfil.submit(1, id="a")
    for round_id in "12":
        job.deliver("checked", id=round_id)
        site.run()
    assert send.count == 1

    resolve(site, outcome)
    job.deliver("checked", id="3")
    site.run()
    assert (job.result(), send.count) == ((3, result), count)


def test_uncertain_effect_is_not_sent_again_on_another_path(site: Site, app: App) -> None:
    send, tries_again = Stub(TimeoutError(), None), Stub(False, True)
    refund = site.effect("refund")

    @app.effect(on_uncertain="raise", grace=0)
    def ship() -> None:
        send()

    @app.handler
    def fulfil(order: int) -> None:
        try:
            ship()
        except EffectUncertainError:
            if tries_again():
                ship()
            refund()
        app.wait_for("closed")

    job = fulfil.submit(1, id="a")
    site.run()
    resolve(site, NotPerformed())
    job.deliver("closed")
    site.run()

    assert (status(job), send.count, site.done) == (DIVERGED, 1, ["refund"])


def test_call_after_any_other_outcome_is_new(site: Site, app: App) -> None:
    send = Stub(TimeoutError(), "second", "third")

    @app.effect(on_uncertain="continue", grace=0)
    def remind(to: str) -> str | None:
        return str(send())

    @app.handler
    def collect(to: str) -> list[str | None]:
        answers = []
        for _ in range(3):
            answers.append(remind(to))
            app.sleep("week", 60)
        return answers

    job = collect.submit("ann", id="a")
    site.run()

    assert job.result() == [None, "second", "third"]
