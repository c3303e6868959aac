"""A shop on a `ManualClock`, whose worker `pass_time` plays."""

from datetime import timedelta
from functools import partial

from journal.testing import ManualClock, pass_time, pass_time_async
from tests.contract.sagas.shop import Shop
from tests.support.async_adapter import LoopJournal

SECOND, MINUTE, HOUR = timedelta(seconds=1), timedelta(minutes=1), timedelta(hours=1)


class PlayedShop(Shop):
    """`options` are those with which the next release opens the journal. Use `play` instead of `Orders.work`."""

    def __init__(self, open_journal):
        self.clock, self.options = ManualClock(), {}
        self._began_at = self.clock.now
        super().__init__(lambda **more: open_journal(clock=self.clock, **(more | self.options)), self.clock)

    @property
    def elapsed(self):
        return self.clock.now - self._began_at

    def play(self, orders, duration=timedelta(0), *more_sagas):
        j, arguments = orders.j, (self.clock, duration, orders.saga, *more_sagas)
        if isinstance(j, LoopJournal):
            j._method(partial(pass_time_async, j._journal))(*arguments)
        else:
            pass_time(j, *arguments)

    def timed(self, times, outcome=None):
        """Return a function that adds the elapsed time to a list, and then returns or raises `outcome`."""

        def call(*_):
            times.append(self.elapsed)
            if isinstance(outcome, Exception):
                raise outcome
            return outcome

        return call
