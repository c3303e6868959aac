"""A fake provider for any step, and a saga that is bound to a journal of either API."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

from journal import NotPerformed, Saga, Step, Undo, Wait
from tests.support.async_adapter import LoopJournal

DAY = timedelta(days=1)
OPERATOR = {"actor": "ann", "reason": "ticket 7"}


class Declined(Exception):
    pass


@dataclass
class Order:
    cents: int = 100


@dataclass
class Basket:
    lines: list[str]


class Shop:
    """Builds steps, and lists the requests that have had an effect in `done`.

    `before` and `after` map a request's name to an exception or a function, which comes before or after its effect.
    The name of an item's request ends with that item, as in "hold a".
    """

    def __init__(self, open_journal, clock):
        self._open_journal, self._clock = open_journal, clock
        self._journal = None
        self.done, self.before, self.after, self.seen = [], {}, {}, {}

    def request(self, name):
        def send(saga, *result):
            label = name if saga.item is None else f"{name} {saga.item}"
            self.seen[label] = (saga, *result)
            _interfere(self.before.get(label))
            self.done.append(label)
            _interfere(self.after.get(label))
            return f"{label}-{saga.id}"

        return send

    def lookup(self, name):
        def find(saga, *_):
            if name not in self.done:
                raise NotPerformed("not found")
            return f"{name}-{saga.id}"

        return find

    def step(self, name, **options):
        """Return a step, whose undo is by default the request "un" + `name`."""
        options.setdefault("undo", Undo(self.request(f"un{name}")))
        return Step(name, self.request(name), **options)

    def notice(self, name, **options):
        return Step(name, self.request(name), **options)

    def release(self, *steps, input_type=Order, **options):
        """Open the journal again, for a saga with these steps. A string stands for a step with an undo."""
        steps = [self.step(each) if isinstance(each, str) else each for each in steps]
        saga = Saga("order", input_type, steps, permanent=Declined, **options)
        if self._journal is not None:
            self._journal.close()
        self._journal = self._open_journal(state=saga.reducer)
        return Orders(saga, self._journal, self._clock)

    def with_approval(self, **options):
        return self.release("charge", approval(**options), "ship")


def approval(**options):
    return Wait("approval", **{"timeout": DAY, **options})


def elsewhere(function, *arguments):
    """Call a function as another process would, outside the turn that is running."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


def _interfere(fault):
    if isinstance(fault, BaseException):
        raise fault
    if fault is not None:
        fault()


class Orders:
    """Has the methods of a saga, as blocking ones and without their first argument."""

    def __init__(self, saga, j, clock):
        self.saga, self.j, self._clock = saga, j, clock

    def __getattr__(self, name):
        method = getattr(self.saga, name)
        if isinstance(self.j, LoopJournal):  # A saga has to get the `AsyncJournal` itself.
            return self.j._method(partial(method, self.j._journal))
        return partial(method, self.j)

    def work(self, *, after=timedelta(0)):
        """Let some time pass, do all that is due, and return what is left."""
        self._clock.advance(int(after.total_seconds() * 1e9))
        return list(self.recover(max_sleep=0).left)

    def begin(self, value=None):
        """Start the saga "1", let the worker run it, and return what is left."""
        self.start("1", Order() if value is None else value)
        return self.work()

    @property
    def where(self):
        """The status and the step of the saga "1"."""
        state = self.get("1")
        return state.status, state.step
