"""Planted bugs, which show that the checks can fail. Each shows up without a kill, because the provider fails too."""

from datetime import timedelta
from typing import Any, Final
from unittest import mock

import msgspec

from journal import App, Found, Journal, NotPerformed
from journal._core.effects import outcomes
from journal._core.log.tags.reading import TagSelection
from journal._store import Row
from journal.app._engine.running.retries import AppCall
from tests.faults.chaos import ledger
from tests.faults.simulation.bugs import CONSUMER_BUGS, JOB_BUGS, SERVICE_BUGS, Bug


def _accept_a_miss(real: Any, *arguments: Any) -> Any:
    try:
        return (yield from real(*arguments))
    except NotPerformed:
        return Found({})


def _ignore_the_answer(real: Any, *arguments: Any) -> Any:
    yield from real(*arguments)


def _drop_the_result(real: Any, progress: Any, started: Any, value: object) -> Any:
    if "mail" in progress.call.key:
        return outcomes.record_failure(progress, started, TimeoutError())
    return real(progress, started, value)


def _without_order(real: Any, *arguments: Any, **options: Any) -> Any:
    return real(*arguments, **options | {"ordered_by": None, "debounce": None})


def _reverse_the_effects(real: Any, event: Any) -> Any:
    return dict(reversed(real(event).items()))


def _forget_earlier_attempts(real: Any, progress: Any, started: Any, error: Exception) -> Any:
    record = msgspec.structs.replace(started.record, may_have_happened=False)
    return real(progress, Row(b"", started.position, record), error)


def _with_a_key_of_its_own(real: Any, *arguments: Any, **options: Any) -> Any:
    if "key" in options:
        options["once_per"] = options.pop("key")
    return real(*arguments, **options)


def _overriding(**overrides: Any) -> Any:
    return lambda real, *arguments, **options: real(*arguments, **options | overrides)


LONG_BUGS: Final = {
    "concurrency keeps no order": Bug(Journal, "recover", _overriding(concurrency=8, ordered_by=None), "sent ahead"),
    "refusal is forgotten": Bug(
        Journal,
        "forget_events",
        _overriding(past_refusals=True, older_than=timedelta(seconds=0.001)),
        "forgotten before it was delivered",
    ),
}
"""The bugs that only a long campaign can find."""

OUTAGE_BUGS: Final = {
    "bound is too high": CONSUMER_BUGS["bound is too high"],
    "deferred event is not saved": CONSUMER_BUGS["deferred event is not saved"]._replace(violation="has passed"),
}
"""The bugs that only show while streams are blocked."""

BUGS: Final = {
    "timeout counts as a refusal": Bug(outcomes, "classify", lambda *_, **__: "not-performed", "was duplicated"),
    "miss counts as a proof": Bug(AppCall, "ask", _accept_a_miss, "was lost"),
    "proof is ignored": Bug(AppCall, "ask", _ignore_the_answer, "needed an operator without cause"),
    "result of a mail is dropped": Bug(outcomes, "record_success", _drop_the_result, "no fault explains"),
    "order is ignored": Bug(App, "handler", _without_order, "overtook"),
    "limit has no bound": JOB_BUGS["limit has no bound"]._replace(violation="exceeded"),
    "command loads the initial state": SERVICE_BUGS["command loads the initial state"]._replace(violation="old state"),
    "tag finds no event": Bug(TagSelection, "matches", lambda *_: False, "redeemed more than once"),
    "refusal is not recorded": SERVICE_BUGS["refusal is not recorded"],
    "relay copies an event twice": SERVICE_BUGS["relay copies an event twice"]._replace(violation="was duplicated"),
    "checkpoint lags behind its page": SERVICE_BUGS["checkpoint lags behind its page"]._replace(violation="read model"),
    "recover gets no effects": Bug(ledger, "effects_of", lambda *_: {}, "the cursor of recover has passed"),
    "recover gets its effects in reverse": Bug(ledger, "effects_of", _reverse_the_effects, "recover sent"),
    "refusal is final at once": Bug(outcomes, "record_failure", _forget_earlier_attempts, "hides the charge"),
    "key acts like once_per": Bug(App, "effect", _with_a_key_of_its_own, "transfer was duplicated"),
}


def plant(name: str) -> None:
    """Put a bug into this process."""
    bug = (BUGS | LONG_BUGS | OUTAGE_BUGS)[name]
    real = getattr(bug.target, bug.attribute)

    def wrapper(*arguments: Any, **options: Any) -> Any:
        return bug.wrapper(real, *arguments, **options)

    mock.patch.object(bug.target, bug.attribute, wrapper).start()
