"""Timers in restores, and in the operations that delete or rebuild data."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, Journal, Refused
from journal.testing import ManualClock
from tests.contract.timers.shop import BY_ANN, DAY, HOUR, ORDERS, START, events, pay, place, set_renewal
from tests.support.async_adapter import blocking
from tests.support.races import Races


class Service:
    """A service that charges for each event, and whose journal can be lost."""

    def __init__(self, new_location: Callable[[], str], backup: Path, clock: ManualClock) -> None:
        self.j = journal.open(new_location(), create=True, state=ORDERS, clock=clock, grace=0)
        self.charges: list[str] = []
        self._new_location = new_location
        self._backup = backup
        self._clock = clock

    def back_up(self) -> None:
        self.j.store.backup(self._backup)

    def restore(self) -> None:
        self.j.close()
        location = self._new_location()
        journal.restore(self._backup, location, clock=self._clock)
        self.j = journal.open(location, state=ORDERS, clock=self._clock, grace=0)

    def recover(self) -> None:
        assert self.j.recover(0, intents=self._intents).stopped is None

    def _intents(self, event: Committed) -> list[Intent]:
        def charge() -> str:
            self.charges.append(event.op_id)
            return "receipt"

        def find() -> str | None:
            return "receipt" if event.op_id in self.charges else None

        return [Intent(event.effect_key("charge"), charge, reconcile=find)]


@pytest.fixture
def service(new_journal_location: Callable[[], str], tmp_path: Path, clock: ManualClock) -> Iterator[Service]:
    service = Service(new_journal_location, tmp_path / "backup", clock)
    yield service
    service.j.close()


@pytest.mark.slow
def test_lost_payment_can_be_repeated_before_the_restore_is_confirmed(service: Service, clock: ManualClock) -> None:
    service.j.execute(place, "order-1", key="1")
    service.j.execute(place, "order-2", key="2")
    service.back_up()
    clock.advance(HOUR)
    service.restore()

    assert service.j.admin.fire_timers() == 0
    service.j.execute(pay, "order-1", key="3")
    service.j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
    with pytest.raises(Refused):
        service.j.execute(pay, "order-2", key="4")
    assert events(service.j) == ["placed", "placed", "paid", "expired"]


@pytest.mark.slow
def test_renewal_is_charged_once_if_a_lost_command_had_set_it_again(service: Service, clock: ManualClock) -> None:
    service.j.execute(set_renewal, "plan", START + 30 * DAY, key="subscribe")
    service.back_up()
    service.j.execute(set_renewal, "plan", START + 30 * DAY, key="change address")
    clock.advance(30 * DAY)
    service.recover()

    service.restore()
    service.j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
    service.recover()
    assert len(events(service.j)) == len(service.charges) == 1


@pytest.mark.slow
def test_lost_tick_does_not_run_again_at_a_new_time_of_day(service: Service, clock: ManualClock) -> None:
    service.j.cron("reports", "report", "30 2 * * *", "UTC", name="nightly")
    service.back_up()
    clock.advance(3 * HOUR)
    service.recover()

    service.restore()
    service.j.cron("reports", "report", "30 4 * * *", "UTC", name="nightly")
    service.j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
    clock.advance(3 * HOUR)
    service.recover()
    assert len(events(service.j)) == len(service.charges) == 1


@pytest.mark.slow
def test_operator_repeats_lost_events_of_timers_in_their_place(service: Service, clock: ManualClock) -> None:
    service.j.cron("reports", "daily", "30 2 * * *", "Asia/Tokyo", name="daily")
    service.j.cron("reports", "hourly", "0 * * * *", "UTC", name="hourly")
    service.back_up()
    service.j.execute(place, "order-1", key="place")
    for _ in range(2):
        clock.advance(2 * DAY)
        service.j.admin.fire_timers()
    lost = [(event.stream, event.op_id) for event in service.j.read()]
    pending = service.j.timers()

    service.restore()
    service.j.execute(place, "order-1", key="place")
    admin = service.j.admin
    for stream, op_id in lost[1:]:
        assert admin.fire_timer(stream, op_id, **BY_ANN)
        assert not admin.fire_timer(stream, op_id, **BY_ANN)
    assert [(event.stream, event.op_id) for event in service.j.read()] == lost
    assert service.j.timers() == pending


@pytest.mark.parametrize("op_id", ["other", "daily#timer@noon", "daily#timer@2026-02-01", "x#timer@2026-01-02"])
def test_operator_cannot_fire_an_unknown_or_future_tick(j: Journal, clock: ManualClock, op_id: str) -> None:
    j.cron("reports", "daily", "30 2 * * *", "UTC", name="daily")
    clock.advance(3 * DAY)
    with pytest.raises(LookupError, match="has no timer"):
        j.admin.fire_timer("reports", op_id, **BY_ANN)


@pytest.mark.parametrize("expression, usual, other", [("30 2 * * *", "-", ""), ("30 * * * *", "+00:00", "Z")])
def test_operator_cannot_repeat_a_tick_by_spelling_its_id_differently(
    j: Journal, clock: ManualClock, expression: str, usual: str, other: str
) -> None:
    j.cron("reports", "report", expression, "UTC", name="report")
    clock.advance(DAY)
    j.admin.fire_timers()
    [fired] = j.read()

    with pytest.raises(LookupError, match="has no timer"):
        j.admin.fire_timer("reports", fired.op_id.replace(usual, other), **BY_ANN)


@pytest.mark.parametrize("has_events", [False, True])
def test_erasure_and_reset_delete_the_timers_of_their_stream(j: Journal, has_events: bool) -> None:
    for stream in ("erased", "reset", "kept"):
        j.schedule(stream, "remind", op_id="1", after=DAY)
        if has_events:
            j.append(stream, "joined", op_id="2")
    j.admin.erase_stream("erased", **BY_ANN)
    j.store.reset("reset")
    assert [timer.stream for timer in j.timers()] == ["kept"]

    for stream in ("erased", "reset"):
        j.schedule(stream, "remind", op_id="1", after=DAY)
    assert [timer.stream for timer in j.timers()] == ["kept", "reset"]


def test_erasure_covers_a_timer_that_fires_while_it_is_planned(j: Journal, races: Races) -> None:
    admin = j.admin
    j.schedule("ann", "ann@example.com", op_id="1", at=START)
    races.before_commit(blocking(j), admin.fire_timers)
    admin.erase_stream("ann", **BY_ANN)
    assert isinstance(j.find("ann", "1"), journal.AlreadyCommitted)


def test_compaction_forgetting_and_rebuilding_keep_timers(j: Journal, path: object, clock: ManualClock) -> None:
    for stream in ("forgotten", "compacted"):
        j.schedule(stream, "remind", op_id="1", after=30 * DAY)
        j.append(stream, "joined", op_id="2")
    j.store.compact("compacted", j.head())
    j.save_cursor("mail", j.head())
    for expected in (1, 0):
        clock.advance(15 * DAY)
        assert j.store.forget_events("forgotten", older_than=DAY, with_streams=True).events == expected
    if isinstance(path, Path):  # Only LMDB can rebuild its indexes.
        j.store.reindex()
    j.store.vacuum()
    assert j.admin.fire_timers() == 2
    assert list(j.store.verify()) == []


@pytest.mark.slow
@pytest.mark.parametrize("is_repeated", [False, True])
@pytest.mark.parametrize("old, new", [("30 2 * * *", "30 2,14 * * *"), ("0 */12 * * *", "15 0 * * *")])
def test_lost_ticks_do_not_run_again_under_a_new_expression(
    service: Service, clock: ManualClock, old: str, new: str, is_repeated: bool
) -> None:
    service.j.cron("reports", "report", old, "UTC", name="sales")
    service.back_up()
    for _ in range(2):
        clock.advance(DAY + 3 * HOUR)
        service.recover()
    lost = service.charges.copy()

    service.restore()
    service.j.cron("reports", "report", new, "UTC", name="sales")
    if is_repeated:
        for op_id in lost:
            assert service.j.admin.fire_timer("reports", op_id, **BY_ANN)
    service.j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
    service.recover()
    assert service.charges == lost

    clock.advance(DAY)
    assert service.j.admin.fire_timers() == 1


@pytest.mark.slow
def test_repeating_lost_skips_spares_the_tick_that_became_due_since(service: Service, clock: ManualClock) -> None:
    service.j.cron("reports", "report", "30 2 * * *", "UTC", name="sales")
    service.back_up()
    clock.advance(4 * DAY)
    service.restore()
    for day in ("01", "03"):
        service.j.admin.cancel_timer("reports", f"sales#timer@2026-01-{day}", **BY_ANN)
    service.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    service.recover()
    assert service.charges == ["sales#timer@2026-01-04"]
