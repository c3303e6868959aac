"""Ways to break sagas in a process. The campaign must notice each one."""

from unittest import mock

from journal import Intent, SagaEvent
from journal.sagas import effects, steps, turns
from journal.sagas.replay import Items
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
            if not isinstance(item, Intent) or item.key[1:] != ("undo", "reserve"):
                yield item

    mock.patch.object(turns, "intents", other_intents).start()


def ship_without_committing() -> None:
    def new_event(kind: str, step: str | None = None, value: object = None) -> SagaEvent:
        return SagaEvent(kind, None if kind == "committed" else step, value)

    mock.patch.object(steps, "SagaEvent", new_event).start()


BUGS = {"no-lookup": repeat_without_lookup, "dropped-undo": drop_an_undo, "no-commitment": ship_without_committing}
