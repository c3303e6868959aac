"""Run the code of the guide to results through the cases that the guide describes."""

import importlib
import sys
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

import journal
from journal.testing import ManualClock
from tests.integration.docs.pages import ROOT, edit, write_files

PUBLISHED_AND_DESTROYED = "publishing 192.0.2.1\ndestroying vm-7\n"


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def j(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clock: ManualClock) -> Iterator[journal.Journal]:
    """Write the guide's files, and open a journal with one order. The provider fails while a file `down` exists."""
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/guides/sagas.md")
    edit("cloud.py", "import msgspec", "import msgspec, os")
    edit("cloud.py", "    return ", "    if os.path.exists('down'): raise OSError\n    return ")
    monkeypatch.syspath_prepend(tmp_path)
    with journal.open("machines.journal", clock=clock) as opened:
        opened.append("7", "ordered", op_id="order")
        yield opened
    for module in tmp_path.glob("*.py"):
        sys.modules.pop(module.stem, None)


def recover(j: journal.Journal) -> journal.Settled:
    return j.recover("machines", intents=partial(importlib.import_module("machines").machines, j))


def test_machine_is_destroyed_after_its_order_was_forgotten(
    j: journal.Journal, clock: ManualClock, capfd: pytest.CaptureFixture[str]
) -> None:
    recover(j)
    for _ in range(2):  # The stream goes one period after its event.
        clock.advance(timedelta(days=91))
        j.store.forget_events("", older_than=timedelta(days=90), with_streams=True)
    assert j.streams() == []
    j.append("7", "cancelled", op_id="cancellation")

    assert recover(j).stopped is None
    assert capfd.readouterr().out == PUBLISHED_AND_DESTROYED


@pytest.mark.parametrize("is_dismissed", [False, True])
def test_cancellation_of_a_refused_order_does_nothing(j: journal.Journal, is_dismissed: bool) -> None:
    edit("orders.py", "create, returns=", "create, permanent=OSError, returns=")
    Path("down").touch()
    assert recover(j).failed_permanently == 1
    if is_dismissed:
        j.admin.dismiss_event("machines", 1, actor="ann", reason="no capacity")
    j.append("7", "cancelled", op_id="cancellation")

    settled = recover(j)

    assert (settled.ran, settled.stopped) == (0, None)


def test_cancellation_waits_if_the_refusal_has_followed_a_timeout(j: journal.Journal) -> None:
    edit("orders.py", "create, returns=", "create, permanent=FileExistsError, returns=")
    edit("cloud.py", "raise OSError", "raise next(ERRORS)")
    edit(
        "cloud.py",
        "class Machine",
        "ERRORS = iter([TimeoutError(), FileExistsError('the name is taken')])\nclass Machine",
    )
    Path("down").touch()
    recover(j)
    assert recover(j).failed_permanently == 1
    j.append("7", "cancelled", op_id="cancellation")

    with pytest.raises(journal.EffectUnresolvedError, match="may have succeeded"):
        recover(j)


def test_cancellation_waits_for_a_parked_order(j: journal.Journal, capfd: pytest.CaptureFixture[str]) -> None:
    Path("down").touch()
    j.append("7", "cancelled", op_id="cancellation")
    recover(j)
    j.admin.park_event("machines", 1, force=True, actor="ann", reason="down")
    with pytest.raises(journal.EffectUnresolvedError, match="no result"):
        recover(j)

    Path("down").unlink()
    j.admin.retry_consumer("machines", position=1, actor="ann", reason="up")

    assert recover(j).stopped is None
    assert capfd.readouterr().out == PUBLISHED_AND_DESTROYED


def test_uncertain_machine_is_not_published(j: journal.Journal) -> None:
    edit("orders.py", 'idempotent="forever"', 'idempotent=False, on_uncertain="continue", grace=0')
    Path("down").touch()
    recover(j)

    with pytest.raises(journal.EffectUnresolvedError, match="no result"):
        recover(j)


def test_second_try_pays_for_cancelled_bookings_if_they_have_business_keys(
    j: journal.Journal, capfd: pytest.CaptureFixture[str]
) -> None:
    edit("trips.py", 'event.effect_key("book", item)', "(item, event.stream)")
    j.append("trip-7", {"kind": "ordered", "card": "empty"}, op_id="order-1")
    j.append("trip-7", {"kind": "ordered", "card": "good"}, op_id="order-2")

    j.recover(0, stream="trip-7", intents=importlib.import_module("trips").trip)

    assert capfd.readouterr().out.endswith("cancelling flight\ncharging good card\nsending tickets\n")


def test_ten_declined_trips_raise_the_alarm(j: journal.Journal) -> None:
    for number in range(10):
        j.append(f"trip-{number}", {"kind": "ordered", "card": "empty"}, op_id="order-1")

    j.recover(1, intents=importlib.import_module("trips").trip)

    assert j.admin.status().failed_in_a_row == ["charge"]


def test_cancelled_stay_is_undone_without_an_apology(j: journal.Journal, capfd: pytest.CaptureFixture[str]) -> None:
    stays = importlib.import_module("stays")
    ordered = j.append("trip-9", "ordered", op_id="order-1")
    j.append("trip-9", "cancelled", op_id="cancellation")

    assert j.recover(0, stream="trip-9", intents=partial(stays.stay, j)).stopped is None

    assert capfd.readouterr().out == "booking flight\ncancelling flight\n"
    assert stays.hotel.deliveries() == {}
    with pytest.raises(journal.EffectFailedError):
        j.result(ordered.effect_key("book", "hotel"))


def test_refused_confirmation_blocks_until_its_handler_is_deployed(
    j: journal.Journal, capfd: pytest.CaptureFixture[str]
) -> None:
    checkout = importlib.import_module("checkout")

    def without_handler(event: journal.Committed) -> Iterator[journal.Intent | journal.Execute]:
        for item in checkout.checkout(event):
            is_command = isinstance(item, journal.Execute)
            yield journal.Execute(checkout.confirm, event.stream, name="confirm") if is_command else item

    with journal.open(":memory:", state=checkout.state) as shop:
        shop.append("order-1", "placed", op_id="request-1")
        shop.append("order-1", "cancelled", op_id="request-2")

        assert shop.recover("checkout", intents=without_handler).stopped
        assert not shop.recover("checkout", intents=checkout.checkout).stopped

    assert capfd.readouterr().out == "charge order-1\nrefund order-1\n"


def test_replay_does_not_ship_a_refunded_order(j: journal.Journal, capfd: pytest.CaptureFixture[str]) -> None:
    edit("checkout.py", '("new", "placed")', '("new", "placed") | ("cancelled", "reopened") | ("reopened", _)')
    checkout = importlib.import_module("checkout")

    with journal.open(":memory:", state=checkout.state) as shop:
        shop.append("order-1", "placed", op_id="request-1")
        shop.append("order-1", "cancelled", op_id="request-2")
        shop.recover(0, intents=checkout.checkout)
        shop.append("order-1", "reopened", op_id="request-3")
        shop.recover(0, intents=checkout.checkout)

    assert capfd.readouterr().out == "charge order-1\nrefund order-1\n"
