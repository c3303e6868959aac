"""Restores whose lost work, logs or decisions are those of version 0.7."""

import contextlib
import json
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._codec.log_lines import find_line
from journal._runtime.locations import migrate
from journal.admin import Admin
from journal.errors import MigrationRefusedError
from journal.testing import ManualClock
from tests.support.migration import OtherVersion, run_old_command

pytestmark = [pytest.mark.slow, pytest.mark.needs("git history")]

# Both versions run this program. The ID of an order's job selects its calls.
PROGRAM = """
import contextlib, dataclasses, logging
import journal
from journal.testing import ManualClock, fast_forward

logger = logging.Logger("shop", logging.INFO)
clock = ManualClock()
Placed = dataclasses.make_dataclass("Placed", [])
events = {"events" if hasattr(journal.App, "reaction") else "operation": Placed}
app = journal.App(location, grace=0, logger=logger, clock=clock, **events)
sent, errors, plans = [], {}, {}

def declare(name, **options):
    def send(order, detail):
        error = errors.get(f"{name} {order}")
        if error is not journal.NotPerformed:
            sent.append(f"{name} {order}")
        if error:
            raise error("no")
    return app.effect(name=name, permanent=PermissionError, **options)(send)

effects = {
    "ship": declare("ship"),
    "refund": declare("refund", on_uncertain="continue"),
    "pay": declare("pay", idempotent=True),
    "book": declare("book", once_per=lambda order, detail: order, idempotent=True),
    "try": declare("try", on_exhausted="raise", retry=journal.Retry(attempts=2)),
}

@app.handler
def order(id: str):
    for call in plans[id]:
        name, _, detail = call.partition(" ")
        try:
            effects[name](id, detail)
        except journal.EffectFailedError:
            effects["refund"](id, "")

@app.handler
def batch(id: str):
    order.submit(id, id=id)

def reaction(function):
    if hasattr(app, "reaction"):
        app.reaction(Placed, name="react")(function)
    else:
        app.handler(name="react", on=Placed)(function)

@contextlib.contextmanager
def using(location, log):
    with contextlib.closing(logging.FileHandler(log)) as file, app.override(location):
        logger.addHandler(file)
        yield
    logger.removeHandler(file)

def work(new_plans, handler=order):
    plans.update(new_plans)
    for id in new_plans:
        handler.submit(id, id=id)
    fast_forward(app, clock, until=3600)

def statuses():
    return {job.id: job.status for job in app.jobs() if job.handler == "order"}
"""

LOST = {
    "other function": ["ship"],
    "other arguments": ["pay 1"],
    "logged once_per": ["book"],
    "new once_per": ["ship"],
    "second call": ["pay 1", "pay 2"],
    "no outcome": ["ship"],
    "refused": ["try"],
    "refused in the backup": ["try"],
}
REPEATED = {
    "other function": ["refund"],
    "other arguments": ["pay 2"],
    "logged once_per": ["refund"],
    "new once_per": ["book"],
    "second call": ["pay 3"],
    "no outcome": ["refund"],
    "refused": ["try"],
    "refused in the backup": ["try"],
}
LOSE_WORK = f"""
with using(location, log):
    errors.update({{"ship no outcome": TimeoutError}})
    errors.update(dict.fromkeys(["try refused", "try refused in the backup"], journal.NotPerformed))
    plans["refused in the backup"] = ["try"]
    order.submit("refused in the backup", id="refused in the backup")
    app.recover()
    app.journal.backup(backup)
    work({LOST})
errors.clear()
sent.clear()
"""


class Releases:
    """The program on version 0.7, which goes first, and on the current version."""

    def __init__(self, old: OtherVersion, new_location: Callable[[], str], folder: Path) -> None:
        self.old = old
        self.new_location = new_location
        self.log = str(folder / "old.log")
        self.backup = str(folder / "backup")
        self._new_log = folder / "new.log"
        old.run(f"location, log, backup = {str(folder / 'original')!r}, {self.log!r}, {self.backup!r}")
        old.run(PROGRAM)

    def restore_on_old(self, log: str | None = None) -> str:
        """Restore the backup with version 0.7, confirm that with a log, and return the new location."""
        location = self.new_location()
        self.old.run(f"location = {location!r}; journal.restore(backup, location, clock=clock)")
        self.old.run(f"with using(location, log): app.journal.confirm_restored(logs=[{log or self.log!r}])")
        return location

    def work_on_old(self, plans: dict[str, list[str]]) -> dict[str, str]:
        """Run orders with version 0.7, and return the status of each."""
        self.old.run(f"with using(location, log): work({plans}); seen = statuses()")
        return dict(self.old.evaluate("seen"))

    @contextlib.contextmanager
    def upgraded(self, location: str) -> Iterator[dict[str, Any]]:
        """Yield the variables of the program on the current version."""
        program: dict[str, Any] = {"location": location}
        exec(PROGRAM, program)
        program["clock"].advance((self.old.evaluate("clock()") - program["clock"]()) / 10**9 + 60)
        with program["using"](location, self._new_log):
            yield program
            assert list(program["app"].journal.verify()) == []

    @contextlib.contextmanager
    def restored(self, log: str, *, is_migrated: bool) -> Iterator[dict[str, Any]]:
        """Act like `upgraded` after a restore with a log, by version 0.7 if `is_migrated` and otherwise by this one."""
        if is_migrated:
            location = self.restore_on_old(log)
            migrate(location)
        else:
            location = self.new_location()
            journal.restore(self.backup, location, clock=ManualClock(self.old.evaluate("clock()")))
        with self.upgraded(location) as program:
            if not is_migrated:
                program["app"].journal.confirm_restored(logs=[log])
            yield program


@pytest.fixture
def releases(old_version: OtherVersion, new_journal_location: Callable[[], str], tmp_path: Path) -> Releases:
    return Releases(old_version, new_journal_location, tmp_path)


def held_jobs(program: dict[str, Any]) -> set[str]:
    return {job.id for job in program["app"].jobs(status="parked") if job.reason == "diverged"}


def test_calls_that_version_0_7_holds_are_held_after_a_migration_and_with_its_logs(releases: Releases) -> None:
    releases.old.run(LOSE_WORK)
    migrated = releases.restore_on_old()
    assert migrate(migrated) == 7
    restored = releases.new_location()
    journal.restore(releases.backup, restored)
    with releases.upgraded(restored) as program:
        program["app"].journal.confirm_restored(logs=[releases.log], look_up_for=0)

    releases.restore_on_old()
    assert releases.work_on_old(REPEATED) == dict.fromkeys(REPEATED, "parked")
    assert releases.old.evaluate("sent") == []

    for location, handler in [(migrated, "order"), (restored, "batch")]:  # A child of `batch` is in another family.
        with releases.upgraded(location) as program:
            program["work"](REPEATED, program[handler])
            assert (held_jobs(program), program["sent"]) == (set(REPEATED), [])


def test_migrated_restore_repeats_no_logged_effect(releases: Releases) -> None:
    plans = {"succeeded": ["ship"], "no outcome": ["ship"], "declined": ["pay"], "idempotent": ["pay", "book"]}
    releases.old.run(f"""
errors.update({{"ship no outcome": TimeoutError, "pay declined": PermissionError}})
with using(location, log):
    work({{}})
    app.journal.backup(backup)
    work({plans})
""")
    location = releases.restore_on_old()
    migrate(location)

    with releases.upgraded(location) as program:
        j = program["app"].journal
        assert j.restored().confirmed_at is not None
        assert Admin(j).status().lost_effects == 6
        program["work"](plans | {"new": ["ship"]})

        assert sorted(program["sent"]) == ["book idempotent", "pay idempotent", "ship new"]
        reasons = {(effect.key[2], effect.key[3]): effect.reason for effect in j.effects() if effect.reason}
        assert reasons == {
            ("succeeded", "ship"): "result-lost",
            ("no outcome", "ship"): "attempt-lost",
            ("declined", "pay"): "permanent",
            ("declined", "refund"): "result-lost",
        }
        assert Admin(j).status().lost_effects == 0


def hold_on_old(releases: Releases, plans: dict[str, list[str]]) -> str:
    """Let version 0.7 hold the first call of some orders that were shipped, and return the journal's location."""
    shipments = {order: ["ship"] for order in plans}
    releases.old.run(f"with using(location, log): work({{}}); app.journal.backup(backup); work({shipments})")
    location = releases.restore_on_old()
    releases.old.run("log += '.2'")
    assert releases.work_on_old(plans) == dict.fromkeys(plans, "parked")
    return location


def refused_keys(call: Callable[[], object]) -> dict[str, str]:
    """Return the held keys that a migration names, by the ID of their job."""
    with pytest.raises(MigrationRefusedError, match="held after a restore") as caught:
        call()
    (names,) = caught.value.obstacles.values()
    return {json.loads(name)[2]: name for name in names}


def test_held_calls_prevent_the_migration_until_they_are_decided(releases: Releases, tmp_path: Path) -> None:
    plans = {"declined": ["refund"], "accepted": ["refund"], "owed": ["refund"], "longer": ["refund", "pay"]}
    location = hold_on_old(releases, plans)
    releases.old.run(f"with using(location, log): app.journal.backup({str(tmp_path / 'held')!r})")

    def command(name: str, *arguments: str) -> None:
        run_old_command(releases.old, name, location, *arguments, "--reason", "upgrade")

    assert refused_keys(lambda: journal.restore(tmp_path / "held", releases.new_location())).keys() == plans.keys()
    command("cancel", "declined", "--force")
    keys = refused_keys(lambda: migrate(location))
    assert keys.keys() == plans.keys()
    command("resolve", keys.pop("accepted"), "--accepted", "null")
    for key in keys.values():
        command("resolve", key, "--not-performed", "held")
    assert migrate(location) == 7

    with releases.upgraded(location) as program:
        program["work"](plans)
        assert sorted(program["sent"]) == ["refund longer", "refund owed"]
        assert program["statuses"]() == {
            "declined": "cancelled",
            "accepted": "completed",
            "owed": "completed",
            "longer": "parked",
        }
        program["order"].job("longer").retry(accept_changes="as-new")
        program["work"]({})
        assert program["statuses"]()["longer"] == "completed"


@pytest.mark.parametrize("is_migrated", [True, False], ids=["migrated", "logs"])
def test_call_that_was_held_before_the_last_restore_is_held_without_the_first_logs(
    releases: Releases, is_migrated: bool
) -> None:
    plans = {"undecided": ["pay"], "accepted": ["pay"], "declined": ["book"], "other call": ["pay"]}
    hold_on_old(releases, plans)
    releases.old.run("""
with using(location, log):
    order.job("declined").cancel(reason="shipped", force=True)
    for held in list(app.journal.effects()):
        if "accepted" in held.key:
            app.journal.resolve(held.key, journal.Accepted(None), expected_position=held.position, reason="paid")
        if "declined" in held.key:
            app.journal.resolve(held.key, journal.NotPerformed("held"), expected_position=held.position, reason="no")
""")

    with releases.restored(releases.old.evaluate("log"), is_migrated=is_migrated) as program:
        program["work"](plans | {"other call": ["refund"]})
        assert (held_jobs(program), program["sent"]) == (set(plans), [])


@pytest.mark.parametrize("is_migrated", [True, False], ids=["migrated", "logs"])
def test_logged_call_of_a_reaction_holds_only_an_equal_call_for_its_stream(
    releases: Releases, is_migrated: bool
) -> None:
    reaction = 'reaction(lambda event: effects["ship"](event.actor, ""))'
    releases.old.run(reaction)
    releases.old.run("""
with using(location, log):
    work({})
    app.journal.backup(backup)
    app.journal.append("cart", Placed(), op_id="lost", actor="ann")
    work({})
""")

    with releases.restored(releases.log, is_migrated=is_migrated) as program:
        exec(reaction, program)
        for stream, actor in [("cart", "ann"), ("cart", "bob"), ("other", "ann")]:
            program["app"].journal.append(stream, program["Placed"](), op_id=actor, actor=actor)
        program["work"]({})
        assert (held_jobs(program), sorted(program["sent"])) == ({"cart/1/ann"}, ["ship ann", "ship bob"])

        (held,) = program["app"].jobs(status="parked")
        Admin(program["app"].journal).retry("react", held.id, accept_changes=True, actor="eve", reason="the same order")
        program["work"]({})
        assert [effect.reason for effect in program["app"].journal.effects(phase="uncertain")] == ["result-lost"]


DESCENDANTS = """
def descend(name: str):
    if name.count("+") < 2:
        child.submit(f"{name}+", id=f"{name}+")
    app.sleep("pack", 600)
    effects["ship"](name, "")

child = app.handler(name="child")(descend)
app.schedule(86400, name="tick")(lambda at: descend("tick"))
reaction(lambda event: descend("reaction"))
"""


@pytest.mark.parametrize("is_restored", [False, True])
def test_descendants_that_version_0_7_submitted_have_the_family_of_their_first_job(
    releases: Releases, tmp_path: Path, is_restored: bool
) -> None:
    location = releases.new_location()
    releases.old.run(DESCENDANTS)
    releases.old.run(f"location = {location!r}")
    if is_restored:  # Before the confirmation, ticks and reactions get another `root`.
        releases.old.run("with using(backup + '-original', log): app.recover(); app.journal.backup(backup)")
        releases.old.run("journal.restore(backup, location, clock=clock)")
    releases.old.run("""
with using(location, log):
    app.recover()
    clock.advance(86400)
    child.submit("job", id="job")
    app.journal.append("orders", Placed(), op_id="1")
    app.recover()
    assert len(list(app.jobs(status="waiting"))) == 9
""")
    migrate(location)

    with releases.upgraded(location) as program:
        exec(DESCENDANTS, program)
        if is_restored:
            program["app"].journal.confirm_restored()
        program["work"]({})

    lines = (tmp_path / "new.log").read_text().splitlines()
    families = Counter(find_line(line, ())["effect_family"] for line in lines if line.startswith("effect_intended"))
    assert list(families.values()) == [3, 3, 3]
