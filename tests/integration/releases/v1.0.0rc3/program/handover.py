"""Jobs that an old release of a service could not read. It has handed three over to a busy worker, and parked one."""

import subprocess
from dataclasses import dataclass, make_dataclass

import journal
from common import *
from journal.testing import fast_forward

OldOrder = make_dataclass("Order", [("cents", int)])
NewOrder = make_dataclass("Order", [("cents", int), ("coupon", int, 0)])


@dataclass
class Opened:
    pass


@dataclass
class Closed:
    pass


def count(tx: journal.Transaction) -> None:
    tx.load("till")
    tx.append("till", Opened())


def release(order_type, answer_type, events):
    state = journal.Reducer(int, lambda number, event: number + 1, int)
    app = journal.App(LOCATION, events=events, state=state, concurrency=1, **OPTIONS)

    @app.effect
    def charge(cents: int) -> str:
        return send(f"charge {cents}")

    @app.handler
    def bill(order: order_type) -> str:
        return charge(0 if order == "free" else order.cents - getattr(order, "coupon", 0))

    @app.handler
    def approve() -> str:
        return str(app.wait_for("answer", returns=answer_type))

    return app, bill, approve


def declare_reopen(app):
    @app.handler
    def reopen() -> int:
        return len(app.journal.execute(count))

    return reopen


new, bill, approve = release(NewOrder | str, str, Opened | Closed)


@new.handler
def occupy() -> None:
    hang()


def run_old_release():
    old, _, _ = release(OldOrder, bool, Opened | make_dataclass("Counted", []))
    declare_reopen(old).submit(id="1")
    old.recover()
    old.close()


def start():
    if sys.argv[-1] == "old":
        return run_old_release()
    new.journal.append("till", Closed(), op_id="1")
    occupy.submit(id="1")
    with new.worker(0):
        until(lambda: hanging)
        bill.submit(NewOrder(1000, 300), id="coupon")
        bill.submit("free", id="free")
        approve.submit(id="1").deliver("answer", "later")
        subprocess.run([sys.executable, *sys.argv, "old"], check=True)
        kill()


def finish():
    declare_reopen(new)
    fast_forward(new, clock)
    new.close()
