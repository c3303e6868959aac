"""Random actions on a few sagas, and then a healthy provider and an operator who retries whatever is left."""

import random
from collections import Counter
from contextlib import suppress
from datetime import timedelta

import journal
from journal import NotPerformed, Refused, Saga, Step, Undo, Wait
from journal.errors import (
    CompactedCursorError,
    EffectConflictError,
    InvalidCompactionError,
    NotStartedError,
    StateErasedError,
)
from journal.testing import ManualClock

BY = {"actor": "ann", "reason": "ticket 7"}
IDS = ("1", "2", "3")
ACTIONS_PER_HISTORY = 24
REPAIRS_MAX = 6
"""Each of a saga's steps and undos may need one."""
HOUR = timedelta(hours=1)
UNDOS = {"reserve": "release", "charge": "refund"}
REFUSALS = (
    ValueError,
    Refused,
    NotStartedError,
    StateErasedError,
    EffectConflictError,
    InvalidCompactionError,
)
WEIGHTS = {
    **dict.fromkeys(("start", "run", "answer", "park", "forget"), 3),
    **dict.fromkeys(("cancel", "abandon", "retry", "resolve", "dismiss_event", "dismiss_stream", "resend_stream"), 1),
    **dict.fromkeys(("pause", "rewind", "move", "save", "delete", "erase", "erase_result", "reset"), 1),
    **dict.fromkeys(("compact", "prune"), 2),
    "remedy": 1,
    "work": 10,
}
SITUATIONS = (*WEIGHTS, "refused", "done", "undone", "abandoned", "listed", "dropped undo", "forgotten")


class Declined(Exception):
    pass


def run_history(seed, location):
    """Run a history, and return how often each situation has occurred."""
    history = History(seed)
    with journal.open(location, create=True, state=history.saga.reducer, clock=history.clock) as history.j:
        history.act("start", IDS[0])
        for name in history.random.choices(list(WEIGHTS), list(WEIGHTS.values()), k=ACTIONS_PER_HISTORY):
            history.act(name, history.random.choice(IDS))
        history.repair()
        history.check_books()
    return history.counts


class History:
    """Has a method for each action in `WEIGHTS`, which takes the ID of a saga.

    Attributes:
        books: The requests that have had an effect, each with its saga's ID.
        statuses: The last status that each saga was seen to have.
        dropped: For each abandoned saga, the undos that `abandon` has named.
        stopped: The positions of the events that the worker has left unfinished at some time.
        was_reset: The sagas that were reset, and which therefore aren't started again.
    """

    def __init__(self, seed):
        self.random, self.clock, self.j = random.Random(seed), ManualClock(), None
        self.counts, self.books, self.trace = Counter(), Counter(), []
        self.statuses, self.dropped, self.was_reset = {}, {}, set()
        self.stopped, self.is_healthy = [], False
        steps = [Step(name, self.request(name), undo=Undo(self.request(undo))) for name, undo in UNDOS.items()]
        steps += [Wait("review", timeout=12 * HOUR), Step("ship", self.request("ship"), undo="impossible")]
        self.saga = Saga("order", dict, steps, permanent=Declined)

    def request(self, name):
        def send(saga, *_):
            fault = None if self.is_healthy else self.random.choices([None, "down", "lost", "no"], [12, 3, 1, 1])[0]
            if fault in ("down", "no"):
                raise NotPerformed("down") if fault == "down" else Declined()
            self.books[saga.id, name] += 1
            if saga.id in self.dropped:
                self.trace.append("sent after abandon")
            if fault == "lost":
                raise TimeoutError
            return name

        return send

    def act(self, name, order):
        self.trace.append(f"{name} {order}")
        try:
            getattr(self, name)(order)
        except REFUSALS as error:
            self.counts["refused"] += 1
            self.check(name != "work", f"the worker raised {error!r}")
        else:
            self.counts[name] += 1
        self.observe()

    def observe(self):
        """Check that a saga only leaves the list by ending."""
        listed = {state.id: state.status for state in self.saga.unfinished(self.j)}
        for order, status in self.statuses.items():
            if order not in listed and status not in ("done", "undone", "abandoned"):
                listed[order] = self.read_ending(order)
        self.statuses |= listed

    def read_ending(self, order):
        state = None
        with suppress(StateErasedError):
            state = self.saga.get(self.j, order)
        self.check(state is not None and state.status in ("done", "undone", "abandoned"), f"saga {order} was lost")
        return state.status

    def check(self, condition, violation):
        assert condition, f"{violation} after {', '.join(self.trace)}"

    # The application

    def start(self, order, method="start"):
        if order not in self.was_reset:
            try:
                getattr(self.saga, method)(self.j, order, {})
            except CompactedCursorError:  # `run` has found its cursor deleted. This is what the error advises.
                self.j.save_cursor("order", self.j.store.floor(None))
            self.statuses.setdefault(order, "running")

    def run(self, order):
        self.start(order, "run")

    def work(self, _):
        self.clock.advance(self.random.choice([0, 2, 5]) * HOUR)
        self.stopped += [each.position for each in self.saga.recover(self.j).left]

    def answer(self, order):
        self.saga.answer(self.j, order, "review")

    def cancel(self, order):
        self.saga.cancel(self.j, order)

    # The operator

    def abandon(self, order):
        self.dropped.setdefault(order, self.saga.abandon(self.j, order, **BY).undos)

    def choose_event(self):
        return self.random.choice(self.stopped[-3:] or [1])

    def park(self, _):
        self.j.admin.park_event("order", self.choose_event(), force=True, **BY)

    def retry(self, _):
        self.j.admin.retry_consumer("order", position=self.choose_event(), **BY)

    def dismiss_event(self, _):
        self.j.admin.dismiss_event("order", self.choose_event(), **BY)

    def dismiss_stream(self, order):
        self.j.admin.dismiss_stream("order", f"order/{order}", force=True, **BY)

    def resend_stream(self, order):
        self.j.admin.resend_stream("order", f"order/{order}", **BY)

    def remedy(self, _):
        """Take an offer to drop some work, which must not be refused because of an open saga."""
        offers = (remedy for problem in self.j.admin.status().problems for remedy in problem.remedies)
        for offer in offers:
            if offer.action in ("dismiss_event", "dismiss_stream", "move_cursor"):
                try:
                    getattr(self.j.admin, offer.action)(**offer.arguments, **BY)
                except ValueError as error:
                    self.check("still open" not in str(error), f"{offer} was refused")
                return

    def resolve(self, order):
        """Record the truth about each of a saga's effects whose outcome is unknown."""
        for record in list(self.j.effects(prefix=(f"order/{order}",))):
            if record.phase in ("uncertain", "intent"):
                _, kind, step = record.key
                name = UNDOS[step] if kind == "undo" else step
                outcome = journal.Accepted(name) if self.books[order, name] else NotPerformed("checked")
                self.j.admin.resolve(record.key, outcome, **BY)

    def pause(self, _):
        self.j.admin.pause("order", **BY)
        self.saga.recover(self.j)
        self.j.admin.resume("order", **BY)

    def rewind(self, _):
        self.j.admin.move_cursor("order", self.j.store.floor(None), force=True, **BY)

    def move(self, _):
        self.j.admin.move_cursor("order", "end", force=True, **BY)

    def save(self, _):
        self.j.save_cursor("order", self.j.head())

    def delete(self, _):
        self.j.admin.move_cursor("order", None, force=True, **BY)

    # Upkeep

    def erase(self, order):
        self.j.admin.erase_stream(f"order/{order}", **BY)

    def erase_result(self, order):
        self.j.admin.erase_effect((f"order/{order}", "step", "charge"), **BY)

    def reset(self, order):
        self.j.store.reset(f"order/{order}", past_failures=True)
        if order in self.statuses:
            self.was_reset.add(order)

    def compact(self, order):
        forced = self.random.choice([{}, {"past_state": True}, {"past_cursors": ["order"], "past_failures": True}])
        self.j.store.compact(f"order/{order}", self.j.load(f"order/{order}").cursor, **forced)

    def prune(self, _):
        self.j.store.prune_effects(older_than=timedelta(0))

    def forget(self, _):
        self.clock.advance(2 * HOUR)
        result = self.j.store.forget_events("order/", older_than=HOUR, with_streams=True, past_failures=True)
        self.counts["forgotten"] += result.events

    # The end

    def repair(self):
        """Let every saga end, which needs no more than resolutions, retries and time."""
        self.is_healthy = True
        self.counts["listed"] += len(self.saga.unfinished(self.j))
        for _ in range(REPAIRS_MAX):
            if not self.saga.unfinished(self.j):
                return
            for order in IDS:
                with suppress(*REFUSALS):
                    self.resolve(order)
            for problem in self.j.admin.status().problems:
                if problem.reason in ("parked", "retry-failed"):
                    self.j.admin.retry_consumer("order", position=problem.position, **BY)
            self.clock.advance(96 * HOUR)
            self.saga.recover(self.j)
            self.observe()
        self.check(not self.saga.unfinished(self.j), f"{self.saga.unfinished(self.j)} can't end")

    def check_books(self):
        self.check(max(self.books.values(), default=1) == 1, f"something was sent twice: {self.books}")
        self.check("sent after abandon" not in self.trace, "an abandoned saga went on")
        for order, status in self.statuses.items():
            self.counts[status] += 1
            sent = {name for each, name in self.books if each == order}
            owed = {f"undo {step}" for step, undo in UNDOS.items() if step in sent and undo not in sent}
            if status == "done":
                self.check(sent == {*UNDOS, "ship"}, f"saga {order} is done with {sent}")
            elif status == "undone":
                self.check(not owed and "ship" not in sent, f"saga {order} is undone with {sent}")
            else:
                self.counts["dropped undo"] += len(owed)
                self.check(
                    order in self.dropped and owed <= set(self.dropped[order]), f"saga {order} has dropped {owed}"
                )
