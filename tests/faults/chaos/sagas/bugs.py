"""Ways to break sagas in a process. The campaign must notice each one."""

import time
from typing import Any
from unittest import mock

from journal import Intent, SagaEvent, Wait
from journal.sagas import effects, notifications, steps, turns, undos, waits
from journal.sagas.replay import Items, Replay
from recovery.chains import ChainedIntent


def repeat_without_lookup() -> None:
    """Ask by repeating. Without any way to ask, a decline after a timeout would wait for an operator instead."""

    def new_intent(*arguments: object, **options: object) -> Intent:
        return ChainedIntent(*arguments, **options | {"reconcile": "repeat", "idempotent": "forever"})

    mock.patch.object(effects, "ChainedIntent", new_intent).start()


def drop_an_undo() -> None:
    intents = turns.intents

    def other_intents(*arguments: object, **options: object) -> Items:
        for item in intents(*arguments, **options):
            if not isinstance(item, Intent) or item.key[1:] != ("undo", "reserve[1]"):
                yield item

    mock.patch.object(turns, "intents", other_intents).start()


def ship_without_committing() -> None:
    """Also undo such a saga. It would otherwise stop for an operator, and the campaign would never reach its checks."""

    def new_event(kind: str, step: str | None = None, value: object = None) -> SagaEvent:
        return SagaEvent(kind, None if kind == "committed" else step, value)

    mock.patch.object(steps, "SagaEvent", new_event).start()
    mock.patch.object(undos, "_check_possible").start()


def time_out_without_a_last_poll() -> None:
    ask = waits._ask

    def ask_until_the_deadline(replay: Replay, wait: Wait[Any], poll: Any) -> SagaEvent:
        is_late = time.time_ns() >= replay.state.deadline
        return SagaEvent("cancelled", wait.name, "timed out") if is_late else ask(replay, wait, poll)

    mock.patch.object(waits, "_ask", ask_until_the_deadline).start()


def ignore_an_added_undo() -> None:
    run = undos.run

    def run_planned_undos(replay: Replay) -> Items:
        for item in run(replay):
            is_added = isinstance(item, Intent) and (item.key[2], "step") in replay.state.plan
            if not is_added:
                yield item

    mock.patch.object(undos, "run", run_planned_undos).start()


def drop_the_failures_of_on_change() -> None:
    mock.patch.object(notifications.ReportingTurn, "throw", side_effect=GeneratorExit).start()


BUGS = {
    "no-lookup": repeat_without_lookup,
    "dropped-undo": drop_an_undo,
    "no-commitment": ship_without_committing,
    "no-last-poll": time_out_without_a_last_poll,
    "no-added-undo": ignore_an_added_undo,
    "stale-status": drop_the_failures_of_on_change,
}
