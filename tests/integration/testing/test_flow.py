"""`crash_points` and `fast_forward` with limits, schedules, children, delays and messages."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest

import journal
from journal import App, NotPerformed, current_attempt
from journal.testing import FakeProvider, ManualClock, crash_points, fast_forward

app = App("/nonexistent/production.journal")
bank = FakeProvider(proves_absence=True)
provider = app.limit("provider", rate=(1, 60), concurrency=1)


@app.effect(limit=provider)
def charge(reason: str) -> str:
    return bank.deliver(current_attempt().key)


@charge.reconcile
def find_charge() -> str | None:
    return bank.find(current_attempt().key)


@app.handler(limit=app.limit("collectors", concurrency=1))
def collect(invoice: str) -> str:
    return charge("invoice")


@app.handler
def tip(customer: str) -> None:
    while amount := app.wait_for("tip", timeout=timedelta(hours=6), default=None):
        charge(amount)


@app.schedule("0 2 * * *", timezone="Europe/Berlin")
def nightly(at: datetime) -> None:
    jobs = [collect.submit("now", id=f"{at:%F}/now"), collect.submit("late", id=f"{at:%F}/late", delay=3600)]
    app.wait_all("invoices", jobs)
    charge("fee")


def scenario(path: str) -> None:
    clock = ManualClock()
    with app.override(path, clock=clock, concurrency=1):
        job = tip.submit("ann", id="ann")
        for amount in ("1", "2", "1"):
            job.deliver("tip", amount, id=amount)
        fast_forward(app, clock, until=timedelta(days=1))


def test_fast_forward_visits_ticks_delays_and_limits(isolate_app: Callable[..., ManualClock]) -> None:
    clock = isolate_app(app)
    bank.clear()
    end = datetime(2026, 1, 2, 12, tzinfo=UTC)

    fast_forward(app, clock, until=end)

    finished = sorted(datetime.fromtimestamp(job.updated_at / 1e9, UTC) for job in app.jobs(status="completed"))
    assert [f"{at:%d %H:%M}" for at in finished] == [
        f"{day} {time}" for day in ("01", "02") for time in ("01:00", "02:00", "02:01")
    ]
    assert list(bank.deliveries().values()) == [1] * 6
    assert clock() == end.timestamp() * 1e9


def test_every_feature_survives_crashes() -> None:
    report = crash_points(scenario, bank, points_max=8)

    report.check()
    assert (report.crash_count, report.run_count, report.uncertain) == (8, 5, [])


def test_duplicate_in_a_child_is_reported(only_crash: Callable[[int], None], monkeypatch: pytest.MonkeyPatch) -> None:
    def find_nothing(_: object) -> None:
        raise NotPerformed

    monkeypatch.setattr(FakeProvider, "find", staticmethod(find_nothing))
    only_crash(6)

    (violation,) = crash_points(scenario, bank).duplicated

    assert violation.key[:4] == ("collect", 1, "2026-01-01/now", "charge")


def test_scenario_that_ends_during_the_recovery_is_explained(only_crash: Callable[[int], None]) -> None:
    def end_within_the_rate_period(path: str) -> None:
        clock = ManualClock()
        with app.override(path, clock=clock, concurrency=1):
            collect.submit("now", id="a")
            fast_forward(app, clock, until=30)

    only_crash(1)

    (violation,) = crash_points(end_within_the_rate_period, bank).unsettled

    assert "job 'a' was still waiting (limit) when the scenario ended" in violation.reason


def test_recover_that_stops_in_the_grace_period_is_explained(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider(proves_absence=True)
    intent = journal.Intent("a", run=lambda: provider.deliver("a"), reconcile=lambda: provider.find("a"))

    def recover_once(path: str) -> None:
        with journal.open(path, grace=3600) as j:
            j.append("orders", 1, op_id="1")
            j.recover(intents=lambda _: [intent])

    only_crash(1)

    with pytest.raises(AssertionError, match=r"during the grace period\nhint: .* Use `grace=0`"):
        crash_points(recover_once, provider).check()
