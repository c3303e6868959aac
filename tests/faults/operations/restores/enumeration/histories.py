"""Enumerates the histories, and judges each one by the provider's ledger."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.faults.operations.provider import Fate, Lookup
from tests.faults.operations.restores.enumeration.shop import ROUTES, Kind, Shop

History = tuple[str, ...]
"""Each step is the `Fate` of a request, or one of `ACTIONS`."""

FATES = (Fate.SUCCEED, Fate.SOLD_OUT, Fate.DO_NOTHING, Fate.LOSE_RESPONSE, Fate.LOSE_REQUEST)
LOOKUPS: dict[str, list[str]] = {
    "plain": ["none", Lookup.QUERYABLE, Lookup.AUTHORITATIVE, Lookup.ANY_ORDER],
    "idempotent": ["none", Lookup.ANY_ORDER],
    "expiring": ["none", Lookup.QUERYABLE, Lookup.AUTHORITATIVE],
}
"""The lookups that are tried with each guarantee."""
KINDS = [
    Kind(route, guarantee, lookup)
    for route in ROUTES
    for guarantee in LOOKUPS
    for lookup in LOOKUPS[guarantee]
    if route != "direct" or guarantee == "plain" or lookup == "none"  # `run_effect` doesn't take a lookup.
]
ACTIONS = {
    "back-up": Shop.back_up,
    "restore": Shop.restore,
    "confirm": Shop.confirm,
    "release": Shop.release,
    "decide": Shop.decide,
    "change": Shop.change,
}
VIOLATIONS = ("repeated", "lost", "contradicted", "stuck", "early", "mixed", "green")
LIMITS = ("misled", "needless-conflict")
ROUNDS_MAX = 6


class Result(NamedTuple):
    """`verdict` is "right", or in `VIOLATIONS` or `LIMITS`. `next_steps` lead to the histories that differ."""

    history: History
    verdict: str
    decisions: int
    next_steps: list[str]


def explore(kind: Kind, length: int, directory: Path, history: History = ()) -> Iterator[Result]:
    """Run `history`, and all its continuations of up to `length` steps in total."""
    result = run(kind, history, directory)
    yield result
    if len(history) == length:
        return
    for step in result.next_steps:
        longer = (*history, step)
        if len(longer) < length or _is_worth_ending(longer):
            yield from explore(kind, length, directory, longer)


def _is_worth_ending(history: History) -> bool:
    # No restore would use a final backup, and `run` has already ended the shorter history with a successful call.
    return "restore" in history and history[-1] not in {"back-up", Fate.SUCCEED}


def run(kind: Kind, history: History, directory: Path) -> Result:
    """Run a history in a new shop, and then let the order finish."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=directory))
        shop = Shop(kind, Path(folder), stack)
        try:
            for step in history:
                _take(shop, step)
            next_steps = _possible_actions(shop)
            next_steps += _possible_calls(shop)
            has_finished = _finish(shop)
        except Exception as error:
            error.add_note(f"in the history {kind}: {' '.join(history)}")
            raise
        return Result(history, _judge(shop, history, has_finished=has_finished), shop.decisions, next_steps)


def _take(shop: Shop, step: str) -> None:
    if step in ACTIONS:
        ACTIONS[step](shop)
    else:
        shop.call(Fate(step))


def _possible_actions(shop: Shop) -> list[str]:
    actions = ["restore"]
    if shop.j.head() != shop.backup_head:
        actions.append("back-up")
    if not shop.is_confirmed:
        actions.append("confirm")
    if shop.can_release():
        actions.append("release")
    if shop.needs_operator():
        actions.append("decide")
    if shop.can_change():
        actions.append("change")
    return actions


def _possible_calls(shop: Shop) -> list[str]:
    """Make a call that succeeds, and return the fates that could have made a difference to it."""
    head = shop.j.head()
    requests = len(shop.provider.requests)
    shop.call(Fate.SUCCEED)
    if len(shop.provider.requests) == requests:
        return [] if shop.j.head() == head else [Fate.SUCCEED]
    if shop.kind.route == "intent":  # This intent declares no permanent failures.
        return [fate for fate in FATES if fate is not Fate.SOLD_OUT]
    return list(FATES)


def _finish(shop: Shop) -> bool:
    """Confirm, resubmit, release and decide while the provider works. Return whether the order has come to an end."""
    if not shop.is_confirmed:
        shop.confirm()
        shop.call(Fate.SUCCEED)
    if shop.is_held:  # The last call has resubmitted the order.
        shop.release()
        shop.call(Fate.SUCCEED)
    for _ in range(ROUNDS_MAX):
        if shop.needs_operator():
            shop.decide()
            if shop.is_refunded:  # The operator leaves the shipment of a refunded order uncertain.
                shop.call(Fate.SUCCEED)
                return True
        elif shop.has_finished:
            return True
        shop.call(Fate.SUCCEED)
    return False


def _judge(shop: Shop, history: History, *, has_finished: bool) -> str:
    """Require that the order was either shipped once or refunded."""
    shipments = shop.provider.count_deliveries()
    if shipments > 1:
        return "repeated"
    if shipments and shop.is_refunded:
        return "contradicted"
    if shop.has_called_early:
        return "early"
    if shop.has_mixed_addresses:
        return "mixed"
    if shop.was_wrongly_green:
        return "green"
    if shop.has_conflict:  # If the logs seem to have a gap, even a content that no effect has used must match.
        if shop.shipped_to - {shop.address}:
            return "right"
        return "needless-conflict" if "change" in history else "stuck"
    if not has_finished:
        return "stuck"
    if shipments or shop.is_refunded:
        return "right"
    # Even without a restore, the journal believes a lookup's result for an attempt whose outcome is unknown.
    if shop.kind.lookup == Lookup.ANY_ORDER and Fate.LOSE_REQUEST in shop.provider.requests:
        return "misled"
    return "lost"
