"""The options of an `Intent`."""

from collections.abc import Callable, Iterable
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

from journal import Committed, Intent, Journal, NotPerformed, errors
from tests.support.consumers import run_consumer
from tests.support.stubs import Boom, RecordingLogger, Stub, raising
from tests.support.threads import BackgroundCall

Open = Callable[..., Journal]
Intents = Callable[[Committed], Iterable[Intent]]


class DeclinedError(Exception):
    pass


class Shop:
    """Charges and ships each order. The card of the order "bad" is declined."""

    def __init__(self, **options: Any) -> None:
        self.options: dict[str, Any] = {"idempotent": False, "permanent": DeclinedError, **options}
        self.attempts: list[str] = []
        self.shipped: list[str] = []

    def charge(self, order: str) -> None:
        self.attempts.append(order)
        if order == "bad":
            raise DeclinedError

    def intents(self, event: Committed) -> list[Intent]:
        return [
            Intent(event.effect_key("charge"), lambda: self.charge(event.op_id), **self.options),
            Intent(event.effect_key("ship"), lambda: self.shipped.append(event.op_id), idempotent=False),
        ]


def order(j: Journal, op_id: str) -> int:
    return j.append("orders", 1, op_id=op_id).position


def mail(run: Callable[[], object] = str, **options: Any) -> Intents:
    return lambda event: [Intent(event.effect_key("mail"), run, **options)]


def lazily(intents: Intents) -> Intents:
    return lambda event: iter(intents(event))


def consume(j: Journal, name: str, intents: Intents, through: int) -> None:
    BackgroundCall(lambda: run_consumer(j, name, intents=intents, start="beginning"))
    j.wait_for_cursor(name, through)


def test_declined_order_does_not_ship_or_block_its_consumer(open_journal: Open) -> None:
    j = open_journal(logger=(log := RecordingLogger()))
    shop = Shop()
    order(j, "bad")

    consume(j, "shop", shop.intents, order(j, "good"))

    assert (shop.attempts, shop.shipped) == (["bad", "good"], ["good"])
    assert not log.named("consumer_failed")


@pytest.mark.parametrize("is_lazy", [False, True])
@pytest.mark.parametrize("concurrency,idempotent", [(1, False), (1, "forever"), (4, False)])
def test_permanent_failure_is_passed_again_after_pruning_and_a_deployment(
    open_journal: Open, is_lazy: bool, concurrency: int, idempotent: Any
) -> None:
    shop = Shop(idempotent=idempotent)
    intents = lazily(shop.intents) if is_lazy else shop.intents
    with open_journal() as j:
        order(j, "bad")
        last = order(j, "good")
        first = j.recover(0, intents=intents, concurrency=concurrency)
        assert j.store.prune_effects(older_than=timedelta(0)) == 2

    shop.options = {"idempotent": False if idempotent else "forever"}
    second = open_journal().recover(0, intents=intents, concurrency=concurrency)

    assert (first, first.ran, first.failed_permanently) == (last, 2, 1)
    assert (second, second.reused, second.failed_permanently) == (last, 2, 1)
    assert (sorted(shop.attempts), shop.shipped) == (["bad", "good"], ["good"])


def test_permanent_failure_allows_compaction(j: Journal) -> None:
    position = order(j, "bad")
    j.recover(0, intents=Shop().intents)

    assert j.store.compact("orders", position) == position


def test_decline_that_was_not_recorded_does_not_ship(j: Journal) -> None:
    shop = Shop(permanent=(), reconcile=raising(NotPerformed("declined")))
    position = order(j, "bad")
    assert j.recover(0, intents=shop.intents).stopped

    shop.options["permanent"] = DeclinedError

    assert j.recover(0, intents=shop.intents) == position
    assert (shop.attempts, shop.shipped) == (["bad", "bad"], [])


@pytest.mark.parametrize("kind", [errors.RetryAfter, NotPerformed, errors.JournalError])
def test_error_of_the_library_is_never_permanent(j: Journal, kind: type[Exception]) -> None:
    order(j, "1")

    assert j.recover(0, intents=mail(raising(kind("1")), idempotent="forever", permanent=Exception)).stopped
    assert j.recover(0, intents=mail(idempotent="forever")).ran == 1


def test_failure_of_a_nested_effect_is_not_permanent(j: Journal) -> None:
    order(j, "1")
    intents = mail(lambda: j.run_effect("inner", raising(DeclinedError())), idempotent=False, permanent=DeclinedError)

    assert j.recover(0, intents=intents).stopped


@pytest.mark.parametrize("idempotent", [False, "forever"])
@pytest.mark.parametrize("reconcile", [None, lambda: None])
def test_idempotent_decides_whether_an_attempt_is_repeated(j: Journal, idempotent: Any, reconcile: object) -> None:
    order(j, "1")
    j.recover(0, intents=mail(raising(Boom()), idempotent=idempotent, reconcile=reconcile))

    settled = j.recover(0, intents=mail(idempotent=idempotent, reconcile=reconcile))

    assert (settled.ran, settled.uncertain) == ((1, 0) if idempotent else (0, 1))


def test_new_guarantee_reuses_an_accepted_effect_and_conflicts_with_an_unfinished_one(j: Journal) -> None:
    order(j, "1")
    j.recover(0, intents=mail(idempotent=False))
    order(j, "2")
    j.recover(0, intents=mail(raising(Boom()), idempotent=False))

    settled = j.recover(0, intents=mail(idempotent="forever"))

    assert settled.stopped
    assert (settled.reused, settled.ran, settled.stopped.reason) == (1, 0, "conflict")


@pytest.mark.parametrize("on_uncertain", [None, "stop"])
def test_uncertain_charge_stops_the_order_although_its_mail_may_continue(j: Journal, on_uncertain: Any) -> None:
    shipped: list[str] = []
    mail = Stub(TimeoutError())
    charge = Stub("paid", TimeoutError())

    def intents(event: Committed) -> list[Intent]:
        return [
            Intent(event.effect_key("mail"), mail, idempotent=False, on_uncertain="continue"),
            Intent(event.effect_key("charge"), charge, idempotent=False, on_uncertain=on_uncertain),
            Intent(event.effect_key("ship"), partial(shipped.append, event.op_id), idempotent=False),
        ]

    order(j, "ann")
    order(j, "bob")
    for _ in range(3):  # A call ends at each of the three timeouts.
        j.recover("orders", intents=intents)
    stop = j.recover("orders", intents=intents).stopped

    assert stop is not None
    assert (stop.key, stop.reason) == (("orders", 1, "bob", "charge"), "uncertain")
    assert (mail.count, charge.count, shipped) == (2, 2, ["ann"])


@pytest.mark.parametrize(
    "declaration, sent",
    [({}, 1), ({"idempotent": False}, 1), ({"reconcile": lambda: None}, 1), ({"idempotent": timedelta(hours=23)}, 2)],
)
def test_intent_with_on_uncertain_is_repeated_only_if_it_is_idempotent(
    j: Journal, declaration: dict[str, Any], sent: int
) -> None:
    send = Stub(TimeoutError())
    order(j, "ann")

    for _ in range(2):
        j.recover(0, intents=mail(send, on_uncertain="stop", **declaration))

    assert send.count == sent


@pytest.mark.invalid_input
@pytest.mark.parametrize("method", ["recover", "consumer"])
def test_on_uncertain_for_a_whole_consumer_is_rejected_before_anything_runs(j: Journal, method: str) -> None:
    shop = Shop()
    order(j, "ann")

    with pytest.raises(TypeError, match="on_uncertain"):
        getattr(j, method)("orders", intents=shop.intents, start="beginning", on_uncertain="continue")

    assert (shop.attempts, j.admin.consumers()) == ([], [])
