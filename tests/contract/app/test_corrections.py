"""An operator corrects a result that does not fit the effect's type."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, App, EffectUnresolvedError, NotPerformed, Uncertain
from journal.admin import Admin
from journal.errors import EffectConflictError
from tests.support.apps import status
from tests.support.mailer import BY

KEY = ("charge", 1)


class Shop:
    """An app whose charges time out. Its handler uses the receipt in a step, and then calls `finish`."""

    def __init__(self, path: Path, returns: Any, charges: list[int]) -> None:
        self.app = app = App(path)
        self.finish: Callable[[], object] = lambda: None

        def charge(order: int) -> Any:
            charges.append(order)
            raise TimeoutError

        charge.__annotations__["return"] = returns
        self.charge = app.effect(once_per=lambda order: order)(charge)

        @app.step
        def print_receipt(receipt: Any) -> Any:
            return receipt

        @app.handler
        def fulfil(order: int) -> Any:
            printed = print_receipt(self.charge(order))
            self.finish()
            return printed

        self.fulfil = fulfil

    def resolve(self, outcome: Any) -> None:
        Admin(self.app.journal).resolve(KEY, outcome, **BY)

    def accept_number(self) -> Any:
        job = self.fulfil.submit(1, id="a")
        self.app.recover()
        self.resolve(Accepted(12345))
        return job


@pytest.fixture
def deploy(path: Path) -> Iterator[Callable[[Any], Shop]]:
    charges: list[int] = []
    with contextlib.ExitStack() as stack:

        def start(returns: Any) -> Shop:
            stack.close()
            shop = Shop(path, returns, charges)
            stack.callback(shop.app.close)
            return shop

        yield start
        assert list(start(str).app.journal.verify()) == []
    assert charges == [1]


def test_correction_resumes_every_job_that_the_result_has_parked(deploy: Callable[[Any], Shop]) -> None:
    shop = deploy(str)
    jobs = [shop.accept_number(), shop.fulfil.submit(1, id="b")]
    shop.app.recover()
    assert "resolve it again" in jobs[0].info().error
    assert [effect.record.key for effect in Admin(shop.app.journal).attention()] == [KEY]

    shop.resolve(Accepted(None))
    shop.app.recover()
    shop.resolve(Accepted("12345"))
    shop.app.recover()

    assert [job.info().result for job in jobs] == ["12345", "12345"]
    with pytest.raises(EffectConflictError):
        shop.resolve(Accepted("other"))


@pytest.mark.parametrize("outcome", [NotPerformed("no"), Uncertain()], ids=repr)
def test_correction_cannot_change_the_outcome(deploy: Callable[[Any], Shop], outcome: Any) -> None:
    shop = deploy(str)
    shop.accept_number()
    shop.app.recover()

    with pytest.raises(EffectConflictError, match="is accepted"):
        shop.resolve(outcome)


def test_result_that_a_direct_call_rejected_can_be_corrected(deploy: Callable[[Any], Shop]) -> None:
    shop = deploy(str)
    with pytest.raises(EffectUnresolvedError):
        shop.charge(1)
    shop.resolve(Accepted(12345))
    with pytest.raises(EffectConflictError):  # Nothing shows yet that no caller can read it.
        shop.resolve(Accepted("12345"))
    with pytest.raises(TypeError, match="resolve it again"):
        shop.charge(1)

    shop.resolve(Accepted("12345"))

    assert shop.charge(1) == "12345"
    with pytest.raises(EffectConflictError):
        shop.resolve(Accepted("other"))


@pytest.mark.parametrize("has_completed", [False, True])
def test_result_that_older_code_has_used_cannot_be_corrected(
    deploy: Callable[[Any], Shop], has_completed: bool
) -> None:
    shop = deploy(int)
    if not has_completed:
        shop.finish = lambda: shop.app.wait_for("shipped")
    shop.accept_number()
    shop.app.recover()
    shop = deploy(str)
    job = shop.fulfil.submit(1, id="b")
    shop.app.recover()
    assert status(job) == ("parked", "code-changed")

    with pytest.raises(EffectConflictError, match="job 'a' may have used"):
        shop.resolve(Accepted("12345"))


def test_result_that_a_running_job_has_read_cannot_be_corrected(deploy: Callable[[Any], Shop]) -> None:
    shop = deploy(str)
    shop.accept_number()
    shop.app.recover()
    with pytest.raises(TypeError):
        shop.charge(1)
    shop = deploy(int)
    shop.fulfil.job("a").cancel()

    @shop.app.handler
    def refund(order: int) -> None:
        shop.charge(order)
        with pytest.raises(EffectConflictError, match="job 'b' may have used"):
            Admin(shop.app.journal).check_resolve(KEY, Accepted("12345"))

    job = refund.submit(1, id="b")
    shop.app.recover()

    assert job.info().status == "completed"
