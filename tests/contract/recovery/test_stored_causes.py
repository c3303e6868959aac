"""What a stop and a failed retry say about their cause."""

import enum
from collections.abc import Callable

import pytest

from journal import Intent, Journal, NotPerformed, RetryAfter
from tests.contract.recovery.shop import BY
from tests.support.stubs import raising


class Provider(enum.StrEnum):
    PAYMENTS = "payments"


@pytest.mark.parametrize("error", [NotPerformed("503"), RetryAfter(3600), TimeoutError()])
def test_stop_names_the_provider_of_its_effect_in_each_call(j: Journal, error: Exception) -> None:
    intents = [
        Intent("mail", lambda: None, provider="mail"),
        Intent("charge", raising(error), provider=Provider.PAYMENTS),
    ]
    j.append("ann", "placed", op_id="1")

    stops = [j.recover("orders", intents=lambda _: intents, start="beginning").stopped for _ in range(2)]

    assert [stop.provider for stop in stops] == ["payments", "payments"]


def fail_retry(j: Journal, error: Exception) -> None:
    j.recover("orders", intents=lambda _: [])
    position = j.append("ann", "placed", op_id="1").position
    j.admin.park_event("orders", position, force=True, **BY)
    j.admin.retry_consumer("orders", position=position, **BY)
    assert j.recover("orders", intents=raising(error)).stopped is None


def errors_of(j: Journal) -> list[str]:
    return [action.error for action in j.admin.consumers()[0].actions if action.error]


def test_failed_retry_stores_its_error_without_secrets(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(redact=lambda text: text.replace("Ann", "NAME"))
    fail_retry(j, ValueError("Ann, ann.lee@example.com, password=hunter22"))

    (parked,) = j.admin.consumers()[0].parked
    assert parked.error.startswith("ValueError: NAME, ")
    assert "ann.lee" not in parked.error
    assert "hunter22" not in parked.error


@pytest.mark.parametrize("erased", ["its stream", "another stream", "an effect"])
def test_any_erasure_removes_the_error_of_a_failed_retry(j: Journal, erased: str) -> None:
    j.run_effect("mail", lambda: "sent")
    fail_retry(j, KeyError("Bob"))
    j.append("bob", "joined", op_id="1")
    j.recover("orders", intents=lambda _: [])
    assert errors_of(j) == ["KeyError: 'Bob'"]

    if erased == "an effect":
        j.admin.erase_effect("mail", **BY)
    else:
        j.admin.erase_stream("ann" if erased == "its stream" else "bob", **BY)

    assert errors_of(j) == ["The text of the error was erased."]
