"""Restores during which a `permanent` exception follows an attempt that may have happened."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, Intent, NotPerformed, Settled, Uncertain
from journal._ops.reports.missing_effects import describe, read_missing
from tests.support.restores import Placed, Shop
from tests.support.stubs import Stub

GRACE = 10
WINDOW = 3600


class CustomerLeftError(Exception):
    pass


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    targets = [tmp_path / "restored", tmp_path / "restored again"]
    if request.param == "postgres":
        targets = [request.getfixturevalue("new_postgres_url")() for _ in targets]
    with contextlib.ExitStack() as stack:
        shop = Shop(tmp_path, stack, targets)
        shop.j.append("orders", Placed(), op_id="7")
        yield shop


def charge(shop: Shop, response: object, answer: object = None) -> Settled:
    """Recover a charge whose function gives `response`, and whose lookup gives `answer`."""

    def run() -> object:
        shop.send("charge")
        return Stub(response)()

    intent = Intent("k", run, reconcile=Stub(answer), idempotent=WINDOW, permanent=CustomerLeftError, grace=GRACE)
    return shop.j.recover(0, intents=lambda _: [intent])


def time_out(shop: Shop) -> None:
    charge(shop, TimeoutError())


def be_refused(shop: Shop) -> None:
    charge(shop, CustomerLeftError("the customer has left"))


def restore(shop: Shop, **options: Any) -> None:
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, **options, actor="ann", reason="restored")
    shop.clock.advance(GRACE)


def outcome(shop: Shop) -> tuple[str, str | None, Any]:
    record = shop.j.get_effect("k")
    assert record is not None
    return record.phase, record.reason, record.proof


FAILED = ("failed", "permanent", None)
REFUSED = ("uncertain", "refused", None)
FOUND = ("uncertain", "refused", "ch_1")


@pytest.mark.parametrize(
    "has_logged_success, answer, expected",
    [
        (False, None, REFUSED),
        (False, NotPerformed(), FAILED),
        (False, "ch_1", FOUND),
        (True, None, REFUSED),
        (True, NotPerformed(), ("uncertain", "success-denied", None)),
        (True, "ch_1", FOUND),
    ],
)
def test_refusal_in_the_backup_is_looked_up(shop: Shop, has_logged_success: bool, answer: Any, expected: Any) -> None:
    time_out(shop)
    be_refused(shop)
    shop.back_up()
    if has_logged_success:
        shop.j.admin.resolve("k", Accepted("ch_1"), expected_position=shop.j.head(), actor="ann", reason="it was paid")
    restore(shop)

    charge(shop, "charged again", answer)

    assert (outcome(shop), len(shop.sent)) == (expected, 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "answer, expected",
    [(NotPerformed(), FAILED), (None, REFUSED), ("ch_1", FOUND)],
    ids=["denial", "unknown", "found"],
)
@pytest.mark.parametrize(
    "history", ["lost", "timeout in the backup", "early lookup", "found", "acknowledged", "window closed"]
)
def test_refusal_in_the_old_logs_is_neither_sent_again_nor_accepted(
    shop: Shop, history: str, answer: Any, expected: Any
) -> None:
    shop.back_up()
    time_out(shop)
    if history == "timeout in the backup":
        shop.back_up()
    be_refused(shop)
    if history == "early lookup":
        charge(shop, "charged again", NotPerformed())
        assert "too-early" in shop.logs[0].read_text()
    if history == "found":
        charge(shop, "charged again", "ch_1")
    if history == "acknowledged":
        shop.j.admin.resolve(
            "k", Uncertain(), expected_position=shop.j.head(), actor="ann", reason="the bank cannot tell"
        )
    restore(shop)
    if history == "window closed":
        shop.clock.advance(WINDOW)

    charge(shop, "charged again", answer)
    shop.clock.advance(GRACE)
    charge(shop, "charged again", answer)

    assert (outcome(shop), len(shop.sent)) == (expected, 2)
    assert "effect_failed_in_doubt" not in shop.logs[0].read_text()


@pytest.mark.parametrize("answer, stop_reason, refunds", [("ch_1", "uncertain", 0), (NotPerformed(), None, 1)])
def test_saga_continues_a_refusal_that_only_the_old_logs_show(
    shop: Shop, answer: object, stop_reason: str | None, refunds: int
) -> None:
    pay = Stub(TimeoutError(), CustomerLeftError("the customer has left"))
    refund = Stub("refunded")
    intent = Intent(
        "k",
        run=pay,
        reconcile=Stub(answer),
        idempotent=WINDOW,
        permanent=CustomerLeftError,
        grace=GRACE,
        on_permanent_failure=lambda _: [Intent("refund", run=refund, idempotent=False)],
    )

    def recover() -> Settled:
        return shop.j.recover(0, intents=lambda _: [intent])

    shop.back_up()
    recover()
    recover()
    restore(shop)

    recover()
    shop.clock.advance(GRACE)
    stop = recover().stopped

    assert (stop and stop.reason, pay.count, refund.count) == (stop_reason, 2, refunds)


@pytest.mark.parametrize("restores", [1, 2])
def test_declined_charge_in_the_old_logs_is_not_accepted_from_a_trusted_lookup(shop: Shop, restores: int) -> None:
    shop.back_up()
    be_refused(shop)

    for _ in range(restores):
        restore(shop, trust_lookups=True)
        charge(shop, "charged again", "declined charge")

    assert (outcome(shop), len(shop.sent)) == (("uncertain", "found-after-refusal", "declined charge"), 1)
    (effect,) = shop.j.admin.attention()
    assert effect.is_found_after_failure


def test_refusal_in_doubt_is_listed_as_started_until_it_is_redone(shop: Shop) -> None:
    shop.back_up()
    time_out(shop)
    be_refused(shop)
    restore(shop)

    assert [describe(shop.j._store, each)["outcome"] for each in read_missing(shop.j._store)] == ["started"]


def test_refusal_of_a_repeat_does_not_outweigh_a_lost_success(shop: Shop) -> None:
    shop.back_up()
    charge(shop, "ch_1")
    restore(shop)

    be_refused(shop)
    shop.clock.advance(GRACE)
    charge(shop, "ch_1", NotPerformed())

    assert (outcome(shop), len(shop.sent)) == (("accepted", None, "ch_1"), 3)
