"""After a restore, the calls that the old logs show hold the other calls of their job and of its family."""

import asyncio
import contextlib
import contextvars
import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, App, Cancelled, NotPerformed, Retry, current_attempt
from journal._core.effects.restore import logged_effects
from journal._store import HOLD_NOTICES, LOGGED_GROUPS, scan_all
from journal.admin import Admin, Applied
from journal.app._engine.running import execution as execution_module
from journal.app._engine.services import hold_notices
from journal.testing import fast_forward
from tests.support.restores import Placed, Shop
from tests.support.threads import wait_until

BY: dict[str, Any] = {"actor": "ann", "reason": "checked"}


class Provider:
    """Declares effects with lookups, and handlers that make a list of calls, as plain or as async functions."""

    def __init__(self, shop: Shop, *, is_async: bool) -> None:
        self.shop = shop
        self.is_async = is_async
        self.results: dict[str, str] = {}
        self.failures: list[Exception] = []

    def effect(self, name: str, **options: Any) -> Any:
        def send(order: str) -> str:
            if self.failures:
                raise self.failures.pop(0)
            key = current_attempt().idempotency_key
            if key not in self.results:
                self.results[key] = self.shop.send(f"{name} {order}")
            return self.results[key]

        async def send_async(order: str) -> str:
            return send(order)

        def find() -> str:
            if (key := current_attempt().idempotency_key) not in self.results:
                raise NotPerformed("unknown key")
            return self.results[key]

        async def find_async() -> str:
            return find()

        declared: Any = self.shop.app.effect(name=name, **options)(send_async if self.is_async else send)
        declared.reconcile(find_async if self.is_async else find)
        return declared

    def function(self, calls: Callable[[Any], list[tuple[Any, str]]]) -> Any:
        """Return a handler's function. `calls` returns each effect to call, with its argument."""

        def run(value: Any) -> list[str]:
            return [effect(order) for effect, order in calls(value)]

        async def run_async(value: Any) -> list[str]:
            return [await effect(order) for effect, order in calls(value)]

        return run_async if self.is_async else run

    def handler(self, name: str, calls: Callable[[Any], list[tuple[Any, str]]], **options: Any) -> Any:
        return self.shop.app.handler(name=name, **options)(self.function(calls))

    def react(self, calls: Callable[[str], list[tuple[Any, str]]]) -> None:
        """Declare a reaction. `calls` gets the ID of each event."""
        self.shop.app.reaction(Placed, name="react")(self.function(lambda event: calls(event.op_id)))


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    target = request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "first"
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [target, tmp_path / "second"])


@pytest.fixture(params=[False, True], ids=["sync", "async"])
def provider(request: pytest.FixtureRequest, shop: Shop) -> Provider:
    return Provider(shop, is_async=request.param)


def work(shop: Shop) -> list[str]:
    """Run the jobs, and return their statuses."""
    fast_forward(shop.app, shop.clock)
    return sorted(job.status for job in shop.app.jobs())


def place(shop: Shop, *op_ids: str) -> list[str]:
    for op_id in op_ids:
        shop.j.append("order", Placed(), op_id=op_id)
    return work(shop)


def lose(shop: Shop, lost: Callable[[], object], **options: Any) -> None:
    shop.app.recover()
    shop.back_up()
    lost()
    shop.app.recover()
    shop.restore()
    shop.j.confirm_restored(logs=shop.logs, **options)


def answer(shop: Shop, op_id: str, accept_changes: Any) -> bool:
    """Retry the parked job whose ID ends with `op_id`."""
    (job,) = (job for job in shop.app.jobs(status="parked") if job.id.endswith(op_id))
    return Admin(shop.j).retry(job.handler, job.id, accept_changes=accept_changes, **BY)


def lose_shipment(provider: Provider, **options: Any) -> None:
    """Lose the reaction to the event `ship`. An event `again...` makes an equal call, and any other is refunded."""
    ship, refund = provider.effect("ship"), provider.effect("refund")
    provider.react(lambda op_id: [(ship, "7") if op_id.startswith(("ship", "again")) else (refund, op_id)])
    lose(provider.shop, lambda: place(provider.shop, "ship"), **options)


# What is held


def test_child_does_not_refund_what_its_parent_shipped(shop: Shop, provider: Provider) -> None:
    ship, refund = provider.effect("ship"), provider.effect("refund")
    give_up = provider.handler("give_up", lambda _: [(refund, "7")])

    def order(_: Placed) -> None:
        if shop.sent:
            give_up.submit(Placed(), id="7")
        else:
            ship("7")

    async def order_async(_: Placed) -> None:
        await (give_up.submit_async(Placed(), id="7") if shop.sent else ship("7"))

    handler: Any = shop.app.handler(name="order")(order_async if provider.is_async else order)
    lose(shop, lambda: handler.submit(Placed(), id="7"))
    handler.submit(Placed(), id="7")
    assert (work(shop), shop.sent) == (["completed", "parked"], ["ship 7"])


def test_reaction_does_not_refund_what_another_reaction_shipped(shop: Shop, provider: Provider) -> None:
    ship, refund = provider.effect("ship"), provider.effect("refund")
    for name, effect in [("paid", ship), ("sold_out", refund)]:
        function = provider.function(lambda event, name=name, effect=effect: [(effect, "7")] * (event.op_id == name))  # type: ignore[misc]  # binds the loop's values
        shop.app.reaction(Placed, name=name)(function)
    lose(shop, lambda: place(shop, "paid"))
    assert (place(shop, "sold_out"), shop.sent) == (["completed", "parked"], ["ship 7"])
    (held,) = shop.app.jobs(status="parked")
    assert held.reason == "diverged"
    assert '"ship"' in (held.error or "")
    assert list(shop.j.effects()) == []


def test_held_job_resumes_once_the_logged_call_is_made_again(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider)
    assert place(shop, "new") == ["parked"]
    assert (place(shop, "ship"), shop.sent) == (["completed"] * 2, ["ship 7", "refund new"])
    assert not list(shop.j.verify(deep=True))


def test_family_does_not_hold_a_job_that_is_submitted_after_the_window(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider, look_up_for=100)
    assert place(shop, "early") == ["parked"]
    shop.clock.advance(100)
    assert (place(shop, "late"), shop.sent) == (["completed", "parked"], ["ship 7", "refund late"])


def test_later_confirmation_that_shortens_the_window_resumes_a_job(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider)
    shop.clock.advance(1)
    assert place(shop, "new") == ["parked"]
    shop.j.confirm_restored(without_logs=True, look_up_for=0)
    assert work(shop) == ["completed"]


def test_job_is_held_by_its_own_logged_call_after_the_window(shop: Shop, provider: Provider) -> None:
    ship, refund = provider.effect("ship"), provider.effect("refund")
    order = provider.handler("order", lambda _: [(refund if shop.sent else ship, "7")])
    lose(shop, lambda: order.submit(Placed(), id="7"), look_up_for=0)
    order.submit(Placed(), id="7")
    assert (work(shop), shop.sent) == (["parked"], ["ship 7"])


@pytest.mark.parametrize("decision", ["resolve", "clear"])
@pytest.mark.parametrize("history", ["attempt-lost", "uncertain-in-backup"])
def test_effect_that_an_operator_lets_run_again_is_held(shop: Shop, history: str, decision: str) -> None:
    @shop.app.effect
    def ship(order: str) -> str:
        if "refund 7" in shop.sent:
            return shop.send(f"ship {order}")
        raise TimeoutError

    provider = Provider(shop, is_async=False)
    refund = provider.effect("refund")
    provider.react(lambda op_id: [(ship if op_id == "ship" else refund, "7")])
    if history == "uncertain-in-backup":
        place(shop, "ship")
    lose(shop, lambda: [place(shop, "ship"), place(shop, "refund")])
    assert place(shop, "ship") == ["parked"]

    (record,) = shop.j.effects()
    assert record.phase == "uncertain"
    if decision == "resolve":
        shop.j.resolve(record.key, NotPerformed("no parcel"), expected_position=record.position, reason="checked")
    else:
        shop.j.clear_effect(record.key, reason="checked")

    assert (work(shop), shop.sent) == (["parked"], ["refund 7"])
    assert answer(shop, "ship", "as-new")
    assert (work(shop), shop.sent) == (["completed"], ["refund 7", "ship 7"])


def test_logged_success_that_an_operator_lets_run_again_is_not_held(shop: Shop) -> None:
    provider = Provider(shop, is_async=False)
    save = shop.app.effect(name="save")(shop.send)
    mail = provider.effect("mail")
    order = provider.handler("order", lambda _: [(save, "row"), (mail, "7")])
    lose(shop, lambda: order.submit(Placed(), id="7"))
    order.submit(Placed(), id="7")
    work(shop)

    (record,) = shop.j.effects()
    lost_row = NotPerformed("its database was restored too")
    shop.j.resolve(record.key, lost_row, expected_position=record.position, reason="checked")

    assert (work(shop), shop.sent) == (["completed"], ["row", "mail 7", "row"])


def test_hold_that_ends_just_before_the_job_is_parked_does_not_park_it(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    provider = Provider(shop, is_async=False)
    lose_shipment(provider)
    shop.clock.advance(1)
    park = execution_module.Execution.park

    def end_hold_and_park(self: Any, *args: Any, **fields: Any) -> Any:
        monkeypatch.undo()
        shop.j.confirm_restored(without_logs=True, look_up_for=0)
        session = shop.app._opener.get()  # Another worker finds no job to wake, and deletes the notice.
        session.run(hold_notices.wake_batch(session.ctx))
        return park(self, *args, **fields)

    monkeypatch.setattr(execution_module.Execution, "park", end_hold_and_park)
    assert place(shop, "new") == ["completed"]


@pytest.mark.parametrize("earlier_reads", range(9))
def test_logged_call_that_is_made_while_a_job_reads_its_hold_does_not_leave_it_parked(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, earlier_reads: int
) -> None:
    provider = Provider(shop, is_async=False)
    ship = provider.effect("ship", once_per=lambda order: order)
    mail = provider.effect("mail")
    provider.react(lambda op_id: [(ship if op_id == "ship" else mail, "7")])
    lose(shop, lambda: place(shop, "ship"))
    read_group = logged_effects.read_group
    reads = itertools.count()

    def ship_and_read(*args: Any, **options: Any) -> Any:
        if next(reads) == earlier_reads:
            with ThreadPoolExecutor() as pool:  # The call must not belong to the job.
                pool.submit(contextvars.Context().run, ship, "7").result()
        return read_group(*args, **options)

    monkeypatch.setattr(logged_effects, "read_group", ship_and_read)
    assert (place(shop, "new"), shop.sent) == (["completed"], ["ship 7", "mail 7"])


def test_more_jobs_than_a_batch_are_released_and_leave_no_rows(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hold_notices, "BATCH_JOBS", 4)
    lose_shipment(Provider(shop, is_async=False))
    count = 6
    assert place(shop, *map(str, range(count))) == ["parked"] * count
    assert place(shop, "ship") == ["completed"] * (count + 1)
    assert [*scan_all(shop.j._store, HOLD_NOTICES), *scan_all(shop.j._store, LOGGED_GROUPS)] == []


def test_attempt_that_is_held_after_its_lookup_keeps_no_slot(shop: Shop) -> None:
    provider = Provider(shop, is_async=False)
    ship = provider.effect("ship", limit=shop.app.limit("carrier", concurrency=1))
    provider.react(lambda op_id: [(ship, op_id)])
    provider.failures.append(TimeoutError())

    def time_out_and_ship() -> None:
        shop.j.append("order", Placed(), op_id="first")
        shop.app.recover()
        shop.j.append("order", Placed(), op_id="second")

    lose(shop, time_out_and_ship)
    assert place(shop, "first") == ["parked"]
    assert (place(shop, "second"), shop.sent) == (["completed"] * 2, ["ship second", "ship first"])


def test_background_worker_resumes_a_held_job(shop: Shop) -> None:
    lose_shipment(Provider(shop, is_async=False))
    place(shop, "new")
    with shop.app.worker():
        shop.j.append("order", Placed(), op_id="ship")
        wait_until(lambda: "refund new" in shop.sent)


def test_new_process_leaves_a_held_job_alone(shop: Shop) -> None:
    lose_shipment(Provider(shop, is_async=False))
    place(shop, "new")
    (held,) = shop.app.jobs()

    with shop.app.override(shop.location):
        shop.app.recover()
        assert [job.position for job in shop.app.jobs()] == [held.position]


def test_hold_that_ends_while_its_handler_is_not_deployed_resumes_the_job_later(shop: Shop, tmp_path: Path) -> None:
    lose_shipment(Provider(shop, is_async=False))
    shop.clock.advance(1)
    place(shop, "new")
    shop.j.confirm_restored(without_logs=True, look_up_for=0)

    other = App(shop.location, events=Placed, clock=shop.clock)
    other.handler(name="unrelated")(shop.send)
    with shop.app.override(tmp_path / "elsewhere"), contextlib.closing(other):
        other.recover()

    assert (work(shop), shop.sent) == (["completed"], ["ship 7", "refund new"])


# Branches


def test_call_waits_for_another_branch_to_make_the_logged_call(shop: Shop) -> None:
    provider = Provider(shop, is_async=True)
    ship, mail = provider.effect("ship"), provider.effect("mail")

    async def ship_later() -> None:
        await asyncio.sleep(0.01)
        await ship("7")

    async def order(_: Placed) -> None:
        await asyncio.gather(*([mail("7")] if shop.sent else []), ship_later())

    handler: Any = shop.app.handler(name="order")(order)
    lose(shop, lambda: handler.submit(Placed(), id="7"))
    handler.submit(Placed(), id="7")
    assert (work(shop), shop.sent) == (["completed"], ["ship 7", "mail 7"])
    assert "job_parked" not in shop.logs[0].read_text()


def test_held_job_parks_beside_a_wait_and_resumes_with_its_message(shop: Shop) -> None:
    provider = Provider(shop, is_async=True)
    ship, mail = provider.effect("ship"), provider.effect("mail")
    is_restored = False

    async def ship_when_paid() -> None:
        await shop.app.wait_for_async("paid")
        await ship("7")

    async def order(_: Placed) -> None:
        await asyncio.gather(ship_when_paid(), *([mail("7")] if is_restored else []))

    handler: Any = shop.app.handler(name="order")(order)
    lose(shop, lambda: handler.submit(Placed(), id="7").deliver("paid", "yes"))
    is_restored = True
    job = handler.submit(Placed(), id="7")
    assert (work(shop), shop.sent) == (["parked"], ["ship 7"])
    job.deliver("paid", "yes")
    assert (work(shop), shop.sent) == (["completed"], ["ship 7", "mail 7"])


@pytest.mark.parametrize("delay", ["sleep", "limit", "pause"])
def test_held_job_resumes_when_its_other_branch_can_go_on(shop: Shop, delay: str) -> None:
    provider = Provider(shop, is_async=True)
    ship, mail = provider.effect("ship"), provider.effect("mail")
    is_restored = False

    @shop.app.effect(name="weigh", idempotent="forever", limit=shop.app.limit("scales", rate=(1, 3600)))
    async def weigh(order: str) -> str:
        return order

    async def ship_later() -> None:
        if delay == "sleep":
            await shop.app.sleep_async("packing", 3600)
        else:
            await weigh("7")
        await ship("7")

    async def order(_: Placed) -> None:
        await asyncio.gather(ship_later(), *([mail("7")] if is_restored else []))

    handler: Any = shop.app.handler(name="order")(order)
    other = provider.handler("other", lambda _: [(weigh, "8")])
    lose(shop, lambda: [handler.submit(Placed(), id="7"), work(shop)])
    is_restored = True
    if delay == "limit":
        other.submit(Placed(), id="8")
        shop.app.recover()
    if delay == "pause":
        Admin(shop.j).pause("effect", "weigh", **BY)
    job = handler.submit(Placed(), id="7")
    assert shop.app.recover().parked == 1

    if delay == "pause":
        Admin(shop.j).resume("effect", "weigh", **BY)
    work(shop)
    assert (job.info().status, shop.sent[-1]) == ("completed", "mail 7")


def test_job_does_not_complete_while_a_task_of_it_is_held(shop: Shop) -> None:
    provider = Provider(shop, is_async=True)
    ship, refund = provider.effect("ship"), provider.effect("refund")
    tasks = []

    async def order(_: Placed) -> None:
        tasks.append(asyncio.ensure_future((refund if shop.sent else ship)("7")))
        await asyncio.sleep(0.01)

    handler: Any = shop.app.handler(name="order")(order)
    lose(shop, lambda: handler.submit(Placed(), id="7"))
    handler.submit(Placed(), id="7")
    assert (work(shop), shop.sent) == (["parked"], ["ship 7"])


# Declining the call


def test_forced_cancellation_declines_the_call_and_releases_no_other_job(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider)
    place(shop, "first", "second")
    job = next(iter(shop.app.jobs()))
    assert Admin(shop.j).cancel(job.handler, job.id, force=True, **BY)
    assert (work(shop), shop.sent) == (["cancelled", "parked"], ["ship 7"])


def test_plain_cancellation_starts_the_cleanup_whose_effects_are_held(shop: Shop) -> None:
    provider = Provider(shop, is_async=False)
    ship, mail, refund = map(provider.effect, ["ship", "mail", "refund"])

    def order(_: Placed) -> None:
        try:
            (mail if shop.sent else ship)("7")
        except Cancelled:
            refund("7")
            raise

    handler: Any = shop.app.handler(name="order", cleanup=[refund])(order)
    lose(shop, lambda: handler.submit(Placed(), id="7"))
    job = handler.submit(Placed(), id="7")
    work(shop)
    job.cancel()
    assert work(shop) == ["parked"]
    job.cancel(force=True)
    assert (work(shop), shop.sent) == (["cancelled"], ["ship 7"])


def test_erasure_removes_the_arguments_of_a_declined_call(shop: Shop) -> None:
    provider = Provider(shop, is_async=False)
    ship, refund = provider.effect("ship"), provider.effect("refund")
    order = provider.handler("order", lambda _: [(refund, "ann@example.com") if shop.sent else (ship, "7")])
    lose(shop, lambda: order.submit(Placed(), id="7"))
    job = order.submit(Placed(), id="7")
    work(shop)
    job.cancel(force=True)
    assert "ann@example.com" in repr(shop.j._store.read_log(0, 1000))
    Admin(shop.j).erase("order", "7", **BY)
    assert "ann@example.com" not in repr(shop.j._store.read_log(0, 1000))


# accept_changes=True


def test_accepted_call_takes_the_oldest_logged_call_of_its_function(shop: Shop, provider: Provider) -> None:
    mail = provider.effect("mail")
    texts = ["a", "b"]
    order = provider.handler("order", lambda _: [(mail, text) for text in texts])
    lose(shop, lambda: order.submit(Placed(), id="7"))
    texts[:] = ["A", "B"]
    job = order.submit(Placed(), id="7")
    for _ in texts:
        assert work(shop) == ["parked"]
        assert job.retry(accept_changes=True)
    assert (work(shop), shop.sent) == (["completed"], ["mail a", "mail b"])
    assert job.result() == ["mail a", "mail b"]
    assert not list(shop.j.verify(deep=True))


@pytest.mark.parametrize("idempotent", [False, 30], ids=["at-most-once", "expired"])
def test_accepted_call_with_other_arguments_does_not_run_if_a_lookup_by_them_finds_nothing(
    shop: Shop, provider: Provider, idempotent: Any
) -> None:
    def send(reference: str) -> str:
        return shop.send(reference)

    def find(reference: str) -> str:
        if reference not in shop.sent:
            raise NotPerformed("unknown reference")
        return reference

    async def send_async(reference: str) -> str:
        return send(reference)

    async def find_async(reference: str) -> str:
        return find(reference)

    declare = shop.app.effect(name="charge", idempotent=idempotent)
    charge: Any = declare(send_async if provider.is_async else send)
    charge.reconcile(find_async if provider.is_async else find)
    references = ["first"]
    order = provider.handler("order", lambda _: [(charge, references[-1])])
    lose(shop, lambda: order.submit(Placed(), id="7"))
    references.append("second")
    job = order.submit(Placed(), id="7")
    work(shop)

    assert job.retry(accept_changes=True)

    assert (work(shop), shop.sent) == (["parked"], ["first"])
    (record,) = shop.j.effects(phase="uncertain")
    assert record.reason == "result-lost"
    shop.j.resolve(
        record.key, NotPerformed("the charge was reversed"), expected_position=record.position, reason="checked"
    )
    assert (work(shop), shop.sent) == (["completed"], ["first", "second"])


def test_accepted_call_prefers_a_logged_call_with_equal_arguments(shop: Shop) -> None:
    provider = Provider(shop, is_async=False)
    mail = provider.effect("mail")
    texts = {"first": "a", "second": "b"}
    provider.react(lambda op_id: [(mail, texts[op_id])])
    lose(shop, lambda: place(shop, "first", "second"))
    texts["first"] = "b"
    place(shop, "first")
    assert answer(shop, "first", True)
    work(shop)
    assert [job.result for job in shop.app.jobs()] == [["mail b"]]


def test_accepted_call_keeps_the_logged_key_in_later_replays(shop: Shop) -> None:
    mail = Provider(shop, is_async=False).effect("mail")

    def order(_: Placed) -> None:
        mail("reworded" if is_restored else "first")
        shop.app.sleep("pause", 5)

    is_restored = False
    handler: Any = shop.app.handler(name="order")(order)
    lose(shop, lambda: handler.submit(Placed(), id="7"))
    is_restored = True
    job = handler.submit(Placed(), id="7")
    work(shop)
    assert job.retry(accept_changes=True)
    assert (work(shop), shop.sent) == (["completed"], ["mail first"])


def test_logged_call_that_was_taken_but_not_used_can_be_taken_again(shop: Shop, provider: Provider) -> None:
    charge = provider.effect("charge")
    references: Iterator[int] = itertools.count()
    order = provider.handler("order", lambda _: [(charge, str(next(references)))])
    lose(shop, lambda: order.submit(Placed(), id="7"))
    job = order.submit(Placed(), id="7")
    work(shop)
    assert "in a step" not in job.info().error
    assert job.retry(accept_changes=True)
    assert work(shop) == ["parked"]
    assert "in a step" in job.info().error
    hold = Admin(shop.j).job("order", "7").hold
    assert hold is not None
    assert [call.is_taken for call in hold.logged_calls] == [False]

    references = itertools.repeat(99)
    assert job.retry()
    work(shop)
    assert job.retry(accept_changes=True)

    assert (work(shop), shop.sent, job.result()) == (["completed"], ["charge 0"], ["charge 0"])


def test_call_loses_the_logged_key_that_another_call_of_its_job_takes(shop: Shop) -> None:
    provider = Provider(shop, is_async=False)
    mail = provider.effect("mail")
    texts = ["logged"]
    order = provider.handler("order", lambda _: [(mail, text) for text in texts])
    lose(shop, lambda: order.submit(Placed(), id="7"))
    job = order.submit(Placed(), id="7")
    texts[:] = ["further"]
    work(shop)
    assert job.retry(accept_changes=True)
    texts[:] = ["reworded", "further"]
    work(shop)

    assert job.retry(accept_changes=True)

    assert (work(shop), job.result()) == (["completed"], ["mail logged", "mail further"])


def test_logged_call_is_not_taken_from_a_branch_that_waits_to_make_it(shop: Shop) -> None:
    ship = Provider(shop, is_async=True).effect("ship")
    texts = ["logged"]

    @shop.app.effect(name="mail", idempotent="forever")
    async def mail(text: str) -> str:
        return shop.send(text)

    async def order(_: Placed) -> None:
        await asyncio.gather(*map(mail, texts))
        await ship("7")

    handler: Any = shop.app.handler(name="order")(order)
    lose(shop, lambda: handler.submit(Placed(), id="7"))
    job = handler.submit(Placed(), id="7")
    texts[:] = ["reworded"]
    work(shop)
    assert job.retry(accept_changes=True)
    Admin(shop.j).pause("effect", "mail", **BY)
    texts[:] = ["further", "reworded"]
    work(shop)

    assert job.info().is_held
    assert not job.retry(accept_changes=True)


def test_logged_call_is_not_taken_from_a_call_that_the_job_has_recorded(shop: Shop) -> None:
    text, gives_up = "logged", False

    @shop.app.effect(name="mail", idempotent="forever")
    async def mail(text: str) -> str:
        return shop.send(text)

    async def order(_: Placed) -> None:
        sending = asyncio.ensure_future(mail(text))
        if gives_up:
            await asyncio.sleep(0.01)
            sending.cancel()
            await shop.app.wait_for_async("reminder")
        await sending

    handler: Any = shop.app.handler(name="order")(order)
    lose(shop, lambda: handler.submit(Placed(), id="7"))
    job = handler.submit(Placed(), id="7")
    text = "reworded"
    work(shop)
    assert job.retry(accept_changes=True)
    Admin(shop.j).pause("effect", "mail", **BY)
    gives_up = True
    shop.app.recover()
    text, gives_up = "further", False
    job.deliver("reminder", "now")
    work(shop)

    assert job.info().is_held
    assert not job.retry(accept_changes=True)


def test_logged_call_of_another_job_is_taken_only_once_and_only_by_an_equal_call(
    shop: Shop, provider: Provider
) -> None:
    lose_shipment(provider)
    place(shop, "again-1", "again-2", "other")
    admin = Admin(shop.j)
    assert admin.apply(admin.preview("retry"), accept_changes=True, **BY) == Applied(changed=1, skipped=0, held=2)


def test_call_with_other_arguments_does_not_take_the_call_of_another_job(shop: Shop, provider: Provider) -> None:
    ship = provider.effect("ship")
    provider.react(lambda op_id: [(ship, op_id)])
    lose(shop, lambda: place(shop, "ann"))
    place(shop, "bob")
    assert not answer(shop, "bob", True)
    assert (work(shop), shop.sent) == (["parked"], ["ship ann"])


def test_event_with_a_new_id_takes_the_logged_call_and_so_releases_its_family(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider)
    place(shop, "again", "other")
    assert answer(shop, "again", True)
    assert (work(shop), shop.sent) == (["completed"] * 2, ["ship 7", "refund other"])


def test_call_with_once_per_takes_no_other_key(shop: Shop, provider: Provider) -> None:
    ship = provider.effect("ship", once_per=lambda order: order)
    order = provider.handler("order", lambda _: [(ship, "8" if shop.sent else "7")])
    lose(shop, lambda: order.submit(Placed(), id="7"))
    job = order.submit(Placed(), id="7")
    work(shop)
    assert not job.retry(accept_changes=True)


def lose_timeout(provider: Provider, *, idempotent: Any) -> None:
    """Restore a job whose attempt to ship has timed out. The logs show a later call of its family."""
    shop = provider.shop
    ship = provider.effect("ship", idempotent=idempotent, retry=Retry(attempts=3))
    refund = provider.effect("refund")
    provider.react(lambda op_id: [(ship if op_id == "ship" else refund, "7")])
    provider.failures.append(TimeoutError())
    shop.app.recover()
    shop.j.append("order", Placed(), op_id="ship")
    lose(shop, lambda: shop.j.append("order", Placed(), op_id="refund"))
    assert work(shop) == ["parked"]


@pytest.mark.parametrize("idempotent", [False, "forever"])
def test_accepted_call_with_an_open_attempt_is_sent_again_only_if_it_is_idempotent(
    shop: Shop, provider: Provider, idempotent: Any
) -> None:
    lose_timeout(provider, idempotent=idempotent)
    assert answer(shop, "ship", True) is bool(idempotent)
    work(shop)
    assert shop.sent == (["refund 7", "ship 7"] if idempotent else ["refund 7"])


def test_held_job_resumes_if_its_open_attempt_is_resolved(shop: Shop, provider: Provider) -> None:
    lose_timeout(provider, idempotent=False)
    (record,) = shop.j.effects()
    shop.j.resolve(record.key, Accepted("by hand"), expected_position=record.position, reason="checked")
    assert (work(shop), shop.sent) == (["completed"], ["refund 7"])


# accept_changes="as-new"


def test_as_new_releases_the_family_except_for_its_equal_calls(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider)
    place(shop, "first", "second", "again-1", "again-2")
    assert answer(shop, "first", "as-new")
    assert work(shop) == ["completed", "completed", "parked", "parked"]
    assert sorted(shop.sent) == ["refund first", "refund second", "ship 7"]
    assert answer(shop, "again-1", "as-new")
    assert work(shop) == ["completed", "completed", "completed", "parked"]
    assert shop.sent.count("ship 7") == 2


def lose_shipment_before_mails(provider: Provider) -> None:
    """Lose the reaction to the event `ship`. An event such as `mail+refund-1` calls the functions that it names."""
    effects = {name: provider.effect(name) for name in ("ship", "mail", "refund")}
    provider.react(lambda op_id: [(effects[name], op_id) for name in op_id.partition("-")[0].split("+")])
    lose(provider.shop, lambda: place(provider.shop, "ship"))


def test_as_new_for_a_mail_does_not_refund_a_shipped_order(shop: Shop, provider: Provider) -> None:
    lose_shipment_before_mails(provider)
    place(shop, "refund-1")
    (refund,) = shop.app.jobs()
    place(shop, "mail-2", "mail-3")

    assert answer(shop, "mail-2", "as-new")
    work(shop)
    assert sorted(shop.sent) == ["mail mail-2", "mail mail-3", "ship ship"]
    assert [job.position for job in shop.app.jobs(status="parked")] == [refund.position]

    assert answer(shop, "refund-1", "as-new")
    assert place(shop, "mail+refund-4") == ["completed"] * 4


def test_as_new_does_not_release_another_function_of_the_same_job(shop: Shop, provider: Provider) -> None:
    ship, mail, refund = map(provider.effect, ("ship", "mail", "refund"))
    provider.react(lambda _: [(mail, "ann"), (mail, "bob"), (refund, "7")] if shop.sent else [(ship, "7")])
    lose(shop, lambda: place(shop, "order"))
    place(shop, "order")
    assert answer(shop, "order", "as-new")
    assert (work(shop), shop.sent) == (["parked"], ["ship 7", "mail ann", "mail bob"])


def test_as_new_in_bulk_is_refused_for_different_functions(shop: Shop, provider: Provider) -> None:
    lose_shipment_before_mails(provider)
    place(shop, "refund-1", "mail-2", "mail-3")
    admin = Admin(shop.j)
    head = shop.j.head()

    with pytest.raises(ValueError, match=r"different functions \(mail, refund\)"):
        admin.apply(admin.preview("retry"), accept_changes="as-new", **BY)
    assert shop.j.head() == head

    mails, _ = admin.failures()
    assert admin.apply(admin.preview("retry", group=mails.id), accept_changes="as-new", **BY).changed == 2
    assert work(shop) == ["completed", "completed", "parked"]


def test_as_new_just_before_a_sibling_is_parked_releases_it(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    lose_shipment(Provider(shop, is_async=False))
    place(shop, "first")
    park = execution_module.Execution.park

    def answer_and_park(self: Any, *args: Any, **fields: Any) -> Any:
        monkeypatch.undo()
        assert answer(shop, "first", "as-new")
        session = shop.app._opener.get()  # Another worker finds no job to wake, and deletes the notice.
        session.run(hold_notices.wake_batch(session.ctx))
        return park(self, *args, **fields)

    monkeypatch.setattr(execution_module.Execution, "park", answer_and_park)
    assert place(shop, "second") == ["completed"] * 2


def test_as_new_for_a_sibling_does_not_release_a_job_from_its_own_logged_call(shop: Shop, provider: Provider) -> None:
    ship, refund = provider.effect("ship"), provider.effect("refund")
    provider.react(lambda op_id: [(refund if shop.sent else ship, op_id)])
    lose(shop, lambda: place(shop, "guilty"))
    place(shop, "guilty", "innocent")
    assert answer(shop, "innocent", "as-new")
    assert (work(shop), shop.sent) == (["completed", "parked"], ["ship guilty", "refund innocent"])


def test_next_restore_holds_a_released_family_again(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider)
    place(shop, "first")
    assert answer(shop, "first", "as-new")
    lose(shop, lambda: place(shop, "second"))
    assert place(shop, "third") == ["completed", "parked"]


def test_next_restore_holds_a_released_family_if_a_logged_call_was_attempted_again(shop: Shop) -> None:
    provider = Provider(shop, is_async=False)
    ship, refund = provider.effect("ship", idempotent="forever"), provider.effect("refund")
    provider.react(lambda op_id: [(ship if op_id == "ship" else refund, op_id)])
    provider.failures.append(TimeoutError())
    lose(shop, lambda: shop.j.append("order", Placed(), op_id="ship"))
    place(shop, "first")
    assert answer(shop, "first", "as-new")
    lose(shop, lambda: place(shop, "ship"))
    assert place(shop, "second") == ["completed", "parked"]


def test_as_new_does_not_apply_after_the_next_restore(shop: Shop, provider: Provider) -> None:
    lose_shipment(provider)
    place(shop, "first")
    assert answer(shop, "first", "as-new")
    provider.failures.append(NotPerformed("closed"))
    lose(shop, lambda: shop.j.append("order", Placed(), op_id="second"))
    assert (work(shop), shop.sent) == (["parked"], ["ship 7", "refund second"])
