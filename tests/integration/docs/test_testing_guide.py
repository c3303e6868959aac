"""The booking in the guide to testing works, and the guide's tests catch mistakes."""

import pathlib
import subprocess
import sys
import types
from collections.abc import Iterator
from datetime import timedelta
from functools import partial

import pytest

import journal
from journal import Key, NotPerformed
from journal.testing import FakeProvider, ManualClock, pass_time
from tests.integration.docs.pages import ROOT, check_output, edit, read_blocks, write_files

GUIDE = ROOT / "docs/guides/testing.md"


@pytest.fixture(autouse=True)
def _files(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(GUIDE)


@pytest.mark.slow
def test_crash_test_fails_if_the_bank_is_wrongly_declared_idempotent() -> None:
    edit("orders.py", "reconcile=lambda: bank.find(key),", 'idempotent="forever",')
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "test_crashes.py"]

    with pytest.raises(subprocess.CalledProcessError) as failure:
        subprocess.check_output(command, text=True, timeout=120)

    assert "duplicate" in failure.value.output


def test_report_of_explore_is_the_one_in_the_guide() -> None:
    edit("booking.py", ' and not has_happened("charge")', "")
    (shown,) = [block for block in read_blocks(GUIDE) if block.language == "text"]
    command = [sys.executable, "-m", "pytest", "-q", "--tb=native", "test_booking.py"]

    with pytest.raises(subprocess.CalledProcessError) as failure:
        subprocess.check_output(command, text=True, timeout=120)

    check_output(shown, f"...{shown.text}...", failure.value.output)


@pytest.fixture
def booking(monkeypatch: pytest.MonkeyPatch) -> types.ModuleType:
    module = types.ModuleType("booking")
    monkeypatch.setitem(sys.modules, "booking", module)
    exec(pathlib.Path("booking.py").read_text(encoding="utf-8"), vars(module))
    return module


@pytest.mark.parametrize(
    "error, is_charged, minutes, steps",
    [
        (NotPerformed, False, 14, ["reserve", "charge"]),
        (NotPerformed, False, 16, ["reserve", "release"]),
        (ConnectionError, False, 16, ["reserve", "release"]),
        (TimeoutError, True, 16, ["reserve", "charge"]),
    ],
)
def test_seat_is_only_released_if_its_charge_has_not_happened_by_the_deadline(
    booking: types.ModuleType, error: type[Exception], is_charged: bool, minutes: int, steps: list[str]
) -> None:
    shop, clock = FakeProvider(proves_absence=True), ManualClock()

    def intents(event: journal.Committed) -> Iterator[journal.Intent]:
        for intent in booking.steps(j, shop, event):
            if intent.key == ("charge", "trip-1") and j.get_effect(intent.key) is None:
                shop.fail_next(error, is_done=is_charged)
            yield intent

    with journal.open(":memory:", clock=clock) as j:
        j.execute(booking.book, "trip-1", key="request-1")
        assert j.recover("trips", intents=intents).stopped
        pass_time(j, clock, timedelta(minutes=minutes))

        assert not j.recover("trips", intents=intents).stopped

    assert shop.deliveries() == {(step, "trip-1"): 1 for step in steps}


@pytest.mark.parametrize("error, is_released", [(NotPerformed, True), (ConnectionRefusedError, False)])
def test_seat_is_only_released_during_an_outage_if_the_request_never_left(
    booking: types.ModuleType, error: type[Exception], is_released: bool
) -> None:
    class ShopWithoutBank(FakeProvider):
        def deliver(self, key: Key) -> str:
            if key == ("charge", "trip-1"):
                raise error("the bank is down")
            return super().deliver(key)

        def find(self, key: Key) -> str | None:
            raise ConnectionRefusedError("the bank is down")

    shop, clock = ShopWithoutBank(), ManualClock()
    with journal.open(":memory:", clock=clock) as j:
        j.execute(booking.book, "trip-1", key="request-1")
        for _ in range(6):
            j.recover("trips", intents=partial(booking.steps, j, shop))
            pass_time(j, clock, timedelta(hours=1))

    assert (("release", "trip-1") in shop.deliveries()) == is_released


@pytest.mark.parametrize(
    "line",
    [
        'tx.schedule(trip, "deadline", after=timedelta(minutes=15))',
        "give_up_if=is_too_late,",
        'tx.append(trip, "booked")',
    ],
)
def test_test_of_the_booking_fails_without_a_line(line: str) -> None:
    edit("booking.py", line, "")

    done = subprocess.run([sys.executable, "-m", "pytest", "test_booking.py"], capture_output=True, check=False)

    assert b"1 failed" in done.stdout
