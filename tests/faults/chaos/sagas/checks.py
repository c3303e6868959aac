"""Compares the provider's record of each order with its script, the replies to its clients, and its final state."""

from collections.abc import Iterator
from typing import Final

from journal import SagaState
from tests.faults.chaos.provider import Entry
from tests.faults.chaos.sagas.orders import OLD, OPERATOR, SELLERS, STEPS, Order, SagaSite, Script

ADDED_UNDO: Final = "undo credit"
"""Only the new release has it."""


def check_shop(site: SagaSite, states: dict[str, SagaState[Order]], entries: list[Entry]) -> None:
    """Check that only the committed orders have left a trace, and that the table has the ending of each."""
    unwanted = {entry.request.key.partition("/")[0] for entry in entries} - states.keys()
    assert not unwanted, f"ran after a rollback: {unwanted}"
    endings = {order_id: state.status for order_id, state in states.items()}
    differences = site.table.read_statuses().items() ^ endings.items()
    assert not differences, f"wrong status in the table: {sorted(differences)}"


def entries_of(script: Script, entries: list[Entry]) -> list[Entry]:
    return [entry for entry in entries if entry.request.key.startswith(f"{script.id}/")]


def needs_added_undo(script: Script, entries: list[Entry], rolled_out_at: int) -> bool:
    """Return whether the added undo has begun, or the order was still open when the last old worker had ended."""
    has_begun = any(entry.request.action == ADDED_UNDO for entry in entries_of(script, entries))
    was_open = any(entry.request.action != "apologize" for entry in entries_of(script, entries[rolled_out_at:]))
    return has_begun or was_open


def check_order(
    site: SagaSite, script: Script, state: SagaState[Order], entries: list[Entry], *, needs_added_undo: bool
) -> None:
    """Check an order that has ended. `entries` are its requests that the provider has carried out, in order."""
    actions = [entry.request.action for entry in entries]
    replies = {client: site.replies(client)[script.id] for client in script.clients}
    story = f"{script} got the replies {replies}, had the requests {actions} and ended as {state}"

    assert len(actions) == len(set(actions)), f"duplicate: {story}"
    assert replies.get("canceller") != "accepted" or "ship" not in actions, f"shipped after a cancellation: {story}"
    assert script.order.approval != "paid" or state.reason != "timed out", f"paid order timed out: {story}"
    assert state.status == ("done" if "ship" in actions else "undone"), f"wrong ending: {story}"
    steps = [action for action in actions if not action.startswith("undo ") and action not in ("thank", "apologize")]
    if state.status == "undone":
        forgotten = {undo for step in steps for undo in undos_of(step)} - set(actions)
        assert forgotten <= (set() if needs_added_undo else {ADDED_UNDO}), f"forgotten undo: {story}"
    assert is_allowed(script, site.releases_of(script.id), state.status, actions), f"wrong steps or order: {story}"
    assert is_explained(script, state, replies), f"the ending contradicts the replies: {story}"

    results = state.results | {
        f"reserve {line}": result
        for line, result in zip(script.order.lines, state.results.get("reserve", []), strict=False)
    }
    for step in (entry for entry in entries if entry.request.action in (*steps, "thank", "apologize")):
        assert results.get(step.request.action) == step.receipt, f"wrong result: {story}"
        for undo in (entry for entry in entries if entry.request.action in undos_of(step.request.action)):
            assert undo.request.text == step.receipt, f"wrong result for an undo: {story}"


def undos_of(step: str) -> list[str]:
    return ["undo charge close", "undo charge refund"] if step == "charge" else [f"undo {step}"]


def is_allowed(script: Script, releases: set[int], status: str, actions: list[str]) -> bool:
    """Return whether an order may have had these requests, if one of the releases has started it."""
    for release in releases:
        # While the releases overlap, an old worker may get ahead of the added undo, which then comes later.
        unordered = ADDED_UNDO if release == OLD and status == "undone" and "credit" in actions else None
        for history in list_histories(script, release, status):
            if [each for each in history if each != unordered] == [each for each in actions if each != unordered]:
                return True
    return False


def list_histories(script: Script, release: int, status: str) -> Iterator[list[str]]:
    """Yield each list of requests that an order may have had, if that release has started it."""
    for has_review in {"yes": [True], "no": [False], "either": [True, False]}[script.order.review]:
        steps = [*(f"reserve {line}" for line in script.order.lines), *STEPS[release]]
        if not has_review:
            steps.remove("review")
        if script.declined == "insure":  # It's optional.
            steps.remove("insure")
        if status == "done":
            yield [*steps, "thank"]
            continue
        for begun in (steps[:count] for count in range(steps.index("ship") + 1)):
            yield [*begun, *(undo for step in reversed(begun) for undo in undos_of(step)), "apologize"]


def is_explained(script: Script, state: SagaState[Order], replies: dict[str, str]) -> bool:
    """Return whether an order had a reason to end as it did, and whether each refusal had one."""
    is_approved = script.order.approval in ("none", "paid") or replies.get("approver") == "accepted"
    if any(replies.get(seller) == "refused" for seller in SELLERS):
        return False
    if state.status == "done":
        return is_approved
    if replies.get("canceller") == "refused":  # Only the point of no return refuses, and only its decline undoes.
        return is_approved and state.step == script.declined == "ship"
    if state.reason == "cancelled":
        return "canceller" in replies or OPERATOR in replies
    if state.reason == "timed out":
        return script.order.approval in ("hasty", "unpaid") and not is_approved
    cause = f"{state.step} {state.item}" if state.item else state.step
    return script.declined in ("reserve b", "charge", "ship") and cause == script.declined
