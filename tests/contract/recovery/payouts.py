"""A payout job whose rows can be corrected, and the bank that it pays through."""

from datetime import timedelta
from functools import partial

import journal
from journal import Intent, NotPerformed

BY = {"actor": "ann", "reason": "checked with the bank"}
KEY = ("pay", "bob")
GRACE = timedelta(seconds=61)


class RejectedError(Exception):
    """The bank has refused a payout for good."""


class Payouts:
    """Pays each stream once, and then mails a statement for the event.

    Attributes:
        trouble: What the bank does for an account: "rejects", "defers", "hangs", or pays and "loses" its answer.
        sent: The account of each request.
        paid: The accounts in the bank's books.
        mailed: The events whose statement was sent.
    """

    def __init__(self, j, clock):
        self.j = j
        self.clock = clock
        self.options = {}
        self.recover_options = {}
        self.is_lazy = False
        self.first_step = None
        self.trouble = {"closed": "rejects", "frozen": "rejects", "busy": "defers", "slow": "hangs", "far": "loses"}
        self.sent, self.paid, self.mailed, self.keys = [], [], [], []
        self._count = 0

    def add(self, account, stream="bob"):
        self._count += 1
        return self.j.append(stream, account, op_id=f"row-{self._count}").position

    def pay(self, account):
        self.sent.append(account)
        self.keys.append(journal.current_attempt().idempotency_key)
        trouble = self.trouble.get(account)
        if trouble == "rejects":
            raise RejectedError(account)
        if trouble == "defers":
            raise NotPerformed("try later")
        is_repeat = "idempotent" in self.options and account in self.paid
        if trouble != "hangs" and not is_repeat:
            self.paid.append(account)
        if trouble:
            raise TimeoutError("no answer")
        return account

    def find(self):
        if not self.paid:
            raise NotPerformed("no such payout")
        return self.paid[0]

    def is_corrected(self, event):
        return self.j.sequence(event.stream) > event.sequence

    def intents(self, event):
        options = {"request": event.data, "permanent": RejectedError} | self.options
        if options.pop("gives_up", False):
            options["give_up_if"] = partial(self.is_corrected, event)
        key = options.pop("key", KEY)
        send = partial(self.mailed.append, event.op_id)
        mail = Intent(event.effect_key("mail"), send, shared=True, idempotent="forever")
        intents = [Intent(key, partial(self.pay, event.data), **options), mail]
        if self.first_step:  # Its outcome can share a commit with the payout's intent.
            intents.insert(0, Intent(event.effect_key(self.first_step), list))
        return iter(intents) if self.is_lazy else intents

    def recover(self, cursor="payouts"):
        start = {"start": "beginning"} if isinstance(cursor, str) else {}
        return self.j.recover(cursor, intents=self.intents, **start, **self.recover_options)

    def stop_reason(self, cursor="payouts"):
        stop = self.recover(cursor).stopped
        return stop and stop.reason

    def conflict(self, cursor="payouts"):
        stop = self.recover(cursor).stopped
        assert stop is not None
        assert stop.reason == "conflict"
        return str(stop.error)

    def reject(self, account="closed"):
        """Add a row that fails permanently, and return its position."""
        position = self.add(account)
        assert self.recover().failed_permanently == 1
        return position

    def wait(self, duration):
        self.clock.advance(int(duration.total_seconds()) * 10**9)
