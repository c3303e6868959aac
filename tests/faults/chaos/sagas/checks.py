"""Compares the provider's record of each order with its script, the replies to its clients, and its final state."""

from journal import SagaState
from tests.faults.chaos.provider import Entry
from tests.faults.chaos.sagas.orders import SELLERS, STEPS, SagaSite, Script
from tests.faults.chaos.sagas.releases import Order

UNDOABLE = ("reserve", "redeem", "screen", "charge", "insure")


def check_order(site: SagaSite, script: Script, state: SagaState[Order], entries: list[Entry]) -> None:
    """Check an order that has ended. `entries` are its requests that the provider has carried out, in order."""
    actions = [entry.request.action for entry in entries]
    replies = {client: site.replies(client)[script.id] for client in script.clients}
    story = f"{script} got the replies {replies}, had the requests {actions} and ended as {state}"

    assert len(actions) == len(set(actions)), f"duplicate: {story}"
    assert replies.get("canceller") != "accepted" or "ship" not in actions, f"shipped after a cancellation: {story}"
    assert state.status == ("done" if "ship" in actions else "undone"), f"wrong ending: {story}"
    if state.status == "undone":
        assert all(f"undo {step}" in actions for step in UNDOABLE if step in actions), f"forgotten undo: {story}"
    histories = [each for release in site.releases_of(script.id) for each in allowed(script, release, state.status)]
    assert actions in histories, f"wrong steps or wrong order: {story}"
    assert is_explained(script, state, replies), f"the ending contradicts the replies: {story}"

    receipts = {entry.request.action: entry.receipt for entry in entries}
    for entry in entries:
        action = entry.request.action
        if action.startswith("undo "):
            assert entry.request.text == receipts[action.removeprefix("undo ")], f"wrong result for an undo: {story}"
        else:
            assert state.results.get(action) == entry.receipt, f"wrong result: {story}"


def allowed(script: Script, release: int, status: str) -> list[list[str]]:
    """Return each list of requests that an order may have had, if that release has started it."""
    steps = list(STEPS[release])
    if script.declined == "insure":  # It's optional.
        steps.remove("insure")
    if status == "done":
        return [[*steps, "thank"]]
    beginnings = (steps[:count] for count in range(steps.index("ship") + 1))
    return [[*begun, *(f"undo {step}" for step in reversed(begun)), "apologize"] for begun in beginnings]


def is_explained(script: Script, state: SagaState[Order], replies: dict[str, str]) -> bool:
    """Return whether an order had a reason to end as it did, and whether each refusal had one."""
    is_approved = script.approval == "none" or replies.get("approver") == "accepted"
    if any(replies.get(seller) == "refused" for seller in SELLERS):
        return False
    if state.status == "done":
        return is_approved
    if replies.get("canceller") == "refused":  # Only the point of no return refuses, and only its decline undoes.
        return is_approved and state.step == script.declined == "ship"
    if state.reason == "cancelled":
        return "canceller" in replies
    if state.reason == "timed out":
        return script.approval == "hasty" and not is_approved
    return script.declined in ("charge", "ship") and state.step == script.declined
