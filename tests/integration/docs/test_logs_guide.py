"""Rotate the log of "Logging and audits" with the real logrotate."""

import runpy
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog

import journal
from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, read_blocks, write_files
from tests.support import programs
from tests.support.cli import run

PAGE = ROOT / "docs/operate/logs.md"


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[object]:
    monkeypatch.chdir(tmp_path)
    write_files(PAGE)
    Path("logs").mkdir(mode=0o755)
    module = runpy.run_path("service_log.py")
    with module["file"]:
        yield module["log"]
    structlog.reset_defaults()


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

    with journal.open("shop.journal", logger=log) as j:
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
