"""The `on_error` option hears of each failure of a consumer, a projection or a timer."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from journal import Committed, EffectUnresolvedError, Intent, Journal, JournalError, NotPerformed, Refused, Retry
from journal._base.format.tables import TIMER_HOOKS, TIMER_LISTS
from journal._base.storage import Write
from journal.errors import CorruptRecordError, JournalBusyError
from tests.support.stubs import Boom, RecordingLogger, Stub, raising
from tests.support.threads import wait_until

FAST = Retry(initial=0.001, maximum=0.01)

any_concurrency = pytest.mark.parametrize("concurrency", [1, 4])


@pytest.fixture
def errors() -> list[BaseException]:
    return []


@pytest.fixture
def j(open_journal: Callable[..., Journal], errors: list[BaseException]) -> Journal:
    return open_journal(on_error=errors.append)


def consume_order(j: Journal, intents: Callable[[Committed], Any], op_id: str = "order-1", **options: Any) -> None:
    event = j.append("orders", "placed", op_id=op_id)
    with j.consumer("mail", intents=intents, start="beginning", retry=FAST, **options):
        j.wait_for_cursor("mail", event.position)


def origin(error: BaseException) -> BaseException:
    return error.__cause__ or error


@any_concurrency
def test_each_failure_is_reported_from_the_first(j: Journal, errors: list[BaseException], concurrency: int) -> None:
    bug, first, second = KeyError("address"), Boom("first"), Boom("second")
    mail = Intent("mail", Stub(first, second, "sent"), idempotent="forever")

    consume_order(j, Stub(bug, [mail]), concurrency=concurrency)

    assert [origin(error) for error in errors] == [bug, first, second]


@any_concurrency
def test_permanent_failure_is_reported_once(j: Journal, errors: list[BaseException], concurrency: int) -> None:
    bounce = PermissionError("550 no such mailbox")
    mail = Intent("mail", raising(bounce), idempotent=False, permanent=PermissionError)

    consume_order(j, lambda _: [mail], "fails", concurrency=concurrency)
    consume_order(j, lambda _: [mail], "replays the failure", concurrency=concurrency)

    assert errors == [bounce]


@any_concurrency
def test_blocked_event_is_reported_although_nothing_raised(
    j: Journal, errors: list[BaseException], concurrency: int
) -> None:
    mail = Intent("mail", raising(Boom()), reconcile=lambda: None)
    j.append("orders", "placed", op_id="order-1")
    j.recover(0, intents=lambda _: [mail])
    assert errors == []  # `recover` returns its failure.

    with j.consumer("mail", intents=lambda _: [mail], start="beginning", concurrency=concurrency):
        wait_until(lambda: errors)

    assert isinstance(errors[0], JournalError)
    assert str(errors[0]) == "consumer 'mail' stopped at event 'order-1' in stream 'orders' (uncertain): effect 'mail'"


@any_concurrency
def test_wait_for_grace_period_is_not_reported(j: Journal, errors: list[BaseException], concurrency: int) -> None:
    timeout = TimeoutError()
    lookup = Stub(NotPerformed(), NotPerformed(), "found")
    mail = Intent("mail", raising(timeout), reconcile=lookup, grace=60)

    consume_order(j, lambda _: [mail], concurrency=concurrency)

    assert [(type(error), error.__cause__) for error in errors] == [(EffectUnresolvedError, timeout)]


@any_concurrency
def test_outage_of_the_journal_is_reported(j: Journal, errors: list[BaseException], concurrency: int) -> None:
    outage = JournalBusyError(j.path, pid=None)
    j.append("orders", "placed", op_id="order-1")

    with j.consumer("mail", intents=Stub(outage, []), start="beginning", concurrency=concurrency):
        wait_until(lambda: errors)

    assert errors == [outage]


def test_failed_resend_is_reported_once(j: Journal, errors: list[BaseException]) -> None:
    bug = Boom()
    event = j.append("orders", "placed", op_id="parked")
    mail = Intent("mail", raising(NotPerformed()), idempotent=False)
    j.recover("mail", intents=lambda _: [mail], start="beginning")
    admin = j.admin
    admin.park_event("mail", event.position, actor="ann", reason="no address")
    admin.retry_consumer("mail", position=event.position, actor="ann", reason="found the address")

    consume_order(j, Stub(bug, []))

    assert errors == [bug]


def test_exception_that_ends_a_consumer_is_reported(j: Journal, errors: list[BaseException]) -> None:
    class Fatal(BaseException):
        pass

    j.append("orders", "placed", op_id="order-1")

    with pytest.raises(Fatal) as raised, j.consumer("mail", intents=raising(Fatal()), start="beginning"):
        wait_until(lambda: errors)

    assert errors == [raised.value]


def test_each_failure_of_a_projection_is_reported_once(j: Journal, errors: list[BaseException]) -> None:
    bug = Boom()
    j.append("orders", "placed", op_id="order-1")
    projection = j.projection("totals", apply=Stub(bug, None), checkpoint=lambda: 0, retry=FAST)

    with pytest.raises(ValueError, match="checkpoint") as raised, projection as running:
        wait_until(running.done)

    assert errors == [bug, raised.value]


@pytest.mark.parametrize("error_type", [Boom, Refused])
def test_each_failure_of_a_timer_is_reported(
    open_journal: Callable[..., Journal], errors: list[BaseException], error_type: type[Exception]
) -> None:
    rejected = {"expired"}

    def validate(event: str, _: object) -> None:
        if event in rejected:
            raise error_type("not in this release")

    j = open_journal(validate=validate, on_error=errors.append)
    j.schedule("ann", "expired", op_id="1", after=timedelta(0))
    j.schedule("bob", "reminded", op_id="1", after=timedelta(0))

    assert (j.admin.fire_timers(), len(errors)) == (1, 1)
    assert (j.admin.fire_timers(), len(errors)) == (0, 2)
    rejected.clear()
    assert (j.admin.fire_timers(), len(errors)) == (1, 2)
    assert all(isinstance(origin(error), error_type) for error in errors)


def test_refused_timer_is_no_longer_reported_once_its_stream_has_changed(
    open_journal: Callable[..., Journal], errors: list[BaseException]
) -> None:
    j = open_journal(validate=Stub(Refused("already paid"), None), on_error=errors.append)
    j.schedule("ann", "expired", op_id="1", after=timedelta(0))
    j.admin.fire_timers()

    j.append("ann", "shipped", op_id="2")

    assert (j.admin.fire_timers(), len(errors)) == (0, 1)


@pytest.mark.parametrize("key", [TIMER_LISTS + b"ann", TIMER_HOOKS], ids=["one stream", "all streams"])
def test_corrupt_row_that_stops_timers_is_reported(j: Journal, errors: list[BaseException], key: bytes) -> None:
    j.schedule("ann", "expired", op_id="1", after=timedelta(0))
    j._handle.group.commit_one(Write(rows=[(key, b"nonsense")]))

    with j.consumer("mail", intents=lambda _: []):
        wait_until(lambda: errors)

    assert [type(error) for error in errors] == [CorruptRecordError]


async def report_later(error: BaseException) -> None:
    pass


@pytest.mark.parametrize(
    "on_error, logged",
    [(raising(OSError("bad token hunter2")), "OSError: bad token ***"), (Stub(report_later), "a coroutine")],
    ids=["raises", "returns a coroutine"],
)
def test_failure_of_on_error_is_only_logged(
    open_journal: Callable[..., Journal], on_error: Callable[..., object], logged: str
) -> None:
    logger = RecordingLogger()
    j = open_journal(on_error=on_error, logger=logger, redact=lambda text: text.replace("hunter2", "***"))
    send = Stub(Boom(), "sent")

    consume_order(j, lambda _: [Intent("mail", send, idempotent="forever")])

    assert send.count == 2
    assert logged in logger.only("error_hook_failed").values["error"]
    assert "Boom" in logger.only("consumer_failed").values["error"]


@pytest.mark.invalid_input
def test_coroutine_function_is_rejected(open_journal: Callable[..., Journal]) -> None:
    with pytest.raises(TypeError, match="on_error is a coroutine function"):
        open_journal(on_error=report_later)
