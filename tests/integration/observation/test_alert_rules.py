"""The alert rules of the guide to monitoring, evaluated by Prometheus on the metrics of a real journal."""

import json
import re
import subprocess
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed
from journal.admin import OpenCircuit
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from tests.support.airline import BY, DOWN, Airline, passengers
from tests.support.programs import promtool
from tests.support.stubs import RecordingLogger, Stub

pytestmark = [pytest.mark.slow(nightly=True), pytest.mark.needs("promtool")]

GUIDE = Path(__file__).parents[3] / "docs/operate/monitor.md"
MINUTE = timedelta(minutes=1)
PAGE = "JournalNeedsOperator"
TICKET = "JournalHasUncertainEffects"
CONSUMER = "orders"
"""The consumer that the guide's rules expect."""


class Prometheus:
    """Scrapes a journal once a minute, and then checks with `promtool test rules` which alerts have fired."""

    def __init__(self, j: Journal, clock: ManualClock, directory: Path) -> None:
        self._collector = JournalCollector(j)
        self._clock = clock
        self._directory = directory
        self._scrapes: list[dict[str, float]] = []
        self._expectations: list[dict[str, Any]] = []

    def pass_minutes(self, count: int) -> None:
        for _ in range(count):
            self._clock.advance(MINUTE)
            samples = (sample for family in self._collector.collect() for sample in family.samples)
            self._scrapes.append({series_name(each.name, each.labels): each.value for each in samples})

    def expect(self, *alerts: str) -> None:
        """Expect exactly these alerts to be firing after the latest scrape."""
        expectation = {
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": f"{len(self._scrapes) - 1}m",
            "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts],
        }
        self._expectations.append(expectation)

    def check(self) -> None:
        rule_files = []
        for number, rules in enumerate(re.findall(r"(?s)```yaml\n(.*?)```", GUIDE.read_text(encoding="utf-8"))):
            rule_files.append(f"rules-{number}.yaml")
            (self._directory / rule_files[-1]).write_text(rules)
        names = sorted({name for scrape in self._scrapes for name in scrape})
        series = [
            {"series": name, "values": " ".join(str(scrape.get(name, "stale")) for scrape in self._scrapes)}
            for name in names
        ]
        test = {"interval": "1m", "input_series": series, "promql_expr_test": self._expectations}
        (self._directory / "test.yaml").write_text(json.dumps({"rule_files": rule_files, "tests": [test]}))

        command = [promtool(), "test", "rules", "test.yaml"]
        result = subprocess.run(command, cwd=self._directory, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr


def series_name(metric: str, labels: dict[str, str]) -> str:
    pairs = (f"{name}={json.dumps(value)}" for name, value in {"job": "shop", **labels}.items())
    return f"{metric}{{{','.join(pairs)}}}"


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def j(new_journal_location: Any, clock: ManualClock) -> Iterator[Journal]:
    with journal.open(new_journal_location(), create=True, clock=clock) as j:
        yield j


@pytest.fixture
def prometheus(j: Journal, clock: ManualClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Prometheus:
    monkeypatch.setattr("journal.contrib.prometheus._UNCACHED_SECONDS_MAX", 3_600)  # These minutes take no time.
    return Prometheus(j, clock, tmp_path)


def send_mails(j: Journal, fates: list[str]) -> None:
    def mails(event: Committed) -> list[Intent]:
        if event.data is None:
            return []
        send = Stub(TimeoutError("no answer") if event.data == "lost" else None)
        return [Intent(event.effect_key("mail"), send, idempotent=False, on_uncertain="continue")]

    for fate in fates:
        j.append(f"order-{j.head()}", fate, op_id="place")
    while j.recover(CONSUMER, intents=mails, start="beginning").stopped:
        pass


def run_worker(j: Journal) -> None:
    """Start a worker, let it catch up, and stop it."""
    with j.consumer(CONSUMER, intents=lambda _: [], start="beginning"):
        j.wait_for_cursor(CONSUMER, j.head())


def test_dead_worker_pages_but_a_restart_does_not(j: Journal, prometheus: Prometheus) -> None:
    run_worker(j)
    j.append("ann", "withdrawn", op_id="withdraw")
    prometheus.pass_minutes(4)
    prometheus.expect()
    run_worker(j)
    prometheus.pass_minutes(20)
    prometheus.expect()

    j.append("bob", "withdrawn", op_id="withdraw")
    prometheus.pass_minutes(6)
    prometheus.expect("JournalConsumerIsBehind")
    prometheus.pass_minutes(4)
    prometheus.expect("JournalConsumerIsBehind", PAGE)

    run_worker(j)
    prometheus.pass_minutes(1)
    prometheus.expect()

    prometheus.check()


def test_worker_that_has_never_started_pages(j: Journal, prometheus: Prometheus) -> None:
    j.append("ann", "withdrawn", op_id="withdraw")
    prometheus.pass_minutes(4)
    prometheus.expect()
    prometheus.pass_minutes(2)
    prometheus.expect("JournalConsumerIsMissing")

    run_worker(j)
    prometheus.pass_minutes(1)
    prometheus.expect()

    prometheus.check()


def test_scattered_mails_of_unknown_fate_only_open_a_ticket(j: Journal, prometheus: Prometheus) -> None:
    send_mails(j, ["sent"])
    prometheus.pass_minutes(10)
    prometheus.expect()

    for number in range(30):
        send_mails(j, ["sent", "lost"])
        j.append_all(f"views-{number}", [(str(view), None) for view in range(200)])
        send_mails(j, [])
        prometheus.pass_minutes(2)
        prometheus.expect(*([TICKET] if number >= 7 else []))

    positions = [mail.record.position for mail in j.admin.attention()]
    assert j.admin.resolve_all(positions, journal.Uncertain(), actor="ann", reason="not worth checking").changed == 30
    prometheus.pass_minutes(1)
    prometheus.expect()

    prometheus.check()


def test_ten_mails_of_unknown_fate_in_a_row_page_until_one_is_sent(j: Journal, prometheus: Prometheus) -> None:
    send_mails(j, ["lost"] * 9)
    prometheus.pass_minutes(20)
    prometheus.expect(TICKET)

    send_mails(j, ["lost"])
    prometheus.pass_minutes(6)
    prometheus.expect(TICKET, PAGE)

    send_mails(j, ["sent"])
    prometheus.pass_minutes(1)
    prometheus.expect(TICKET)

    prometheus.check()


def test_outage_in_which_every_order_expires_pages_until_a_charge_succeeds(j: Journal, prometheus: Prometheus) -> None:
    bank_is_down = True

    def charge() -> None:
        if bank_is_down:
            raise NotPerformed("connection refused")

    def payments(event: Committed) -> list[Intent]:
        def has_expired() -> bool:
            return any(each.data == "expired" for each in j.read(event.stream))

        if event.data != "booked":
            return []
        return [Intent(("charge", event.stream), charge, idempotent=False, give_up_if=has_expired)]

    def take_an_order() -> None:
        """Let the order expire after three minutes, which is before its consumer would count as stuck or behind."""
        order = f"order-{j.head()}"
        j.append(order, "booked", op_id="book")
        j.schedule(order, "expired", op_id="deadline", after=3 * MINUTE)
        for _ in range(4):
            j.recover(CONSUMER, intents=payments, start="beginning")
            prometheus.pass_minutes(1)

    for _ in range(11):
        take_an_order()
    for _ in range(15):
        take_an_order()
        prometheus.expect(PAGE)

    bank_is_down = False
    prometheus.pass_minutes(120)
    prometheus.expect(PAGE)

    take_an_order()
    prometheus.expect()

    prometheus.check()


def test_outage_of_one_provider_pages_until_it_is_back(
    new_journal_location: Any, clock: ManualClock, tmp_path: Path
) -> None:
    log = RecordingLogger()
    with journal.open(new_journal_location(), create=True, clock=clock, logger=log) as j:
        prometheus = Prometheus(j, clock, tmp_path)
        airline = Airline(j, log, consumer=CONSUMER)
        with airline.consumer():
            airline.fail_without_a_streak(*passengers(4), step="payments", trouble=DOWN)
            airline.book("ann", steps=["seats", "payments"])
            airline.wait_for_circuit(OpenCircuit("payments", waiting_groups=1, is_at_limit=True))
            prometheus.pass_minutes(4)
            prometheus.expect()

            airline.book("bob", steps=["seats"])
            airline.wait_for("bob")
            prometheus.pass_minutes(8)
            prometheus.expect("JournalConsumerIsAtLimit", PAGE)  # The consumer isn't behind, because it keeps reading.

            del airline.troubles["payments"]
            j.admin.retry_consumer(CONSUMER, **BY)
            airline.wait_for(*passengers(4), "ann")
            prometheus.pass_minutes(1)
            prometheus.expect()

    prometheus.check()
