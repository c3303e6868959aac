"""What may be sent, and what a report has to say. The model never reads the journal."""

from dataclasses import dataclass, field
from typing import Any

from tests.faults.operations.lists.script import Sync


class ViolationError(AssertionError):
    pass


@dataclass
class Row:
    """What the files, the providers and the operator know about one row.

    Attributes:
        data: Its data in the last file that had it, or `None` if it was removed.
        change: How often it has changed.
        changed_at: When the file with its last change was saved.
        rejected_change: The last change for which a provider has answered with a rejection.
        rejected_at: When that request was sent.
        has_lost_rejection: Whether a restore has lost a rejection that no report has shown since. The logs don't say
            which version it was for, so the journal records it for the first one that gets as far as the effect.
        unanswered: The providers that have left a request unanswered, which nothing has cleared up since.
        is_doubted: Whether the journal may be unsure about it. After a kill, that needs no request at all.
        requested_at: When a provider was last sent a request for it.
        has_lost_request: Whether a restore has lost the record of such a request.
        is_restored: Whether it was stored before a restore.
        may_lack_history: Whether upkeep has run since a provider carried out a request for it.
        hold: "parked" or "dismissed", if an operator has stopped it.
    """

    data: Any = None
    change: int = 0
    changed_at: float = 0
    rejected_change: int = 0
    rejected_at: int = 0
    has_lost_rejection: bool = False
    unanswered: set = field(default_factory=set)
    is_doubted: bool = False
    requested_at: int = 0
    has_lost_request: bool = False
    is_restored: bool = False
    may_lack_history: bool = False
    hold: str | None = None


class Model:
    """Collects violations instead of raising them, because the journal would catch an exception from an effect.

    Attributes:
        given: The rows of the current run, including those that it removes.
        has_seen_fault: Whether a request or lookup of the current run has failed.
    """

    def __init__(self, program):
        self.rows = {}
        self.given = {}
        self.has_seen_fault = False
        self.violations = []
        self._program = program
        self._is_sync = isinstance(program, Sync)
        self._was_unanswered = {}
        self._exported_at = 0  # the date of the newest file that claimed to have every row
        self._has_versions = self._is_sync and program.has_version

    def require(self, condition, violation, *details):
        if not condition:
            self.violations.append(f"{violation}: {' '.join(map(str, details))}")

    # Files

    def is_outdated(self, file):
        """Return whether a file would undo a change from a newer one, or differs from a newer complete export."""
        return any(max(row.changed_at, self._exported_at) > file.saved_at for _, row, _ in self._changes(file))

    def begin_run(self, file, *, is_new):
        """Note a file. It changes nothing if it is outdated, or is only given again after a restore."""
        self.has_seen_fault = False
        self.given = self._with_removals(file)
        for row_id, row, data in self._changes(file) if is_new else ():
            row.data, row.change, row.changed_at = data, row.change + 1, file.saved_at
            self.rows[row_id] = row
        if self._program.remove_missing:
            self._exported_at = max(self._exported_at, file.saved_at)

    def _with_removals(self, file):
        return dict.fromkeys(self.rows if self._program.remove_missing else ()) | file.rows

    def _changes(self, file):
        rows = [(row_id, self.rows.get(row_id, Row()), data) for row_id, data in self._with_removals(file).items()]
        return [(row_id, row, data) for row_id, row, data in rows if row.data != data or not row.change]

    def doubt_unfinished_rows(self, finished):
        for row_id in self.rows.keys() - finished:
            self.rows[row_id].is_doubted = True

    def note_restore(self, backup_at):
        self.doubt_unfinished_rows(finished=set())
        for row in self.rows.values():
            row.has_lost_request = row.requested_at >= backup_at
            row.has_lost_rejection = row.rejected_at >= backup_at
            row.is_restored = True
            if row.has_lost_request:  # Until its row asks for it again, only the status lists a lost attempt.
                row.unanswered.clear()

    def note_upkeep(self):
        for row_id, row in self.rows.items():
            row.may_lack_history = any(each.entries(row_id) for each in self._program.providers.values())

    # Requests

    def note_request(self, provider, row_id, payload, at):
        """Check a request before it is sent, and return the number of its row's change."""
        row, request = self.rows[row_id], (provider.name, row_id, payload)
        self.require(row_id in self.given, "sent unasked", *request)
        self.require(row.hold is None, "sent although an operator has stopped it", *request)
        self.require(self.given.get(row_id, row.data) == row.data, "sent stale", *request)
        self.require(self._is_current(provider, row, payload), "sent stale", *request)
        if provider.name == "mailer":
            self.require(self._is_paid(row_id), "mailed without its payout", *request)
        self._was_unanswered[row_id] = provider in row.unanswered
        row.unanswered.add(provider)
        row.requested_at = at
        return row.change

    def note_answer(self, provider, row_id, answer):
        """Note "done", "rejected" or "refused". A refusal says nothing about the requests before it."""
        row = self.rows[row_id]
        row.is_doubted |= self._was_unanswered[row_id]
        if answer == "done" or not self._was_unanswered[row_id]:
            row.unanswered.discard(provider)
        if answer == "rejected":
            row.rejected_change, row.rejected_at = row.change, row.requested_at

    def check_entry(self, provider, entry):
        """Check a request that a provider is about to carry out."""
        earlier = [each.change for each in provider.entries(entry.row_id)]
        self.require(entry.change not in earlier if self._is_sync else not earlier, "sent twice", provider.name, entry)
        self.require(entry.change >= max(earlier, default=0), "overwritten by an older version", entry)

    def _is_current(self, provider, row, payload):
        return payload == (self._program.payload(provider, row.data) if is_complete(row.data) else None)

    # The books

    def is_done(self, row_id):
        """Return whether everything has happened that the row's latest version asks for."""
        row = self.rows[row_id]
        if self._has_versions:
            return any(each.change == row.change for each in self._program.crm.entries(row_id)[-1:])
        if self._is_sync:
            return self._books_match(row_id, row.data)
        return row.data is None or (self._is_paid(row_id) and bool(self._program.mailer.entries(row_id)))

    def _is_paid(self, row_id):
        bank = self._program.bank
        return any(self._is_current(bank, self.rows[row_id], each.payload) for each in bank.entries(row_id))

    def was_paid_differently(self, row_id):
        has_payout = not self._is_sync and self._program.bank.entries(row_id)
        return bool(has_payout) and is_complete(self.rows[row_id].data) and not self._is_paid(row_id)

    def has_unsendable_edit(self, row_id):
        """Return whether a sync whose key lacks the version has used up that key for an earlier version.

        Changing the row back makes that harmless, but only until upkeep may have deleted what was sent.
        """
        if not self._is_sync or self._program.has_version:
            return False
        row = self.rows[row_id]
        is_used_up = any(each.change != row.change for each in self._program.crm.entries(row_id))
        return is_used_up and (row.may_lack_history or not self.is_done(row_id))

    def _books_match(self, row_id, data):
        """Compare the books with a row of a file. Removing a payout takes nothing back, and nor does a new address."""
        program = self._program
        if data is None and not self._is_sync:
            return True
        if data is not None and not is_complete(data):
            return False
        if self._is_sync:
            return [each.payload for each in program.crm.entries(row_id)[-1:]] == [program.payload(program.crm, data)]
        payouts = [each.payload for each in program.bank.entries(row_id)]
        return payouts == [program.payload(program.bank, data)] and len(program.mailer.entries(row_id)) == 1

    def _check_books(self):
        """Check what the exit status 0 promises about the file. An operator has taken over each dismissed row."""
        for row_id, data in self.given.items():
            is_right = self.rows[row_id].hold == "dismissed" or self._books_match(row_id, data)
            self.require(is_right, "the exit status is 0, but the books differ from the file", row_id, data)

    # Reports

    def check_report(self, report, *, is_calm):
        """Check a report. A calm run has no limit on its time, and begins long after the last fault."""
        left = {each.id: each for each in report.left}
        self.require(len(left) == len(report.left), "reported twice", report)
        self.require(left.keys() <= self.rows.keys(), "reported an unknown row", report)
        exit_status = 1 if any(each.needs_operator for each in report.left) else 75 if left else 0
        self.require(report.exit_status == exit_status, "wrong exit status", report)
        if report.exit_status == 0:
            self._check_books()

        for row_id, row in self.rows.items():
            item = left.get(row_id)
            state = item and item.state
            if state == "rejected" and row.has_lost_rejection:
                row.rejected_change, row.has_lost_rejection = row.change, False
            states = self._true_states(row_id, is_calm=is_calm and not self.has_seen_fault)
            # The logs only have digests, so a person has to compare a changed request with the provider's books.
            if row.has_lost_request and differs_from_logs(item):
                states.append("stuck")
            self.require(state in states, "wrong state" if item else "not reported", item or row_id, "not in", states)
            if item:
                self.require(item.needs_operator == (state != "waiting"), "wrong alarm", item, item.needs_operator)
            if state in (None, "rejected") and row.hold is None:
                # If a removed row comes back, the old logs may still name its effects.
                row.is_doubted = row.is_restored and row.data is None
                row.unanswered.clear()

    def _true_states(self, row_id, *, is_calm):
        """Return the states that are true of a row. `None` means that the report may leave it out."""
        row, is_done = self.rows[row_id], self.is_done(row_id)
        is_doubted = row.is_doubted or bool(row.unanswered)
        # Only a person can find out what has become of such a request, and no other state may hide that.
        is_unknown = any(not provider.has_lookup for provider in row.unanswered)
        # While its key lives, giving the row again clears that up too, and removing the row makes it uncertain.
        can_ask_again = all(provider.remembers_key(row_id) for provider in row.unanswered if not provider.has_lookup)
        is_open = is_doubted or not is_done
        is_broken = row.data is not None and not is_complete(row.data)
        cannot_be_sent = (is_open and is_broken) or self.has_unsendable_edit(row_id)
        truths = {
            None: not is_unknown and (row.hold == "dismissed" or is_done),
            "waiting": (is_open or cannot_be_sent) and not is_calm,
            "stuck": (is_open and not is_calm) or (cannot_be_sent and row_id in self.given),
            "missing": is_open and can_ask_again and row_id not in self.given,
            "rejected": not is_done and not is_unknown and row.rejected_change == row.change,
            "changed": self.was_paid_differently(row_id),
            "uncertain": is_doubted,
            "parked": row.hold is not None,
        }
        return [state for state, is_true in truths.items() if is_true]

    def check_end(self, wanted):
        """Check that the books have what the list asks for."""
        for row_id, row in self.rows.items():
            self.require(row.data == wanted.get(row_id) or row_id not in wanted, "the list was not given", row_id)
            self.require(row.hold == "dismissed" or self.is_done(row_id), "never happened", row_id, row)


def differs_from_logs(item):
    return item is not None and "the old logs show another request" in (item.error or "")


def is_complete(data):
    """Return whether a row has the columns that the programs need."""
    return data is not None and "cents" in data
