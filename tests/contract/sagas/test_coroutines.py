"""Steps, lookups, undos and polls that are coroutine functions."""

import asyncio

import pytest

import journal
from journal import Saga, Step, Undo, Wait
from tests.contract.sagas.shop import Declined, Order, approval


@pytest.mark.slow
@pytest.mark.parametrize("worker", ["recover", "consumer"])
def test_coroutine_functions_run_on_the_callers_loop(path, worker):
    calls = []

    def new_function(name, outcome):
        async def function(saga, *result):
            await asyncio.sleep(0)
            calls.append((name, *result, asyncio.get_running_loop()))
            if isinstance(outcome, Exception):
                raise outcome
            return outcome

        return function

    charge = new_function("charge", TimeoutError())
    steps = [
        Step("charge", charge, reconcile=new_function("find", "receipt"), undo=Undo(new_function("refund", None))),
        Wait("approval", timeout=None, poll=new_function("poll", "approved")),
        Step("ship", new_function("ship", Declined()), undo="impossible"),
    ]
    orders = Saga("order", Order, steps, permanent=Declined, on_undone=Step("mail", new_function("mail", None)))

    async def main():
        async with await journal.open_async(path, create=True, state=orders.reducer) as j:
            await orders.run(j, "1", Order())
            if worker == "recover":
                assert list((await orders.recover(j)).left) == []
            else:
                async with orders.consumer(j), asyncio.timeout(30):
                    while calls[-1][0] != "mail":  # noqa: ASYNC110 - the fakes have no event to set
                        await asyncio.sleep(0.005)
            assert (await orders.get(j, "1")).results["approval"] == "approved"
        return asyncio.get_running_loop()

    loop = asyncio.run(main())

    expected = [("charge",), ("find",), ("poll",), ("ship",), ("refund", "receipt"), ("mail",)]
    assert calls == [(*each, loop) for each in expected]


@pytest.mark.parametrize("kind", ["step", "poll"])
def test_coroutine_function_in_a_blocking_journal_names_open_async(path, kind):
    async def function(saga):
        return True

    orders = Saga("order", Order, [Step("charge", function, undo=None) if kind == "step" else approval(poll=function)])
    with journal.open(path, create=True, state=orders.reducer) as j:
        orders.start(j, "1", Order())

        (left,) = orders.recover(j, max_sleep=0).left

        assert "open_async" in left.error
        assert orders.get(j, "1").results == {}
