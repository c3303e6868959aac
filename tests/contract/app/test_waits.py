import contextlib
from datetime import timedelta
from typing import Any

import pydantic
import pytest

from tests.support.apps import DAY, Service, status
from tests.support.stubs import Boom, Stub


class Approval(pydantic.BaseModel):
    user: str


def test_first_deadline_wins(service: Service) -> None:
    durations = iter([timedelta(days=1), timedelta(days=9)])
    job = service.job(lambda _: service.sleep("nap", next(durations)))
    service.recover(0, DAY - 1)
    assert (status(job), job.info().due_at) == (("waiting", "sleep"), service.clock() + 10**9)
    assert service.recover(1).completed == 1


@pytest.mark.parametrize("is_early", [True, False])
def test_first_delivered_value_wins(service: Service, is_early: bool) -> None:
    async def fulfil(order: Any) -> Any:
        return (await service.wait_for("approval", returns=Approval)).user

    job = service.job(fulfil)
    if not is_early:
        assert service.recover().waiting == 1
    assert [service.call(job, "deliver", "approval", Approval(user=user)) for user in "aab"] == [True, True, False]
    service.recover()
    assert job.result(0) == "a"
    assert (job.deliver("approval", {"user": "a"}), job.deliver("other")) == (True, False)


@pytest.mark.parametrize("value", [None, False, 1.5, [1, {"a": None}]])
def test_delivery_just_before_suspension_is_not_lost(service: Service, value: Any) -> None:
    async def fulfil(order: Any) -> Any:
        try:
            return await service.wait_for("approval")
        finally:
            job.deliver("approval", value)

    job = service.job(fulfil)
    service.recover()
    assert job.result(0) == value


@pytest.mark.parametrize("options,end", [({}, ("parked", "error")), ({"default": None}, ("waiting", "sleep"))])
def test_expiry_is_final(service: Service, options: Any, end: Any) -> None:
    job = service.job(lambda _: service.wait_for("approval", timeout=10, **options), service.nap)
    service.recover(0, 10)
    assert (job.deliver("approval"), status(job)) == (False, end)


def test_value_that_cannot_be_stored_is_refused(service: Service) -> None:
    with pytest.raises(TypeError):
        service.job(service.nap).deliver("approval", [object()])


def test_wait_needs_a_job(service: Service) -> None:
    with pytest.raises(RuntimeError, match="outside a job"):
        service.finish(service.sleep("nap", 1))


@pytest.mark.parametrize("ending", ["ignored", Boom()])
def test_catching_a_suspension_neither_causes_nor_loses_an_effect(service: Service, ending: Any) -> None:
    charge, end = service.effect(send := Stub(1)), Stub(ending, "done")

    async def fulfil(order: Any) -> Any:
        for call in (service.nap, charge):
            with contextlib.suppress(BaseException):
                await call(order)
        return end()

    job = service.job(fulfil)
    service.recover()
    assert (status(job), job.info().failures, send.count) == (("waiting", "sleep"), 0, 0)
    service.recover(DAY)
    assert (job.result(0), send.count) == ("done", 1)
