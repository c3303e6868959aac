"""A saga of orders, whose provider keeps books and can be made to fail."""

import threading
from datetime import timedelta
from functools import partial

import journal
from journal import NotPerformed, Saga, Step, Undo, Wait
from journal.testing import ManualClock

STREAM = "order/7"
ORDER = {"customer": "ann"}
DONE = ["reserve", "charge", "ship", "invoice", "thank"]
UNDONE = ["reserve", "charge", "refund", "release", "apologize"]


class Declined(Exception):
    pass


class Provider:
    """Never deduplicates, so that each repeat shows in its `books`.

    Attributes:
        troubles: By the name of a request: "down", "declined", "timeout" or "unstorable". The last two perform it.
    """

    def __init__(self, **troubles):
        self.troubles = troubles
        self.books = []

    def send(self, name, *_):
        trouble = self.troubles.get(name)
        if trouble == "down":
            raise NotPerformed("unavailable")
        if trouble == "declined":
            raise Declined(f"no {name}")
        self.books.append(name)
        if trouble == "timeout":
            raise TimeoutError
        return object() if trouble == "unstorable" else name

    def find(self, name, *_):
        if name not in self.books:
            raise NotPerformed("not found")
        return name

    def saga(self, *, has_wait=False, lacks=None):
        """Return the saga. Only the reservation and its undo can be looked up."""

        def request(name):
            return partial(self.send, name)

        release = Undo(request("release"), reconcile=partial(self.find, "release"))
        steps = [
            Step("reserve", request("reserve"), reconcile=partial(self.find, "reserve"), undo=release),
            Step("charge", request("charge"), undo=Undo(request("refund"))),
            Wait("approval", timeout=timedelta(days=30), when=lambda _: has_wait),
            Step("ship", request("ship"), undo="impossible"),
            Step("invoice", request("invoice"), undo=None),
        ]
        return Saga(
            "order",
            dict,
            [step for step in steps if step.name != lacks],
            permanent=Declined,
            on_done=Step("thank", request("thank")),
            on_undone=Step("apologize", request("apologize")),
        )


def run_until_reserving(location):
    """Call `Saga.run` in a thread, and return during its first step, which hangs until the process is killed."""
    provider, is_reserving = Provider(), threading.Event()

    def hang(*_):
        is_reserving.set()
        threading.Event().wait()

    provider.send = hang
    saga = provider.saga()
    j = journal.open(location, state=saga.reducer, clock=ManualClock(), grace=0)
    threading.Thread(target=saga.run, args=(j, "7", ORDER), daemon=True).start()
    assert is_reserving.wait(60)
