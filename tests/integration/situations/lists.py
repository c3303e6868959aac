"""A script that pays and mails each row of a list, and the ways in which a row can be left over."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import journal
from tests.integration.situations.service import NAME
from tests.integration.situations.troubles import DeclinedError
from tests.support.operators import BY

RIGHT = {"ann": {"cents": 1}, "bob": {"cents": 2}}
PAID = [("pay", "ann"), ("mail", "ann"), ("pay", "bob"), ("mail", "bob")]
FOR_CONSUMERS = ("recover()", "start the consumer", "park this", "park the", "--force", "any undo", "Dismiss its")


class Script:
    """Pays and mails each row. `trouble` is what happens to the payment for bob, and `books` has what was done."""

    def __init__(self, service):
        self.service = service
        self.j = service.j
        self.clock = service.clock
        self.books = []
        self.trouble = None
        self.options = {}
        self.report = None

    def run(self, rows, trouble=None):
        self.trouble = trouble
        self.clock.advance(timedelta(minutes=1))
        self.report = self.j.run_rows(NAME, rows, intents=self.intents, max_sleep=0)

    def intents(self, row):
        if row.data is not None:
            request = row.data["cents"]
            for key in (("pay", row.id), ("mail", row.id)):
                yield journal.Intent(
                    key, partial(self.send, key), request=request, permanent=DeclinedError, **self.options
                )

    def send(self, key):
        trouble = self.trouble if key == ("pay", "bob") else None
        if trouble in (None, "answer lost"):
            self.books.append(key)
        if trouble == "declined":
            raise DeclinedError("the account is closed")
        if trouble == "down":
            raise journal.NotPerformed("the bank is down")
        if trouble:
            raise TimeoutError(trouble)

    def park(self):
        self.run(RIGHT, "down")
        self.j.admin.park_event(NAME, self.report.left[0].position, **BY)


class Bank:
    """Pays each row, but rejects them all while its account `is_empty`. It never deduplicates."""

    def __init__(self, j, clock, names):
        self.j, self.clock = j, clock
        self.rows = dict.fromkeys(names, 1)
        self.is_empty = True
        self.errors = {}
        self.paid = []

    def run(self, **options):
        self.clock.advance(timedelta(minutes=1))
        return self.j.run_rows(NAME, self.rows, intents=self.intents, max_sleep=0, **options)

    def intents(self, row):
        if row.data is not None:
            yield journal.Intent(("pay", row.id), partial(self.pay, row), request=row.data, permanent=DeclinedError)

    def pay(self, row):
        if row.id in self.errors:
            raise self.errors[row.id]
        if self.is_empty:
            raise DeclinedError("402 insufficient funds")
        self.paid.append((row.id, row.data))


def leave_out(script):
    script.run(RIGHT, "down")
    script.run({"ann": RIGHT["ann"]})


def change(script):
    script.run(RIGHT)
    script.run(RIGHT | {"bob": {"cents": 3}})


def time_out(script, trouble, **options):
    script.options = options
    script.run(RIGHT, trouble)
    script.run(RIGHT)  # With `max_sleep=0`, only the next run records that it's uncertain.


def pay_by_hand(script):
    script.run(RIGHT, "declined")
    script.j.admin.resolve(("pay", "bob"), journal.Accepted(None), **BY)
    script.books.append(("pay", "bob"))


def park(script, rows):
    script.park()
    script.run(rows)


def dismiss_and_edit(script):
    script.park()
    script.j.admin.dismiss_event(NAME, script.report.left[0].position, **BY)
    script.run(RIGHT | {"bob": {"cents": 2, "note": "edited"}})


def fail_for_an_hour(script):
    for _ in range(12):
        script.clock.advance(timedelta(minutes=5))
        script.run(RIGHT, "down")


@dataclass(frozen=True)
class Case:
    """How bob's row gets into a state, the actions that are then offered, and the rows that put it right."""

    state: str
    stage: Callable
    offers: tuple[str, ...] = ()
    rows: dict | None = None

    @property
    def needs_operator(self):
        return self.state != "waiting"

    def run(self, service):
        """Stage the case, and check that the report agrees with it."""
        script = Script(service)
        self.stage(script)
        assert [(row.id, row.state) for row in script.report.left] == [("bob", self.state)]
        assert (script.report.exit_status == 1) == self.needs_operator


EDITED = RIGHT | {"bob": {"cents": 2, "note": "edited"}}
SHOW, RESOLVE, DECIDE = ("describe_effect",), ("resolve", "resolve"), ("dismiss_stream", "retry_consumer")
DISMISS = ("dismiss_stream",)
CASES = {
    "provider is down": Case("waiting", lambda script: script.run(RIGHT, "down")),
    "left out": Case("missing", leave_out, DISMISS),
    "declined": Case("rejected", lambda script: script.run(RIGHT, "declined"), DISMISS + SHOW, EDITED),
    "edited after its payment": Case("changed", change, SHOW),
    "answer lost": Case("uncertain", partial(time_out, trouble="answer lost"), RESOLVE),
    "request lost": Case("uncertain", partial(time_out, trouble="request lost"), RESOLVE),
    "continued": Case("uncertain", partial(time_out, trouble="request lost", on_uncertain="continue"), RESOLVE),
    "parked": Case("parked", partial(park, rows=RIGHT), DECIDE),
    "parked and edited": Case("parked", partial(park, rows=EDITED), DECIDE, EDITED),
    "dismissed and edited": Case("parked", dismiss_and_edit, DECIDE, EDITED),
    "column is missing": Case("stuck", lambda script: script.run(RIGHT | {"bob": {}})),
    "keeps failing": Case("stuck", fail_for_an_hour, SHOW),
}


def leave_twelve(service):
    """Leave rows in each state. Three are parked before their payment, and one before its mail."""
    down, lost = journal.NotPerformed("the bank is down"), TimeoutError("no answer")
    errors = {("pay", name): down for name in ("ann", "bob", "cem", "eva", "fay")} | {("mail", "dan"): down}
    errors |= {("pay", "gus"): lost, ("mail", "hal"): lost}
    errors |= {("pay", name): DeclinedError("the account is closed") for name in ("ida", "jon")}
    rows = {name: {"cents": 1} for _, name in errors} | {"kim": {"cents": 1}, "lea": {}}

    def send(key):
        if key in errors:
            raise errors[key]

    def intents(row):
        for key in (("pay", row.id), ("mail", row.id)):
            yield journal.Intent(key, partial(send, key), request=row.data["cents"], permanent=DeclinedError)

    run = partial(service.j.run_rows, NAME, intents=intents, max_sleep=0)
    for row in run(rows).left:
        if row.id in ("ann", "bob", "cem", "dan"):
            service.j.admin.park_event(NAME, row.position, **BY)
    del rows["fay"]
    service.wait(minutes=1)
    assert len(run(rows | {"kim": {"cents": 2}}).left) == 12
