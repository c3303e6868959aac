"""A routine call reads neither the past actions on a cursor nor all of its refusals."""

from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent
from journal._engine.effects import ledger
from tests.integration.costs.calls import opened, receipt
from tests.support.payouts import Payouts
from tests.support.stubs import RecordingLogger, raising

pytestmark = pytest.mark.usefixtures("no_timed_work")


@pytest.mark.parametrize("is_async", [False, True])
def test_idle_recover_and_status_do_not_grow_with_the_actions(
    postgres_url: str, counts: Counter[str], is_async: bool
) -> None:
    def bytes_of_second_call(function: Callable[[], object]) -> int:
        function()
        counts.clear()
        function()
        return counts["received_bytes"]

    with journal.open(postgres_url, create=True) as j, opened(postgres_url, is_async) as call:
        payouts = Payouts(j)
        admin = j.admin
        payouts.recover()
        routines: list[Callable[[], object]] = [admin.status, lambda: call("recover", "payouts", intents=receipt)]
        costs = []
        for sellers in ("a", "bcdefghijk"):
            for event in map(payouts.sell, sellers):
                admin.park_event("payouts", event.position, force=True, actor="eve", reason="fraud")
                admin.dismiss_event("payouts", event.position, actor="eve", reason="fraud")
            costs.append(list(map(bytes_of_second_call, routines)))

    for few, many in zip(*costs, strict=True):
        assert many < 1.1 * few


def test_held_queue_reads_the_refused_retries_before_it_once(postgres_url: str, counts: Counter[str]) -> None:
    with journal.open(postgres_url, create=True) as j:
        payouts = Payouts(j)
        refused = list(map(payouts.refuse, "abc"))
        payouts.fail_retries("yan", "zoe")
        payouts.closed.update("abc")
        trips = set()
        for event in refused:
            j.admin.resolve(event.effect_key("pay"), journal.NotPerformed("no"), resend=True, actor="eve", reason="x")
            payouts.recover()
            counts.clear()
            payouts.recover()
            trips.add(counts["trips"])

    assert len(trips) == 1


def declined(event: Committed) -> list[Intent]:
    key = "own key" if event.op_id == "last" else event.effect_key("charge")
    return [Intent(key, raising(KeyError()), idempotent=False, permanent=(KeyError,))]


def test_new_events_and_dismissals_do_not_list_all_refusals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with journal.open(tmp_path, create=True, logger=RecordingLogger()) as j:
        first = j.append("cards", {}, op_id="first")
        j.append_all("cards", [(str(number), {}) for number in range(1_700)])
        j.recover("cards", intents=declined)
        last = j.append("cards", {}, op_id="last")
        j.recover("cards", intents=declined)
        monkeypatch.setattr(ledger, "scan_phases", raising(AssertionError("all refusals were read")))

        j.append_all("orders", [(str(number), {}) for number in range(100)])
        assert [j.recover("cards", intents=receipt).ran for _ in range(3)] == [100, 0, 0]
        for event in (first, last):
            assert j.admin.dismiss_event("cards", event.position, actor="eve", reason="declined")
