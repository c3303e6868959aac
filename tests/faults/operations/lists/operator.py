"""An operator who keeps the list, follows the remedies of the report, and tells the truth about the books."""

import contextlib
import itertools
from datetime import timedelta

import journal
from journal import Accepted, NotPerformed
from tests.faults.operations.lists.model import differs_from_logs, is_complete
from tests.faults.operations.lists.providers import GRACE_SECONDS, INVALID, Entry
from tests.faults.operations.lists.script import NAME, Payouts

SIGNED = {"actor": "operator", "reason": "checked"}


class Operator:
    """Each action on the journal opens it anew, as a command would.

    Attributes:
        rows: The right list. A removed row has `None`.
    """

    def __init__(self, world):
        self.rows = {}
        self._world = world
        self._random = world.random
        self._numbers = itertools.count(1)
        self._earlier = {}

    # The list

    def new_data(self, *, invalid_share=0.15):
        def value(prefix):
            return f"{INVALID if self._random.random() < invalid_share else prefix}-{next(self._numbers)}"

        return {"account": value("account"), "cents": next(self._numbers), "email": value("email")}

    def add_row(self):
        row_id = f"row-{next(self._numbers)}"
        self.rows[row_id] = self.new_data()
        return row_id

    def edit_row(self, row_id):
        """Change one cell, remove the row, or put back an earlier version."""
        data, earlier = self.rows[row_id], self._earlier.setdefault(row_id, [])
        column = self._random.choice(("account", "cents", "email", "email", "remove", "undo"))
        if earlier and (data is None or column == "undo"):
            self.rows[row_id] = self._random.choice(earlier)
        elif data is None or column in ("remove", "undo"):
            self.rows[row_id] = None
        else:
            self.rows[row_id] = data | {column: self.new_data()[column]}
        earlier.append(data)

    # The remedies

    def follow(self, item):
        """Do what the report says about a row."""
        world = self._world
        world.log(f"the operator attends to {item.id}")
        data = self.rows.get(item.id)
        match item.state:
            case "stuck" if differs_from_logs(item):
                self._review_change(item)
            case "stuck" if world.model.has_unsendable_edit(item.id):
                self.rows[item.id] = world.program.crm.entries(item.id)[-1].payload
            case "missing" | "stuck" if item.id not in self.rows:  # It came from a wrong file.
                self.rows[item.id] = None
            case "rejected" if data is None:
                self.rows[item.id] = None
            case "rejected":
                valid = self.new_data(invalid_share=0)
                self.rows[item.id] = {name: valid[name] if INVALID in str(data[name]) else data[name] for name in data}
            case "changed":
                self._change_back(item.id)
            case "uncertain":
                self._resolve(item)
            case "parked":
                self._end_parking(item)

    def put_version_into_key(self):
        self._world.log("the operator puts the version into the key")
        self._world.counts["corrected keys"] += 1
        self._world.program.has_version = True

    def _change_back(self, row_id):
        paid = self._world.program.bank.entries(row_id)[0].payload
        data = self.rows.get(row_id)
        self.rows[row_id] = (data or self.new_data()) | paid

    def _review_change(self, item):
        """Compare the rows with the bank's books. Allowing one change allows all earlier ones, so none may differ."""
        world = self._world
        differing = list(filter(world.model.was_paid_differently, world.model.rows))
        for row_id in differing:
            self._change_back(row_id)
        if not differing:
            world.log(f"changed requests are allowed through {item.position}")
            world.counts["allowed changes"] += 1
            with world.open() as j:
                allowed = {"ignore_changes": ["request"], "through": item.position}
                j.admin.confirm_restored(logs=[world.log_path], **allowed, **SIGNED)

    def _resolve(self, item):
        world = self._world
        world.pass_time(GRACE_SECONDS)  # A request may still be on its way.
        provider, reference = world.program.providers[item.key[0]], item.key[-1]
        entries = [each for each in provider.entries(item.id) if each.reference == reference]
        with world.open() as j:
            # After a restore, the books may have a correction of this attempt's request, under the same reference.
            if entries and provider.name == "bank":
                data = next(j.read(item.id, after=item.position - 1)).data
                entries = [each for each in entries if each.payload == world.program.payload(provider, data)]
            outcome = Accepted(reference) if entries else NotPerformed("not in the books")
            world.log(f"{item.key} is resolved as {outcome!r}")
            j.admin.resolve(item.key, outcome, expected_position=j.get_effect(item.key).position, **SIGNED)
        world.model.rows[item.id].unanswered.discard(provider)
        world.model.rows[item.id].is_doubted = True  # The journal has yet to act on the resolution.

    def _end_parking(self, item):
        row = self._world.model.rows[item.id]
        with self._world.open() as j:
            if row.hold == "dismissed":
                j.admin.dismiss_stream(NAME, item.id, **SIGNED)
            else:
                j.admin.retry_consumer(NAME, position=item.position, **SIGNED)
                row.hold = None

    # Actions that the report doesn't ask for

    def intervene(self, item):
        """Park a row that keeps failing, or dismiss a payout that was rejected and make it by hand."""
        world = self._world
        row = world.model.rows[item.id]
        if row.hold or row.is_doubted or row.unanswered or not is_complete(row.data):
            return
        with world.open() as j:
            if item.state in ("waiting", "stuck") and item.key:
                j.admin.park_event(NAME, item.position, **SIGNED)
                row.hold = "parked"
            elif item.state == "rejected" and isinstance(world.program, Payouts):
                j.admin.dismiss_event(NAME, item.position, **SIGNED)
                row.hold = "dismissed"
                provider = world.program.providers[item.key[0]]
                provider.book.append(Entry(item.id, world.program.payload(provider, row.data), "by hand", row.change))
            else:
                return
        world.log(f"the operator has {row.hold} {item.id}")
        world.counts[f"rows {row.hold} by the operator"] += 1

    # Upkeep, which must not change what a list sends or refuses

    def prune(self, hours):
        world = self._world
        with world.open() as j:
            count = j.store.prune_effects(older_than=timedelta(hours=hours))
        world.model.note_upkeep()
        world.log(f"{count} effects are pruned after {hours} hours")
        world.counts["pruned effects"] += count

    def forget(self, hours, *, with_streams):
        """Forget old versions. A list refuses `with_streams`, so the operator then leaves it out."""
        world = self._world
        with world.open() as j:
            if with_streams:
                with contextlib.suppress(ValueError):
                    j.store.forget_events("", older_than=timedelta(hours=hours), with_streams=True)
                    world.model.require(False, "accepted with_streams")
            count = j.store.forget_events("", older_than=timedelta(hours=hours)).events
        world.model.note_upkeep()
        world.log(f"{count} versions are forgotten after {hours} hours")
        world.counts["forgotten versions"] += count

    # A restore

    def restore(self, backup, backup_at, files):
        """Follow the checklist. The lost requests are the `files` that have been run since the backup."""
        world = self._world
        world.log("the backup is restored")
        world.location = world.new_location()
        journal.restore(backup, world.location, clock=world.clock)
        world.model.note_restore(backup_at)
        with world.open() as j:
            j.admin.confirm_restored(logs=[world.log_path], **SIGNED)
        for file in files:
            world.run_again(file)
        with world.open() as j:
            j.admin.release(**SIGNED)
            world.model.require(not j.admin.status().held_streams, "still held although all files have been run again")
