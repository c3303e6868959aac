"""Two scripts with fake providers. One pays and mails each row once, and the other pushes each change to a CRM."""

from datetime import timedelta
from functools import partial

import pytest

from journal import Intent, NotPerformed, current_attempt
from tests.support.stubs import Crash

BY = {"actor": "eve", "reason": "checked"}
HOUR = 3600 * 10**9
DEFERRED = partial(NotPerformed, "try later")


class Rejected(Exception):
    pass


def payout(cents=100, *, account="open", email="old@example.com"):
    """Return a row's data. The bank rejects the account "closed", and the mail server any address that ends in "@"."""
    return {"account": account, "cents": cents, "email": email}


def file_of(ids, cents=100):
    return {each: payout(cents) for each in ids}


def states(report):
    """Return the state of each row that is left, and check that no row is listed twice."""
    found = {row.id: row.state for row in report.left}
    assert len(found) == len(report.left)
    return found


class Script:
    """Runs a list an hour after its last run.

    Attributes:
        before: Maps an action and a row's ID to a function that is called before each such request has its effect.
            If it returns an exception, the request raises that.
        after: The same, for the moment after the effect.
        requests: The action and the row's ID of each request, even if it has failed.
        seen: Each `Row` that `intents` was called with.
    """

    name = "list"

    def __init__(self, open_journal, clock):
        self.clock, self._open_journal = clock, open_journal
        self.j = open_journal()
        self.before, self.after = {}, {}
        self.requests, self.lookups, self.seen = [], [], []

    @property
    def now(self):
        return self.clock.now / 1e9

    def reopen(self, *location, **options):
        self.j.close()
        self.j = self._open_journal(*location, **options)

    def run(self, rows, **options):
        self.clock.advance(HOUR)
        return self.j.run_rows(self.name, rows, **{"intents": self.intents, "max_sleep": 0} | options)

    def left(self, rows, **options):
        return states(self.run(rows, **options))

    def preview(self, rows, **options):
        return self.j.preview_rows(self.name, rows, **options)

    def fail(self, rows, when, request, error=DEFERRED, **options):
        """Run the list once while a request fails, "before" or "after" it has its effect."""
        getattr(self, when)[request] = error
        try:
            return self.run(rows, **options)
        finally:
            del getattr(self, when)[request]

    def kill(self, rows, when, request):
        with pytest.raises(Crash):
            self.fail(rows, when, request, Crash)
        self.reopen()

    def refusal(self, rows, error=ValueError, **options):
        """Check that a preview and a run raise the same error and do nothing, and return its message."""
        before = self.j.head(), self.j.admin.consumers() == [], list(self.requests)
        with pytest.raises(error) as previewed:
            self.preview(rows, **options)
        with pytest.raises(error) as caught:
            self.run(rows, **options)
        assert (self.j.head(), self.j.admin.consumers() == [], self.requests) == before
        assert str(previewed.value) == str(caught.value)
        return str(caught.value)

    def _request(self, action, row, perform):
        self.requests.append((action, row.id))
        _interfere(self.before.get((action, row.id)))
        perform()
        _interfere(self.after.get((action, row.id)))
        return action


def _interfere(fault):
    if fault is not None and isinstance(error := fault(), BaseException):
        raise error


class Payouts(Script):
    """`paid` has the ID and the cents of each payout that was made, and `mailed` the ID and address of each mail."""

    name = "payouts"

    def __init__(self, open_journal, clock):
        super().__init__(open_journal, clock)
        self.paid, self.mailed = [], []
        self.bank_has = "lookup"  # or "keys", or "nothing"
        self._keys = set()

    def intents(self, row):
        self.seen.append(row)
        return [] if row.data is None else [self.pay(row), self.mail(row)]

    def pay(self, row, **options):
        guarantees = {
            "lookup": {"reconcile": partial(self._find, row.id)},
            "keys": {"idempotent": timedelta(hours=23)},
            "nothing": {},
        }
        return Intent(
            ("pay", row.id),
            partial(self._request, "pay", row, partial(self._pay, row)),
            request={"reference": row.id, "account": row.data["account"], "cents": row.data["cents"]},
            permanent=Rejected,
            provider="bank",
            **guarantees[self.bank_has] | options,
        )

    def mail(self, row, **options):
        send = partial(self._request, "mail", row, partial(self._mail, row))
        return Intent(("mail", row.id), send, permanent=Rejected, provider="mail", **options)

    def _pay(self, row):
        if row.data["account"] == "closed":
            raise Rejected("the account is closed")
        key = current_attempt().idempotency_key
        if self.bank_has != "keys" or key not in self._keys:
            self._keys.add(key)
            self.paid.append((row.id, row.data["cents"]))

    def _find(self, row_id):
        self.lookups.append(row_id)
        if row_id not in dict(self.paid):
            raise NotPerformed("no such payout")
        return "pay"

    def _mail(self, row):
        if row.data["email"].endswith("@"):
            raise Rejected("no such address")
        self.mailed.append((row.id, row.data["email"]))


class Sync(Script):
    """`pushed` has the ID and the data of each push. The CRM remembers idempotency keys, and rejects the data "bad"."""

    name = "crm"

    def __init__(self, open_journal, clock):
        super().__init__(open_journal, clock)
        self.pushed = []
        self._keys = set()

    def intents(self, row):
        self.seen.append(row)
        push = partial(self._request, "push", row, partial(self._push, row))
        yield Intent(("push", row.id, row.version), push, reconcile=self._find, permanent=Rejected, provider="crm")

    def _push(self, row):
        if row.data == "bad":
            raise Rejected("invalid contact")
        if (key := current_attempt().idempotency_key) not in self._keys:
            self._keys.add(key)
            self.pushed.append((row.id, row.data))

    def _find(self):
        if current_attempt().idempotency_key not in self._keys:
            raise NotPerformed("no such update")
        return "push"
