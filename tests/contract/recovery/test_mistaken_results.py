"""`on_uncertain="continue"` doesn't pass an effect whose `run` has returned a known mistake."""

from datetime import timedelta

import pytest

from journal import Intent, NotPerformed, Uncertain
from tests.contract.recovery.payouts import BY
from tests.support.async_adapter import blocking
from tests.support.stubs import Boom, Stub

DAY = 86_400 * 10**9
sync_only = pytest.mark.parametrize("facade_name", ["sync"])  # The async API awaits these results.


async def send():
    return "sent"


def send_lazily():
    yield "sent"


class Query:
    def __await__(self):
        return send().__await__()


class Response:
    status_code = 503


def recover(j, clock, run, **options):
    """Give two events' mails enough turns to be passed, and return the last stop."""

    def intents(event):
        return [Intent(event.op_id, run, on_uncertain="continue", **options)]

    j.append_all("customers", [("first", 1), ("second", 2)])
    for _ in range(4):
        stop = j.recover("mails", intents=intents, start="beginning").stopped
        clock.advance(DAY)
    return stop


def assert_first_blocks(j, stop):
    assert (stop.key, stop.reason, j.get_effect("second")) == ("first", "uncertain", None)
    assert blocking(j).admin.status().needs_operator


@sync_only
@pytest.mark.parametrize("mistake", [send, Query])
def test_result_that_was_never_awaited_blocks_despite_continue(j, clock, mistake):
    stop = recover(j, clock, Stub(mistake))

    assert_first_blocks(j, stop)
    assert "never awaited" in j.get_effect("first").error


@pytest.mark.parametrize("mistake", [send_lazily, NotPerformed, Response])
def test_other_mistake_blocks_despite_continue(j, clock, mistake):
    assert_first_blocks(j, recover(j, clock, Stub(mistake)))


@pytest.mark.parametrize(
    "options",
    [
        {"reconcile": lambda: None},
        {"idempotent": timedelta(hours=36)},
        {"idempotent": "forever", "give_up_after": timedelta(hours=1)},
        {"idempotent": "forever", "give_up_after": timedelta(hours=1), "on_permanent_failure": lambda _: []},
    ],
    ids=["lookup", "expired key", "giving up", "handler"],
)
def test_mistake_blocks_however_the_attempts_end(j, clock, options):
    assert_first_blocks(j, recover(j, clock, Stub(send_lazily), **options))


def test_mistake_does_not_give_up_while_its_lookup_fails(j, clock):
    run = Stub(send_lazily)

    stop = recover(j, clock, run, reconcile=Stub(Boom()), give_up_if=lambda: run.count > 0)

    assert (stop.key, stop.error.reason) == ("first", "reconcile-failed")


@pytest.mark.parametrize("outcome, requests", [(NotPerformed(), 2), (Uncertain(), 1)])
def test_operator_can_resolve_the_effect_after_a_fix(j, clock, outcome, requests):
    recover(j, clock, Stub(send_lazily))
    j.admin.resolve("first", outcome, **BY)
    fixed = Stub("sent")

    assert (recover(j, clock, fixed), fixed.count) == (None, requests)


def test_timeout_after_a_fix_is_passed(j, clock):
    run = Stub(send_lazily, TimeoutError(), "sent")

    assert recover(j, clock, run, idempotent=timedelta(hours=36)) is None

    assert j.get_effect("first").reason == "continued"
