"""Enumerates what a subscription can lose, and takes the operator through the checklist after each loss."""

import contextlib
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from journal.errors import JournalBusyError
from tests.faults.operations.restores import checklist
from tests.faults.operations.restores.holds.service import COMMANDS, Service

STEPS = (*COMMANDS, "work", "cancel-timer")
"""The customer's requests, the service's timers and effects, and an operator's decision."""
CUSTOMER = "ann"
BYSTANDER = "bob"
OPERATOR: dict[str, Any] = {"actor": "operator", "reason": "restore"}


class ViolationError(AssertionError):
    pass


class History(NamedTuple):
    """The steps before and after the backup. With `orders_again`, a new order arrives before the confirmation."""

    saved: tuple[str, ...]
    lost: tuple[str, ...]
    orders_again: bool = False


def histories(length: int) -> Iterator[History]:
    """Yield the histories of up to `length` steps that start with an order, with a backup before any of their steps."""
    for count in range(length):
        for later_steps in itertools.product(STEPS, repeat=count):
            steps = ("order", *later_steps)
            for backup, orders_again in itertools.product(range(len(steps)), (False, True)):
                yield History(steps[:backup], steps[backup:], orders_again)


def run(history: History, directory: Path, target: str) -> str:
    """Run a history whose backup is restored to `target`. Return how the stream was released, if it was held."""
    with contextlib.ExitStack() as stack:
        service = Service(directory, stack, target)
        try:
            ending = _lose_and_restore(service, history)
            assert list(service.j.store.verify()) == []
        except Exception as error:
            error.add_note(f"in {history}")
            raise
        return ending


def _lose_and_restore(service: Service, history: History) -> str:
    service.request("cancel", BYSTANDER)  # This gives the backup a time, and the log a line.
    decided_at = None
    for step in history.saved:
        has_changed = _take(service, step)
        if has_changed and step == "cancel-timer":
            decided_at = service.j.head()
    service.back_up()
    # A decision appends no record. If it ends the backup and the stream then moves on, nothing shows that it survived.
    has_doubtful_decision = decided_at == service.j.head() and history.orders_again
    saved_charges = service.charges(CUSTOMER)
    changes = [_take(service, step) for step in history.lost]
    due_charges = service.due_charges(CUSTOMER)

    service.restore()
    if history.orders_again:
        service.request("order", CUSTOMER)
    service.j.admin.confirm_restored(logs=service.logs, actor="ann", reason="restored")
    if service.charges(CUSTOMER) != saved_charges:
        _require(service.admin.status().needs_operator, "green although a charge is missing")

    if not any(changes) and not has_doubtful_decision:
        _require(not service.admin.status().held_streams, "held although nothing was lost")
        ending = "not held"
    elif history.orders_again:
        ending = _keep_new_order(service)
    else:
        ending = _resubmit(service)

    if history.orders_again:  # The customer isn't refunded for the lost orders, and only owes the remaining ones.
        due_charges = list({*service.charges(CUSTOMER), *service.due_charges(CUSTOMER)})
    service.work(CUSTOMER)
    charges = service.charges(CUSTOMER)
    _require(sorted(charges) == sorted(due_charges), f"charged {charges} instead of {due_charges}")
    _check_end(service)
    return ending


def _take(service: Service, step: str) -> bool:
    """Take a step, and return whether it has changed the customer's events or timers."""
    before = _contents(service)
    if step == "work":
        service.work(CUSTOMER)
    elif step == "cancel-timer":
        for op_id in service.timer_ids(CUSTOMER):
            service.admin.cancel_timer(CUSTOMER, op_id, **OPERATOR)
    else:
        service.request(step, CUSTOMER)
    return _contents(service) != before


def _contents(service: Service) -> tuple[list[str], list[str]]:
    return service.event_ids(CUSTOMER), service.timer_ids(CUSTOMER)


def _resubmit(service: Service) -> str:
    """Repeat the lost requests and then the lost decisions, and try to release the stream before each of them."""
    service.close()  # A process can open an LMDB journal only once.
    losses = checklist.read_losses(service.location)
    requests = [loss for loss in losses if loss["state"] != "to decide"]
    decisions = [loss for loss in losses if loss["state"] == "to decide"]
    for index, loss in enumerate(requests):
        service.admin.release(**OPERATOR)
        _check_held(service)
        _check_order(service, requests[index:])
        _repeat(service, loss)
    _check_held(service)
    if not decisions:
        _require(service.admin.release(**OPERATOR).count == 1, "still held although all its requests are back")
        return "complete"

    service.admin.release(give_up=True, **OPERATOR)
    _check_held(service)
    for loss in decisions:
        if loss["op_id"] in service.timer_ids(CUSTOMER):  # A later request may have replaced the timer.
            service.admin.cancel_timer(CUSTOMER, loss["op_id"], **OPERATOR)
    service.admin.release([CUSTOMER], **OPERATOR)
    return "decided"


def _repeat(service: Service, loss: dict[str, Any]) -> None:
    if loss["kind"] == "timer event":
        service.admin.fire_timer(CUSTOMER, loss["op_id"], **OPERATOR)
    else:
        [repeat] = [request for key, request in service.requests.items() if key in loss["op_id"]]
        repeat()


def _check_order(service: Service, missing: list[dict[str, Any]]) -> None:
    """Try to resubmit each missing event but the first. The customer's stream must not accept any of them."""
    contents = _contents(service)
    events = [loss for loss in missing if loss["kind"] != "timer command"]
    for loss in events[1:]:
        with contextlib.suppress(JournalBusyError, LookupError):  # A missing request may have set the timer.
            _repeat(service, loss)
        _require(_contents(service) == contents, "accepted a lost event too early")


def _keep_new_order(service: Service) -> str:
    """Give up the lost requests. That must not release the stream, whose new order may repeat one of them."""
    service.admin.release(give_up=True, **OPERATOR)
    _check_held(service)
    service.admin.release([CUSTOMER], **OPERATOR)
    return "ordered again"


def _check_held(service: Service) -> None:
    """Let time pass and new requests arrive. The customer's stream must stand still while another one carries on."""
    status = service.admin.status()
    _require(status.held_streams == 1, "not held")
    _require(status.needs_operator, "green although a stream is held")

    contents = _contents(service)
    for command in COMMANDS:
        with contextlib.suppress(JournalBusyError):
            service.request(command, CUSTOMER)
        _require(_contents(service) == contents, f"accepted a new request to {command}")

    charges = service.charges(CUSTOMER)
    service.request("order", BYSTANDER)
    service.work(CUSTOMER)
    _require(_contents(service) == contents, "fired a timer")
    _require(service.charges(CUSTOMER) == charges, "sent a charge")

    service.work(BYSTANDER)
    _require(service.charges(BYSTANDER) == service.due_charges(BYSTANDER), "stopped a stream that lost nothing")


def _check_end(service: Service) -> None:
    """Require that `status` is red until the operator has acknowledged exactly the charges that the journal lacks."""
    missing = set(service.charges(CUSTOMER)) - set(service.due_charges(CUSTOMER))
    _require(service.admin.status().needs_operator == bool(missing), f"wrong status with the missing charges {missing}")
    _require(service.admin.acknowledge_lost(**OPERATOR) == len(missing), f"acknowledged other charges than {missing}")
    _require(not service.admin.status().needs_operator, "red at the end of the checklist")


def _require(condition: bool, violation: str) -> None:
    if not condition:
        raise ViolationError(violation)
