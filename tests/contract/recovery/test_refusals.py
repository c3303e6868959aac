"""A `permanent` exception of an `Intent` after an attempt that may have happened."""

from collections.abc import Callable
from typing import Any

import pytest

from journal import Accepted, Committed, EffectUnresolvedError, Intent, Journal, NotPerformed, Settled
from journal._base.support.marks import INCONCLUSIVE, add_mark
from journal._base.support.times import to_datetime
from journal.testing import ManualClock
from journal.values import EffectRecord
from tests.support.stubs import Boom, RecordingLogger, Stub
from tests.support.threads import BackgroundCall, BlockingStub

GRACE = 60
WINDOW = 3600
SECOND = 10**9


class CustomerLeftError(Exception):
    pass


class Shop:
    """Charges for one order, and then ships it. By default, the charge times out and its retry is refused."""

    def __init__(self, open_journal: Callable[..., Journal]) -> None:
        self.clock = ManualClock()
        self.log = RecordingLogger()
        self.j = open_journal(grace=GRACE, clock=self.clock, logger=self.log)
        self.position = self.j.append("orders", {}, op_id="7").position
        self.charge: Stub | BlockingStub = Stub(TimeoutError(), CustomerLeftError("the customer has left"))
        self.ship = Stub("shipped")
        self.options: dict[str, Any] = {"idempotent": WINDOW, "permanent": CustomerLeftError}

    def intents(self, _: Committed) -> list[Intent]:
        return [Intent("charge", self.charge, **self.options), Intent("ship", self.ship, idempotent=False)]

    def recover(self, after: float = 0, **options: Any) -> Settled:
        self.clock.advance(after)
        return self.j.recover("shop", intents=self.intents, start="beginning", **options)

    def be_refused(self, lookup: Stub | None) -> Settled:
        """Make two attempts, the second one after the grace period of the first."""
        self.options["reconcile"] = lookup
        self.recover()
        return self.recover(after=2 * GRACE)

    @property
    def record(self) -> EffectRecord:
        record = self.j.get_effect("charge")
        assert record is not None
        return record

    @property
    def doubts(self) -> list[Any]:
        return [(line.level, line.values["key"]) for line in self.log.named("effect_failed_in_doubt")]


@pytest.fixture
def shop(open_journal: Callable[..., Journal]) -> Shop:
    return Shop(open_journal)


def reason_of(settled: Settled) -> str:
    """Return why recovery has stopped. For an unresolved effect, return the reason of its error."""
    assert settled.stopped is not None
    error = settled.stopped.error
    return error.reason if isinstance(error, EffectUnresolvedError) else settled.stopped.reason


def test_refusal_stops_recovery_until_the_end_of_its_grace_period(shop: Shop) -> None:
    settled = shop.be_refused(Stub(NotPerformed()))

    assert settled.stopped is not None
    assert (reason_of(settled), settled.failed_permanently) == ("refusal-unconfirmed", 0)
    assert settled.stopped.retry_at == to_datetime(shop.clock() + GRACE * SECOND)
    assert "the customer has left" in str(settled.stopped)


def test_refusal_does_not_hide_a_charge_that_the_lookup_finds(shop: Shop) -> None:
    shop.be_refused(Stub("ch_1"))

    assert reason_of(shop.recover()) == "uncertain"
    assert (shop.record.phase, shop.record.reason, shop.record.proof) == ("uncertain", "refused", "ch_1")
    assert (shop.charge.count, shop.ship.count, shop.doubts) == (2, 0, [])

    shop.j.admin.resolve(
        "charge", Accepted("ch_1"), expected_position=shop.record.position, actor="ann", reason="it was paid"
    )
    assert (shop.recover(), shop.charge.count, shop.ship.count) == (shop.position, 2, 1)


def test_intent_that_continues_does_not_pass_a_found_result(shop: Shop) -> None:
    shop.options["on_uncertain"] = "continue"
    shop.be_refused(Stub("declined charge"))

    # The first call records the result, and the second one reads that record.
    reasons = [reason_of(shop.recover()) for _ in range(2)]

    assert (reasons, shop.ship.count) == (["uncertain", "uncertain"], 0)


def test_not_performed_makes_the_refusal_final_after_the_grace_period(shop: Shop) -> None:
    shop.be_refused(Stub(NotPerformed()))

    early = shop.recover(after=GRACE - 1)
    assert (reason_of(early), shop.doubts) == ("too-early", [])
    settled = shop.recover(after=1)
    replayed = shop.j.recover(0, intents=shop.intents)

    assert (settled, settled.failed_permanently, replayed.failed_permanently) == (shop.position, 1, 1)
    assert (shop.record.phase, shop.record.reason) == ("failed", "permanent")
    assert "the customer has left" in str(shop.record.error)
    assert (shop.charge.count, shop.ship.count, shop.doubts) == (2, 0, [])


def test_refusal_is_uncertain_after_the_grace_period_if_the_lookup_cannot_tell(shop: Shop) -> None:
    shop.options["on_uncertain"] = "continue"
    shop.be_refused(Stub(None))

    reasons = [reason_of(shop.recover(after=pause)) for pause in (GRACE - 1, 1, 0)]

    assert reasons == ["too-early", "uncertain", "uncertain"]
    assert (shop.record.phase, shop.record.reason) == ("uncertain", "refused")
    assert "the customer has left" in str(shop.record.error)
    assert (shop.charge.count, shop.ship.count, shop.doubts) == (2, 0, [])


def test_next_refusal_is_final_once_an_operator_has_ruled_out_the_earlier_attempt(shop: Shop) -> None:
    shop.be_refused(Stub(None))
    assert reason_of(shop.recover(after=GRACE)) == "uncertain"

    shop.j.admin.resolve(
        "charge", NotPerformed("no charge"), expected_position=shop.record.position, actor="ann", reason="checked"
    )

    assert (shop.recover().failed_permanently, shop.charge.count, shop.ship.count, shop.doubts) == (1, 3, 0, [])


def test_charge_that_arrives_during_the_grace_period_is_found(shop: Shop) -> None:
    shop.be_refused(Stub(None, "ch_1"))
    shop.recover()

    assert (reason_of(shop.recover(after=GRACE)), shop.record.proof) == ("uncertain", "ch_1")


def test_refused_effect_is_not_sent_again_while_its_lookup_fails(shop: Shop) -> None:
    shop.be_refused(Stub(Boom()))

    reasons = [reason_of(shop.recover(after=pause)) for pause in (0, GRACE, WINDOW)]

    assert (reasons, shop.charge.count) == (["reconcile-failed"] * 3, 2)


def test_refusal_is_uncertain_if_a_release_removes_the_lookup(shop: Shop) -> None:
    shop.options["on_uncertain"] = "continue"
    shop.be_refused(Stub(NotPerformed()))
    shop.options["reconcile"] = None

    assert reason_of(shop.recover(after=GRACE)) == "uncertain"
    assert (shop.record.reason, shop.charge.count, shop.ship.count) == ("refused", 2, 0)


def test_refusal_without_a_lookup_is_final_and_logs_a_warning_if_the_intent_continues(shop: Shop) -> None:
    shop.options["on_uncertain"] = "continue"

    settled = shop.be_refused(None)

    assert (settled, settled.failed_permanently, shop.doubts) == (shop.position, 1, [("warning", "charge")])


@pytest.mark.parametrize("has_lookup", [False, True])
def test_refusal_is_final_at_once_if_no_attempt_may_have_happened(shop: Shop, has_lookup: bool) -> None:
    shop.charge = Stub(NotPerformed(), CustomerLeftError())
    lookup = Stub("declined charge")

    settled = shop.be_refused(lookup if has_lookup else None)

    assert (settled.failed_permanently, lookup.count, shop.doubts) == (1, 0, [])


def test_refusal_is_final_at_once_if_the_lookup_has_disproved_the_earlier_attempt(shop: Shop) -> None:
    shop.options["idempotent"] = False
    lookup = Stub(NotPerformed())

    settled = shop.be_refused(lookup)

    assert (settled.failed_permanently, lookup.count, shop.doubts) == (1, 1, [])


def test_refusal_after_an_interrupted_attempt_is_looked_up(shop: Shop) -> None:
    shop.charge = Stub(KeyboardInterrupt(), CustomerLeftError())
    shop.options["reconcile"] = Stub("ch_1")
    with pytest.raises(KeyboardInterrupt):
        shop.recover()

    assert [reason_of(shop.recover()) for _ in range(2)] == ["refusal-unconfirmed", "uncertain"]


def rejection() -> CustomerLeftError:
    """Return an error that may come from a gateway, or may reject the duplicate of a request that has succeeded."""
    return add_mark(CustomerLeftError("400"), INCONCLUSIVE)  # `http.Rejected` does this, but needs an extra.


@pytest.mark.parametrize("option", ["permanent", "not_performed", None])
def test_rejection_after_a_timeout_asks_the_lookup_within_the_idempotency_period(
    shop: Shop, option: str | None
) -> None:
    shop.options = {"idempotent": "forever"} | ({option: CustomerLeftError} if option else {})
    shop.charge = Stub(TimeoutError(), rejection())

    assert reason_of(shop.be_refused(Stub("ch_1"))) == "failed"

    assert (shop.recover(), shop.record.proof, shop.charge.count, shop.ship.count) == (shop.position, "ch_1", 2, 1)


def test_rejection_after_a_timeout_is_permanent_once_the_lookup_has_denied_the_timeout(shop: Shop) -> None:
    shop.charge = Stub(TimeoutError(), rejection())
    shop.be_refused(Stub(NotPerformed()))

    assert (reason_of(shop.recover()), shop.charge.count) == ("too-early", 2)

    assert (shop.recover(after=GRACE).failed_permanently, shop.ship.count, shop.doubts) == (1, 0, [])


@pytest.mark.parametrize("answer", [None, ConnectionError()])
def test_rejection_that_the_lookup_cannot_explain_is_repeated(shop: Shop, answer: object) -> None:
    shop.charge = Stub(TimeoutError(), rejection(), "ch_1")
    shop.be_refused(Stub(answer))

    assert (shop.recover(), shop.record.proof) == (shop.position, "ch_1")


def test_effect_is_not_repeated_if_it_becomes_unwanted_during_that_lookup(shop: Shop) -> None:
    lookup = Stub(None)
    shop.charge = Stub(TimeoutError(), rejection())
    shop.options["give_up_if"] = lambda: lookup.count > 0
    shop.be_refused(lookup)

    assert (reason_of(shop.recover(after=GRACE)), shop.charge.count) == ("uncertain", 2)


def test_call_sleeps_until_the_refusal_is_final_if_max_sleep_allows_it(shop: Shop) -> None:
    def answer_after_the_period() -> None:
        shop.clock.advance(1)
        raise NotPerformed

    shop.options |= {"grace": 0.01, "reconcile": answer_after_the_period}
    shop.recover()

    settled = shop.recover(max_sleep=10)

    assert (settled, settled.failed_permanently, shop.charge.count) == (shop.position, 1, 2)


def test_call_stops_at_the_refusal_if_max_sleep_is_shorter_than_the_grace_period(shop: Shop) -> None:
    shop.options["reconcile"] = Stub(NotPerformed())
    shop.recover()

    assert reason_of(shop.recover(max_sleep=GRACE - 1)) == "refusal-unconfirmed"


@pytest.mark.parametrize("first_response", [TimeoutError(), CustomerLeftError()], ids=["timeout", "decline"])
def test_declined_charge_is_not_accepted_for_a_retry_that_an_operator_allowed(
    shop: Shop, first_response: Exception
) -> None:
    shop.charge = Stub(first_response, CustomerLeftError())
    shop.be_refused(Stub("declined charge"))
    shop.recover(after=WINDOW)
    shop.j.admin.resolve(
        "charge", NotPerformed("declined"), expected_position=shop.record.position, actor="ann", reason="try again"
    )
    shop.charge = Stub(TimeoutError())

    for after in (0, WINDOW):
        shop.j.recover(0, intents=shop.intents)
        shop.clock.advance(after)
    shop.j.recover(0, intents=shop.intents)

    assert (shop.record.phase, shop.record.reason, shop.ship.count) == ("uncertain", "refused", 0)


def test_refusal_that_another_outcome_has_overtaken_is_logged(shop: Shop) -> None:
    shop.options["reconcile"] = Stub(None)
    shop.recover()
    shop.charge = retry = BlockingStub(CustomerLeftError())
    recovery = BackgroundCall(shop.recover)
    retry.wait_until_entered()

    shop.j.admin.resolve(
        "charge", Accepted("ch_1"), expected_position=shop.record.position, actor="ann", reason="found"
    )
    retry.open()
    recovery.result()

    assert [line.values["outcome"] for line in shop.log.named("effect_overtaken")] == ["failed"]
