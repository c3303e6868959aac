"""The slots that lists of intents, lookups and callbacks use beside a slow provider. All times are virtual."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

import pytest

from journal import Committed, Intent
from recovery.scheduling.bulkhead import Bulkhead
from tests.contract.recovery.traffic import CONCURRENCY, UNAVAILABLE, Reply, Traffic, now

pytestmark = pytest.mark.slow


class Declined(Exception):
    pass


class ListTraffic(Traffic):
    """Its `intents` returns a list, so that no generator runs between two effects."""

    def intent(self, step: str, event: Committed) -> Intent:
        options: dict[str, Any] = {"provider": step, "idempotent": 86_400} | self.options[step]
        if handler := options.get("on_permanent_failure"):
            options["on_permanent_failure"] = partial(handler, event)
        return Intent(event.effect_key(step), partial(self.call, step, event), **options)

    def _intents(self, event: Committed) -> Any:
        return [self.intent(step, event) for step in event.data]


@pytest.fixture
def traffic() -> ListTraffic:
    return ListTraffic()


@pytest.mark.parametrize("callback", ["on_permanent_failure", "give_up_if", "on_unresolved"])
def test_callback_after_a_slow_call_waits_for_a_common_slot(traffic: ListTraffic, callback: str) -> None:
    called_at: list[float] = []
    options = {}

    def answering(answer: object) -> Callable[..., object]:
        return lambda *_: called_at.append(now()) or answer

    traffic.options["export"] = {"provider": None}
    traffic.replies |= {"bank": Reply(5), "export": Reply(20)}
    if callback == "on_permanent_failure":
        traffic.replies["bank"] = Reply(5, Declined)
        traffic.options["bank"] = {"permanent": Declined, callback: answering([])}
    elif callback == "give_up_if":
        traffic.options["mail"] = {"idempotent": False, callback: answering(False)}
    else:
        options[callback] = answering("retry")
    traffic.order("bank", "mail")
    traffic.order("export", count=CONCURRENCY, at=2, every=0.1)

    traffic.run(30, **options)

    assert min(at for at in called_at if at > 3) == pytest.approx(22, abs=0.1)
    assert len(traffic.calls["bank"]) == 1


def test_second_call_at_a_slow_provider_needs_no_common_slot(traffic: ListTraffic) -> None:
    traffic.options |= {"export": {"provider": None}, "capture": {"provider": "bank"}}
    traffic.replies |= {"bank": Reply(5), "export": Reply(20)}
    traffic.order("bank", "capture")
    traffic.order("export", count=CONCURRENCY, at=2, every=0.1)

    traffic.run(30)

    assert traffic.calls["capture"][0].at == pytest.approx(5, abs=0.1)


@pytest.mark.parametrize("is_handler", [False, True], ids=["intents", "handler"])
def test_finished_effect_needs_no_slot_in_a_later_turn(traffic: ListTraffic, is_handler: bool) -> None:
    """Taking a slow provider's slot frees the common one, which a backlog could then take in every turn."""
    traffic.options["export"] = traffic.options["receipt"] = {"provider": None}
    traffic.replies |= {"bank": Reply(5), "export": Reply(20)}
    steps = ["bank", "receipt"]
    if is_handler:
        traffic.replies["seats"] = Reply(0.02, Declined)
        traffic.options["seats"] = {
            "permanent": Declined,
            "on_permanent_failure": lambda event, _: [traffic.intent(step, event) for step in steps],
        }
    traffic.order(*(["seats"] if is_handler else steps))
    traffic.order("export", count=CONCURRENCY, at=2, every=0.5)

    with mock.patch.object(Bulkhead, "enter", autospec=True, side_effect=Bulkhead.enter) as enter:
        traffic.run(30)

    assert len({call.args[1] for call in enter.call_args_list if call.args[2] == "bank"}) == 1
    assert traffic.calls["receipt"][0].at == pytest.approx(22, abs=0.1)


def test_hanging_lookups_of_effects_that_give_up_do_not_delay_another_provider(traffic: ListTraffic) -> None:
    async def look_up() -> None:
        await asyncio.sleep(20)

    for bank in "ab":
        traffic.replies[bank] = UNAVAILABLE
        traffic.options[bank] = {"idempotent": False, "reconcile": look_up, "give_up_if": lambda: now() > 0.5}
        traffic.order(bank, count=CONCURRENCY)
    traffic.order("mail", at=8)

    traffic.run(10)

    assert traffic.longest_wait("mail") < 0.1
