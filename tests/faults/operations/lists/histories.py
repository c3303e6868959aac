"""Twelve random nights, and then healthy providers and an operator who attends to whatever is left."""

import contextlib
import logging
import random
from collections import Counter

import journal
from journal.testing import ManualClock
from tests.faults.operations.lists.model import Model, ViolationError
from tests.faults.operations.lists.operator import Operator
from tests.faults.operations.lists.providers import FAULTS, GRACE_SECONDS
from tests.faults.operations.lists.script import KILL_POINTS, PROGRAMS, File, Process

NIGHTS = 12
HOUR_SECONDS = 3_600
ROWS_MAX = 6
RESTORE_PERIOD = 7
"""Every seventh seed has a restore. That is coprime to the number of programs, so each of them gets some."""
ATTENDED_RUNS_MAX = 8
"""A row may need one remedy after another, such as a resolution, a change back and a correction."""
SITUATIONS = (
    *PROGRAMS,
    *(f"kills {point}" for point in KILL_POINTS),
    *(f"{state} rows" for state in ("waiting", "missing", "rejected", "changed", "uncertain", "parked", "stuck")),
    "rows parked by the operator",
    "rows dismissed by the operator",
    "wrong files",
    "outdated files",
    "outdated exports that never ran",
    "removals of unknown rows",
    "pruned effects",
    "forgotten versions",
    "corrected keys",
    "runs with the exit status 0",
    "restores",
)


def run_history(seed, directory, new_location):
    """Run a history, and return how often each situation has occurred. `directory` is for its log and its backup."""
    world = World(seed, directory, new_location)
    with contextlib.closing(logging.FileHandler(world.log_path, encoding="utf-8", delay=True)) as handler:
        if world.has_restore:
            world.logger.setLevel(logging.INFO)
            world.logger.addHandler(handler)
        try:
            world.run()
        except Exception as error:
            error.add_note("\n".join([f"in seed {seed}:", *world.trace]))
            raise
    return world.counts


class World:
    """Everything in one history that outlasts a run."""

    def __init__(self, seed, directory, new_location):
        self.seed = seed
        self.random = random.Random(seed)
        self.clock = ManualClock()
        self.new_location = new_location
        self.location = new_location()
        self.has_restore = seed % RESTORE_PERIOD == RESTORE_PERIOD - 1
        self.log_path = directory / f"{seed}.log"
        self.logger = logging.Logger("script", logging.CRITICAL)  # noqa: LOG001 - not shared with other histories
        # Every tenth seed runs on PostgreSQL, and those need each program too.
        name = list(PROGRAMS)[(seed + seed // 10) % len(PROGRAMS)]
        self.program = PROGRAMS[name](self)
        self.model = Model(self.program)
        self.operator = Operator(self)
        self.process = None
        self.counts = Counter([name])
        self.trace = [name]
        self._backup = directory / f"{seed}.backup"
        self._concurrency = self.random.choice((1, 1, 1, 3))
        self._files = []  # those that a run has accepted
        self._exports = []  # those that were saved, but replaced before the script ran
        self._left = ()
        self._finished = set()  # the rows that the last report has left out, and that haven't changed since
        self._calm_at = self.clock.now.timestamp()

    def open(self):
        return journal.open(self.location, create=True, clock=self.clock, logger=self.logger)

    def log(self, text):
        self.trace.append(f"{self.clock.now:%d %H:%M:%S} {text}")

    def pass_time(self, seconds):
        self.clock.advance(seconds)
        for provider in self.program.providers.values():
            provider.receive_late_requests()

    def run(self):
        for _ in range(3):
            self.operator.add_row()
        # After a restore, a lookup by a key without a version or a request can't tell which version has sent it.
        has_restore = self.has_restore and getattr(self.program, "has_version", True)
        backup_night, restore_night = sorted(self.random.sample(range(NIGHTS), 2)) if has_restore else (-1, -1)
        for night in range(NIGHTS):
            # The checklist leaves it to the operator to repeat a lost parking or dismissal, so none is lost here.
            self._run_night(may_intervene=night > restore_night)
            self.pass_time(self.random.choice((12, 20, 24)) * HOUR_SECONDS)
            self._do_upkeep()
            if night == backup_night:
                with self.open() as j:
                    j.store.backup(self._backup)
                backup_at, saved_files = self.clock(), len(self._files)
            elif night == restore_night:
                self._set_faults(0, 0)
                self.operator.restore(self._backup, backup_at, self._files[saved_files:])
                self._left, self._finished = (), set()
                self.counts["restores"] += 1
        self._finish()

    def _run_night(self, *, may_intervene):
        chance, operator = self.random, self.operator
        self._set_faults(chance.choice((0, 0, 0.3)), 0.15)
        for _ in range(chance.choice((1, 1, 2))):
            for item in self._left:
                if may_intervene and chance.random() < 0.2:
                    operator.intervene(item)
                elif chance.random() < 0.5:
                    operator.follow(item)
            if self._files:
                self._edit_list()
            kill = (chance.choice(KILL_POINTS), chance.choice((0, 0, 1, 2, 5))) if chance.random() < 0.35 else None
            limits = chance.choice(({}, {}, {}, {"max_sleep": 0}, {"timeout": 2}))
            self._run_script(self._choose_file(), kill, **limits)
            self.pass_time(chance.choice((1, HOUR_SECONDS)))

    def _do_upkeep(self):
        chance = self.random
        if chance.random() < 0.15:
            self.operator.prune(chance.choice((1, 48)))
        if chance.random() < 0.15:
            self.operator.forget(chance.choice((1, 48)), with_streams=chance.random() < 0.2)

    def _set_faults(self, fault_share, outage_share):
        for provider in self.program.providers.values():
            provider.fault_share = fault_share
            provider.outage = self.random.choice(FAULTS) if self.random.random() < outage_share else None

    def _edit_list(self):
        """Prefer the unfinished rows, whose edits are the hard ones."""
        chance, operator = self.random, self.operator
        if len(operator.rows) < ROWS_MAX + len(self._files) // 3 and chance.random() < 0.5:
            operator.add_row()
        for row_id in list(operator.rows):
            if chance.random() < (0.08 if row_id in self._finished else 0.25):
                operator.edit_row(row_id)
        if chance.random() < 0.12:
            self._remove_unknown_row()

    def _remove_unknown_row(self):
        """Add a row, export the list, and remove the row again before the script has seen it."""
        row_id = self.operator.add_row()
        self._exports.append(self._save(self._right_rows()))
        self.pass_time(1)
        if not self.program.remove_missing or self.random.random() < 0.5:
            self.operator.rows[row_id] = None
            self.counts["removals of unknown rows"] += 1
        else:  # A complete export may simply lack the row. Then only its date keeps the row out.
            del self.operator.rows[row_id]

    def _choose_file(self):
        chance, rows = self.random, self._right_rows()
        kind = chance.choice(("right",) * 7 + ("short", "old", "export", "other rows", "other data", "other columns"))
        if kind == "right" or not self._files:
            return self._save(rows)
        self.counts["wrong files"] += 1
        if kind == "export" and self._exports:
            return chance.choice(self._exports[-2:])
        if kind in ("old", "export"):
            return chance.choice(self._files)
        some = chance.sample(list(rows), (len(rows) + 1) // 2)
        strangers = [f"other-{number}" for number in chance.sample(range(4), 2)]
        match kind:
            case "short":
                return self._save({row_id: rows[row_id] for row_id in some})
            case "other rows":
                return self._save({row_id: self.operator.new_data() for row_id in strangers})
            case "other data":
                return self._save(rows | {row_id: self.operator.new_data() for row_id in some})
        return self._save({row_id: {"name": row_id} for row_id in some[:1] + strangers[:1]})

    def _right_rows(self):
        """Return the list. A sync omits the removed rows that it knows, but keeps a row: an empty file is refused."""
        rows = self.operator.rows
        if not self.program.remove_missing:
            return dict(rows)
        if not any(rows.values()):
            self.operator.add_row()
        return {row_id: data for row_id, data in rows.items() if data or row_id not in self.model.rows}

    def _save(self, rows):
        return File(rows, self.clock.now.timestamp())

    def _run_script(self, file, kill=None, **limits):
        model = self.model
        self.log(f"the script runs with {limits}, {self._concurrency} workers and {file}")
        if model.is_outdated(file):
            self._expect_refusal(file)
            return
        changes = {row_id: row.change for row_id, row in model.rows.items()}
        model.begin_run(file, is_new=True)
        self._finished = {row_id for row_id in self._finished if model.rows[row_id].change == changes[row_id]}
        self._files.append(file)
        is_calm = not limits and self.clock.now.timestamp() >= self._calm_at

        report = self._start(file, kill, limits)
        # Nothing outside the journal says whether such a run has stored its rows, so it is started again.
        if report is None and not self.process.has_started:
            report = self._start(file, None, limits)
        if report is None or model.has_seen_fault:
            self._calm_at = self.clock.now.timestamp() + 2 * GRACE_SECONDS
        if report is None:
            model.doubt_unfinished_rows(self._finished)
            self._left = ()
        else:
            self._left = report.left
            self._finished = model.rows.keys() - {each.id for each in report.left}
            self.counts["runs with the exit status 0"] += report.exit_status == 0
            self.counts.update(f"{each.state} rows" for each in report.left)
            self.log("\n    ".join(["it leaves", *map(str, report.left)]))
            model.check_report(report, is_calm=is_calm)
        self._raise_violation()

    def _start(self, file, kill, limits):
        self.process = Process(self, kill)
        return self.process.run(file, concurrency=self._concurrency, **limits)

    def _expect_refusal(self, file):
        self.counts["outdated files"] += 1
        self.counts["outdated exports that never ran"] += file not in self._files
        self.model.given = {}
        self._left = ()
        with contextlib.suppress(ValueError):
            self._start(file, None, {})
            self.model.require(False, "accepted an outdated file", file)
        self._raise_violation()

    def run_again(self, file):
        """Give a restored journal a file that it has lost. The report is about the past, so it isn't checked."""
        self.log(f"the script runs again with {file}")
        self.model.begin_run(file, is_new=False)
        report = self._start(file, None, {})
        self.log("\n    ".join(["it leaves", *map(str, report.left)]))
        self._raise_violation()

    def _finish(self):
        self.log("the faults end")
        self._set_faults(0, 0)
        for _ in range(ATTENDED_RUNS_MAX):
            self.pass_time(HOUR_SECONDS)
            self._run_script(self._save(self._right_rows()))
            if not self._left:
                break
            # A new key would strand an attempt under the old one, so this waits until nothing else is left.
            if all(item.state == "stuck" and self.model.has_unsendable_edit(item.id) for item in self._left):
                self.operator.put_version_into_key()
                continue
            for item in self._left:
                self.operator.follow(item)
        self.model.require(not self._left, "the remedies don't finish a row", *self._left)
        self.model.check_end(self.operator.rows)
        self._raise_violation()

    def _raise_violation(self):
        if self.model.violations:
            raise ViolationError(self.model.violations[0])
