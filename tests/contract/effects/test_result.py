"""`result` returns the value of an effect that has happened, and calls only a certain refusal a failure."""

import contextlib
import logging
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path

import msgspec
import pytest

import journal
from journal import Accepted, EffectFailedError, EffectUnresolvedError, Intent, Journal, NotPerformed, Uncertain
from journal.errors import EffectPrunedError
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain
from tests.support.stubs import Clock, Stub
from tests.support.threads import BackgroundCall, BlockingStub

Open = Callable[..., Journal]
Step = Callable[[Journal], object]


class Machine(msgspec.Struct):
    id: str


class NameTakenError(Exception):
    pass


def create(j: Journal, answer: object) -> None:
    with contextlib.suppress(TimeoutError, NotPerformed, EffectFailedError, EffectUnresolvedError):
        j.run_effect("k", Stub(answer), permanent=NameTakenError, retry_failed=True)


def succeed(j: Journal) -> None:
    create(j, {"id": "vm-7"})


def refuse(j: Journal) -> None:
    create(j, NameTakenError())


def refuse_and_continue(j: Journal) -> None:
    """Record a permanent failure even if an earlier attempt may have succeeded."""
    intent = Intent(
        "k", Stub(NameTakenError()), idempotent="forever", permanent=NameTakenError, on_uncertain="continue"
    )
    j.append("orders", {}, op_id="7")
    assert j.recover(0, intents=lambda _: [intent]).failed_permanently == 1


def time_out(j: Journal) -> None:
    create(j, TimeoutError())


def fail_to_connect(j: Journal) -> None:
    create(j, NotPerformed("no connection"))


def deny(j: Journal) -> None:
    j.admin.resolve(
        "k", NotPerformed("no"), expected_position=j.store.history("k")[-1].position, actor="ann", reason="checked"
    )


def test_result_has_the_requested_type(j: Journal) -> None:
    succeed(j)
    accept(j, "mail", None)

    assert j.result("k", returns=Machine) == Machine("vm-7")
    assert j.result("k") == {"id": "vm-7"}
    assert j.result("mail") is None


def test_operators_result_of_another_type_raises_type_error(j: Journal) -> None:
    leave_uncertain(j, "k")
    j.admin.resolve(
        "k", Accepted("vm-7"), expected_position=j.store.history("k")[-1].position, actor="ann", reason="checked"
    )

    with pytest.raises(TypeError, match="resolve it again"):
        j.result("k", returns=Machine)


def test_certain_refusal_raises_failed_error(j: Journal) -> None:
    fail_to_connect(j)
    refuse(j)

    with pytest.raises(EffectFailedError) as caught:
        j.result("k")

    assert caught.value.error_type == "NameTakenError"


WITHOUT_RESULT: dict[str, list[Step]] = {
    "unknown": [],
    "cleared": [succeed, lambda j: j.clear_effect("k", reason="again")],
    "open": [lambda j: leave_open(j, "k")],
    "uncertain": [lambda j: leave_uncertain(j, "k")],
    "not-performed": [lambda j: leave_failed(j, "k")],
    "timed-out": [time_out],
    "refused-in-doubt": [time_out, refuse],
    "continued-in-doubt": [time_out, refuse_and_continue],
    "denied": [time_out, deny],
    "refused-and-denied": [refuse, deny],
}


@pytest.mark.parametrize("state", WITHOUT_RESULT)
def test_effect_that_may_have_happened_or_may_still_happen_is_unresolved(j: Journal, state: str) -> None:
    """Otherwise, a cancellation leaves a machine running if a permanent failure follows a timeout."""
    for step in WITHOUT_RESULT[state]:
        step(j)

    with pytest.raises(EffectUnresolvedError) as caught:
        j.result("k")

    assert (caught.value.reason, caught.value.record) == ("no-result", j.get_effect("k"))


def test_refusal_is_in_doubt_after_a_late_success(open_journal: Open, clock: Clock) -> None:
    slow = BlockingStub({"id": "vm-7"})
    with contextlib.closing(open_journal(run_timeout=10)) as j:
        first = BackgroundCall(lambda: j.run_effect("k", slow))
        slow.wait_until_entered()
        j.admin.resolve("k", Uncertain(), expected_position=j.head(), actor="ann", reason="it hangs")
        clock.advance(10 * 10**9)
        deny(j)
        slow.open()
        with pytest.raises(EffectFailedError):
            first.result()
        refuse(j)

        with pytest.raises(EffectUnresolvedError):
            j.result("k")


def test_error_for_a_step_says_how_to_read_it(j: Journal) -> None:
    j.step("k", lambda: 7)

    with pytest.raises(EffectUnresolvedError, match=r"call j\.step"):
        j.result("k")


def test_forgotten_effect_is_unresolved(j: Journal, clock: Clock) -> None:
    j.append("orders", {}, op_id="7")
    [event] = j.read()
    key = event.effect_key("create")
    j.recover("machines", intents=lambda _: [Intent(key, Stub("vm-7"), idempotent="forever")], start="beginning")
    assert j.result(key) == "vm-7"
    clock.advance(91 * 86_400 * 10**9)
    j.store.forget_events("", older_than=timedelta(days=90))

    with pytest.raises(EffectUnresolvedError, match="forgotten"):
        j.result(key)


def test_result_of_a_business_key_outlives_its_event_and_stream(j: Journal, clock: Clock) -> None:
    j.append("order-7", {}, op_id="order")
    key = ("machine", "order-7")
    j.recover("machines", intents=lambda _: [Intent(key, Stub("vm-7"), idempotent="forever")], start="beginning")
    for _ in range(2):  # The stream goes one period after its event.
        clock.advance(91 * 86_400 * 10**9)
        j.store.forget_events("", older_than=timedelta(days=90), with_streams=True)

    assert j.streams() == []
    assert j.result(key) == "vm-7"


def test_pruned_result_raises_pruned_error(j: Journal) -> None:
    succeed(j)
    j.store.prune_effects(older_than=timedelta(0))

    with pytest.raises(EffectPrunedError):
        j.result("k")


def test_erased_result_raises_pruned_error(open_journal: Open, path: Path) -> None:
    with journal.open(path, create=True) as j:
        succeed(j)
        j.admin.erase_effect("k", actor="ann", reason="a request")

    with pytest.raises(EffectPrunedError):
        open_journal().result("k")


Restore = Callable[[list[Step], list[Step]], Journal]


@pytest.fixture
def restore(open_journal: Open, path: Path, tmp_path: Path) -> Iterator[Restore]:
    """Return a function that restores a backup with the `saved` steps, and without the `lost` ones."""
    logger = logging.Logger("shop", logging.INFO)  # noqa: LOG001 - not shared with other tests

    def lose(saved: list[Step], lost: list[Step]) -> Journal:
        with journal.open(tmp_path / "original", create=True, logger=logger) as j:
            j.append("orders", {}, op_id="7")
            for step in [*saved, lambda j: j.store.backup(tmp_path / "backup"), *lost]:
                step(j)
        journal.restore(tmp_path / "backup", path)
        return open_journal()

    with contextlib.closing(logging.FileHandler(tmp_path / "old.log")) as handler:
        logger.addHandler(handler)
        yield lose


def test_refusal_in_a_backup_is_certain_only_after_the_confirmation(restore: Restore, tmp_path: Path) -> None:
    j = restore([refuse], [])
    with pytest.raises(EffectUnresolvedError) as caught:
        j.result("k")
    assert caught.value.reason == "restored"

    j.admin.confirm_restored(logs=[tmp_path / "old.log"], actor="ann", reason="restored")

    with pytest.raises(EffectFailedError):
        j.result("k")


@pytest.mark.parametrize(
    "saved, lost, reason, error",
    [
        ([refuse], [deny, succeed], "permanent", EffectUnresolvedError),
        ([], [time_out, refuse], "refused", EffectUnresolvedError),
        ([time_out], [refuse], "refused", EffectUnresolvedError),
        ([time_out], [refuse_and_continue], "permanent", EffectUnresolvedError),
        ([], [fail_to_connect, refuse], "permanent", EffectFailedError),
    ],
    ids=["later-success", "logged-doubt", "saved-doubt", "continued-doubt", "no-doubt"],
)
def test_restored_refusal_is_certain_only_if_no_other_attempt_may_have_happened(
    restore: Restore, tmp_path: Path, *, saved: list[Step], lost: list[Step], reason: str, error: type[Exception]
) -> None:
    j = restore(saved, lost)
    j.admin.confirm_restored(logs=[tmp_path / "old.log"], actor="ann", reason="restored")
    succeed(j)  # This sends nothing, and records a lost refusal again.
    assert j.store.history("k")[-1].reason == reason

    with pytest.raises(error):
        j.result("k")
