"""Audit and restore with the logger of "Logging and audits", and rotate its file with the real logrotate."""

import json
import runpy
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import structlog

import journal
from journal.testing import FakeProvider, ManualClock, pass_time
from tests.integration.docs.pages import ROOT, read_blocks, write_files
from tests.support import programs
from tests.support.cli import run

PAGE = ROOT / "docs/operate/logs.md"
LOG = Path("logs/service.log")
HOSTILE_TEXTS = ["é\n\r\0\x1b[0m\x85\u2028", "'\"\\%0A", '{"event":"stream_reset","journal_id":"7","position":99}']


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[object]:
    monkeypatch.chdir(tmp_path)
    write_files(PAGE)
    Path("logs").mkdir(mode=0o755)
    module = runpy.run_path("service_log.py")
    with module["file"]:
        yield module["log"]
    structlog.reset_defaults()


def logged_lines() -> list[dict[str, Any]]:
    return [json.loads(line) for line in LOG.read_bytes().splitlines()]


def test_intent_is_in_the_file_with_its_level_and_time_before_the_effect_runs(log: object) -> None:
    lines: list[dict[str, Any]] = []
    with journal.open("shop.journal", create=True, logger=log) as j:
        j.effect("mail", run=lambda: lines.extend(logged_lines()))
    line = lines[-1]

    assert (line["event"], line["level"]) == ("effect_intended", "info")
    assert datetime.fromisoformat(line["timestamp"]).tzinfo is not None


def test_hostile_names_pass_the_audit_and_keep_a_restore_from_repeating_effects(log: object) -> None:
    with journal.open("shop.journal", create=True, logger=log) as j:
        j.store.backup("backup")
        for text in HOSTILE_TEXTS:
            j.append(text, 1, op_id=text, actor=text)
            j.effect(text, run=lambda: "sent")

    assert run("audit", "logs", "shop.journal", LOG, "--complete").exit_code == 0

    with journal.open("backup", grace=0) as j:
        j.admin.confirm_restored(logs=[LOG], actor="ann", reason="rehearsal")
        for text in HOSTILE_TEXTS:
            assert isinstance(j.effect(text, run=lambda: "sent again"), journal.Uncertain)


def test_values_that_msgspec_cannot_encode_do_not_lose_a_line(log: Any) -> None:
    def send() -> None:
        raise OSError("no such file: \udc80")

    logger = log.bind(client=object())
    with journal.open("shop.journal", create=True, logger=logger) as j, pytest.raises(journal.EffectUnresolvedError):
        j.effect("mail", run=send)

    assert "no such file" in logged_lines()[-1]["error"]
    assert run("audit", "logs", "shop.journal", LOG, "--complete").exit_code == 0


@dataclass
class Placed:
    pass


@dataclass
class Cancelled:
    pass


def place_order(tx: journal.Transaction, order: str) -> None:
    tx.append(order, Placed())
    tx.schedule(order, Cancelled(), name="expiry", after=timedelta(minutes=15))


def cancel_order(tx: journal.Transaction, order: str) -> None:
    tx.append(order, Cancelled())
    tx.cancel_timers(order)


def test_logs_alone_tell_who_cancelled_an_order_and_which_orders_expired(log: object) -> None:
    clock = ManualClock()
    with journal.open("shop.journal", create=True, events=Placed | Cancelled, clock=clock, logger=log) as j:
        for order, customer in ("order-1", "ann"), ("order-2", "bob"), ("order-3", "eve"):
            j.execute(place_order, order, key=f"place-{order}", actor=customer)
        j.execute(cancel_order, "order-1", key="cancel-1", actor="ann")
        j.execute(cancel_order, "order-3", key="cancel-3", actor="support")
        pass_time(j, clock, timedelta(hours=1))

    lines = map(json.loads, LOG.read_text(encoding="utf-8").splitlines())
    cancellations = [line for line in lines if line.get("event_type") == "Cancelled"]

    assert [(line["stream"], line["actor"], line.get("command"), line.get("via")) for line in cancellations] == [
        ("order-1", "ann", "cancel_order", None),
        ("order-3", "support", "cancel_order", None),
        ("order-2", "bob", None, "timer"),
    ]
    assert run("audit", "logs", "shop.journal", LOG, "--complete").exit_code == 0


def rotate() -> None:
    [text] = [block.text for block in read_blocks(PAGE) if "logrotate" in block.title]
    config = Path("logrotate.conf")
    config.write_text(text.replace("/srv/shop", str(Path.cwd())), encoding="utf-8")
    config.chmod(0o644)
    subprocess.run([programs.logrotate(), "--force", "--state", "state", config], check=True)


@pytest.mark.needs("logrotate")
def test_rotated_logs_pass_the_audit_and_keep_a_restore_from_repeating_effects(log: object) -> None:
    mailer = FakeProvider("mail.db")
    orders = ["order-1", "order-2", "order-3"]

    def receipts(event: journal.Committed[str]) -> list[journal.Intent]:
        return [
            journal.Intent(
                event.effect_key("mail"),
                run=lambda: mailer.deliver(event.data),
                idempotent=False,
                on_uncertain="continue",
            )
        ]

    def place(j: journal.Journal, order: str) -> None:
        j.append("orders", order, op_id=order)
        assert j.recover("mail", intents=receipts, start="beginning").stopped is None

    with journal.open("shop.journal", create=True, logger=log) as j:
        j.store.backup("backup")
        for order in orders:
            place(j, order)
            rotate()
    logs = list(Path("logs").iterdir())

    assert run("audit", "logs", "shop.journal", *logs, "--since", "25h").exit_code == 0

    journal.restore("backup", "restored")
    assert run("store", "confirm-restored", "restored", "--logs", *logs, "--reason", "rehearsal").exit_code == 0
    with journal.open("restored") as j:
        for order in orders:
            place(j, order)

    assert mailer.deliveries() == dict.fromkeys(orders, 1)
