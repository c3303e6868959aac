"""Journals in which version 0.7 has used an option that no longer exists."""

import contextlib
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._runtime.locations import migrate
from journal.errors import MigrationRefusedError
from tests.support.cli import run
from tests.support.migration import OtherVersion, run_old_command
from tests.support.stubs import unused

pytestmark = [pytest.mark.slow, pytest.mark.needs("git history")]

PASSING_PROGRAM = """
def fail():
    raise TimeoutError

def intents(event):
    return [journal.Intent(event.op_id, fail, idempotent=True), journal.Intent(f"ship {event.op_id}", str)]

def pass_all(j):
    j.save_cursor("orders", j.recover(j.cursor("orders"), intents=intents, on_unresolved="pass"))
"""


@pytest.fixture
def location(old_version: OtherVersion, new_journal_location: Callable[[], str]) -> str:
    location = new_journal_location()
    old_version.run(f"location = {location!r}")
    return location


def refused_names(call: Callable[[], object]) -> tuple[str, ...]:
    with pytest.raises(MigrationRefusedError, match=r"resolve PATH KEY --uncertain") as caught:
        call()
    (names,) = caught.value.obstacles.values()
    return names


def test_passed_effects_prevent_the_migration_until_they_are_settled(old_version: OtherVersion, location: str) -> None:
    old_version.run(PASSING_PROGRAM)
    old_version.run("""
with journal.open(location) as j:
    j.append_all("orders", [(name, 1) for name in ("attempted", "new", "cleared", "ran", "pruned", "unmarked")])
    j.recover(intents=intents)
    pass_all(j)
    j.clear_effect("cleared", reason="not needed")
    j.run_effect("pruned", str)
    assert j.prune_effects(settled_before=2**62)
    j.run_effect("ran", str)
    j.recover(5, intents=lambda event: [])
""")

    assert refused_names(lambda: migrate(location)) == ("attempted", "new", "unmarked")
    for key in re.findall(r"(?m)^journal:   (.*)$", run("store", "migrate", location).output):
        run_old_command(old_version, "resolve", location, key, "--uncertain", "--reason", "upgrade")
    assert migrate(location) == 7

    with journal.open(location) as j:
        assert list(j.verify()) == []
        never = unused()
        for key in ("attempted", "new", "unmarked"):
            with pytest.raises(journal.EffectUnresolvedError):
                j.run_effect(key, never)
        settled = j.recover(j.cursor("orders"), intents=never)
        assert (settled.stopped, never.count) == (None, 0)
        assert j.compact("orders", settled) == int(settled)
    assert migrate(location) == 8


def test_backup_with_a_passed_effect_is_restored_through_version_0_7(
    old_version: OtherVersion, location: str, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    backup, target = str(tmp_path / "backup"), new_journal_location()
    old_version.run(PASSING_PROGRAM)
    old_version.run(
        f"with journal.open(location) as j: j.append('orders', 1, op_id='a'); pass_all(j); j.backup({backup!r})"
    )

    assert refused_names(lambda: journal.restore(backup, target)) == ("a",)

    old_version.run(f"journal.restore({backup!r}, {target!r})")
    run_old_command(old_version, "resolve", target, "a", "--uncertain", "--reason", "upgrade")
    assert migrate(target) == 7
    with journal.open(target) as j:
        assert j.restored() is not None
        j.confirm_restored()
        assert j.recover(j.cursor("orders"), intents=unused()).stopped is None
        assert [(effect.key, effect.phase) for effect in j.effects()] == [("a", "uncertain")]


DIVERGING_PROGRAM = """
import journal
from journal.testing import ManualClock

done = []
app = journal.App(location, clock=ManualClock())

def declare(name):
    return app.effect(name=name, idempotent=True)(lambda: done.append(name))

ship, refund, mail = map(declare, ["ship", "refund", "mail"])

@app.handler(**options)
def fulfil(order: int) -> None:
    if is_in_stock:
        ship()
    app.wait_for("packed")
    if not is_in_stock:
        refund()
    app.wait_for("closed")
    mail()
"""


def test_job_that_needed_on_diverged_parks_until_its_change_is_accepted(
    old_version: OtherVersion, location: str
) -> None:
    old_version.run("options, is_in_stock = {'on_diverged': 'continue'}, True")
    old_version.run(DIVERGING_PROGRAM)
    old_version.run("job = fulfil.submit(1, id='a'); app.recover()")
    old_version.run("is_in_stock = False; job.deliver('packed'); app.recover(); app.close()")
    assert old_version.evaluate("done") == ["ship", "refund"]
    migrate(location)

    program: dict[str, Any] = {"location": location, "options": {}, "is_in_stock": False}
    exec(DIVERGING_PROGRAM, program)
    with contextlib.closing(program["app"]) as app:
        job = program["fulfil"].job("a")
        job.deliver("closed")
        app.recover()
        assert (job.info().status, job.info().reason, program["done"]) == ("parked", "diverged", [])

        job.retry(accept_changes=True)
        app.recover()
        assert (job.info().status, program["done"]) == ("completed", ["mail"])
