"""The command, the overview page and the metrics agree about an effect that is missing since a restore."""

from pathlib import Path

from prometheus_client import CollectorRegistry

import journal
from journal.contrib.prometheus import JournalCollector
from tests.integration.ui.support import mounted
from tests.support.cli import json_logger, run


def check_reports(path: Path, *, notice: str, gauges: set[str]) -> None:
    """Check the notice in the command's output and the page, and which gauges are set."""
    status = run("status", path)
    names = ("needs_operator", "missing_effects", "held_streams")
    registry = CollectorRegistry()
    with journal.open(path, create=True) as j, mounted(j) as client:
        page = client.get("").raise_for_status().text
        registry.register(JournalCollector(j))
        raised = {name for name in names if registry.get_sample_value(f"journal_{name}", {"path": str(path)})}

    assert raised == gauges
    assert status.exit_code == (1 if gauges else 0)
    assert ("No action required." in page) == (not gauges)
    assert notice in status.stdout
    assert notice in page


def test_nothing_gives_the_all_clear_until_a_missing_effect_is_acknowledged(tmp_path: Path) -> None:
    copy, log = tmp_path / "copy", tmp_path / "old.log"
    acknowledge = ("effects", "acknowledge", copy, "--lost", "--reason", "refunded")
    with journal.open(tmp_path / "live", create=True, logger=json_logger(log)) as j:
        j.recover("mails", intents=lambda _: [])
        j.append("orders", "placed", op_id="7")
        j.store.backup(copy)
        j.append("orders", "paid", op_id="8")
        j.run_effect("charge", lambda: "paid")

    with journal.open(copy) as j:
        j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
    check_reports(copy, notice="unfinished restore", gauges={"missing_effects", "held_streams", "needs_operator"})
    assert "still holds a stream" in run(*acknowledge).stderr

    assert run("store", "release", copy, "orders", "--reason", "nobody has the request").exit_code == 0
    check_reports(copy, notice="may still redo these effects", gauges={"missing_effects", "needs_operator"})
    assert "'mails' hasn't caught up" in run(*acknowledge).stderr

    with journal.open(copy) as j:
        j.recover("mails", intents=lambda _: [])
    check_reports(copy, notice="journal effects acknowledge", gauges={"missing_effects", "needs_operator"})

    assert "acknowledged 1 missing effect" in run(*acknowledge).stdout
    check_reports(copy, notice="journal was restored", gauges=set())
