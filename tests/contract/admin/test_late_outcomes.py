"""A process loses its connection to PostgreSQL during an effect, and reports the outcome when it returns."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Intent, Journal, NotPerformed, Uncertain
from journal._base.storage import OwnerStatus
from journal.admin import Admin
from journal.errors import EffectInFlightError
from tests.support.journals import phases
from tests.support.operators import BY
from tests.support.stubs import Clock, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub

pytestmark = [pytest.mark.postgres, pytest.mark.slow]

HOUR = 3_600
LOST = NotPerformed("not in the provider's log")


@pytest.fixture
def j(empty_postgres_journal: str, clock: Clock) -> Iterator[Journal]:
    with journal.open(empty_postgres_journal, create=True, clock=clock, grace=0) as opened:
        opened.append("orders", {}, op_id="7")
        yield opened


CutOff = Callable[..., contextlib.AbstractContextManager[None]]


@pytest.fixture
def cut_off(j: Journal, empty_postgres_journal: str, clock: Clock) -> CutOff:
    """Return a block during which another handle runs the charge, and seems silent to `j`. It then gets its answer."""

    @contextlib.contextmanager
    def block(answer: object = "first", **options: Any) -> Iterator[None]:
        provider = BlockingStub(answer)
        silent = OwnerStatus(1, is_silent=True)
        with journal.open(empty_postgres_journal, create=True, clock=clock, grace=0) as other:
            call = BackgroundCall(lambda: charge(other, provider, **options))
            provider.wait_until_entered()
            try:
                with mock.patch.object(j._store, "owner_status", return_value=silent):
                    yield
            finally:
                provider.open()
                call.join()

    return block


def charge(j: Journal, run: Callable[[], object], *, idempotent: Any = False, **options: Any) -> None:
    j.recover(0, intents=lambda _: [Intent("charge", run, idempotent=idempotent, **options)])


@pytest.mark.parametrize("answer", ["first", NotPerformed()], ids=["success", "failure"])
def test_late_outcome_does_not_override_an_operator(j: Journal, admin: Admin, cut_off: CutOff, answer: object) -> None:
    with cut_off(answer):
        admin.resolve("charge", Uncertain(), **BY)

    assert phases(j, "charge")[-1] == "late"
    assert j.effect("charge", run=unused()) == Uncertain()
    assert admin.duplicates() == []


@pytest.mark.parametrize(
    "answer, idempotent, duplicates", [("first", False, 1), ("first", "forever", 0), (NotPerformed(), False, 0)]
)
def test_only_a_late_success_of_an_effect_that_must_not_repeat_is_a_known_duplicate(
    j: Journal, admin: Admin, clock: Clock, cut_off: CutOff, *, answer: object, idempotent: Any, duplicates: int
) -> None:
    options: dict[str, Any] = {"idempotent": idempotent, "run_timeout": HOUR, "reconcile": Stub(LOST)}
    with cut_off(answer, **options):
        clock.advance(2 * HOUR * 10**9)
        charge(j, lambda: "second", **options)

    status = admin.status()
    assert j.result("charge") == "second"
    assert (status.duplicates, status.needs_operator) == (duplicates, bool(duplicates))


def test_effect_of_a_silent_process_is_not_repeated_although_its_lookup_finds_nothing(
    j: Journal, cut_off: CutOff
) -> None:
    again = unused()
    lookup = Stub(LOST)

    with cut_off():
        charge(j, again, reconcile=lookup)

    assert (lookup.count, again.count) == (1, 0)
    assert j.result("charge") == "first"


def test_attempt_of_a_silent_process_can_be_declared_not_performed_only_after_its_timeout(
    admin: Admin, clock: Clock, cut_off: CutOff
) -> None:
    with cut_off(run_timeout=HOUR):
        with pytest.raises(EffectInFlightError, match="journal store owners retire"):
            admin.resolve("charge", LOST, **BY)

        clock.advance(HOUR * 10**9)
        admin.resolve("charge", LOST, **BY)


def test_uncertain_effect_of_a_silent_process_cannot_be_declared_not_performed(
    j: Journal, admin: Admin, cut_off: CutOff
) -> None:
    with cut_off():
        assert j.effect("charge", run=unused()) == Uncertain()

        with pytest.raises(EffectInFlightError, match="journal store owners retire"):
            admin.resolve("charge", LOST, **BY)
        reconnected = mock.patch.object(j._store, "owner_status", Stub(OwnerStatus(1)))
        with reconnected, pytest.raises(EffectInFlightError, match="is in flight"):
            admin.resolve("charge", LOST, **BY)


def test_effect_does_not_give_up_after_a_late_success(j: Journal, admin: Admin, cut_off: CutOff, clock: Clock) -> None:
    refund = Stub([])
    with cut_off(run_timeout=60):
        clock.advance(60 * 10**9)
        charge(j, Stub(), reconcile=Stub(None))
        admin.resolve("charge", NotPerformed(), actor="ann", reason="checked")

    charge(j, Stub(), give_up_if=lambda: True, on_permanent_failure=refund)

    assert refund.count == 0


def test_effect_that_gave_up_is_not_denied_while_its_attempt_may_be_sent(
    j: Journal, admin: Admin, cut_off: CutOff
) -> None:
    with cut_off():
        charge(j, Stub(), give_up_if=lambda: True, on_uncertain="continue")

        with pytest.raises(journal.errors.EffectInFlightError):
            admin.resolve("charge", NotPerformed(), actor="ann", reason="checked")
