"""Planted bugs, which show that the checks can fail. Each shows up without a kill, because the provider fails too."""

import os
from datetime import timedelta
from typing import Any, Final
from unittest import mock

import msgspec

from journal import Committed, Journal, Transaction
from journal._base.storage import StoredRow
from journal._engine.consumers.pages import Pager
from journal._engine.effects import lookups, outcomes
from journal._engine.log.tags.reading import TagSelection
from journal.contrib._read_models.tables import _SAVE, Tables
from journal.store import StoreAdmin
from tests.faults.chaos.shop import bank, ledger
from tests.faults.simulation.bugs import CONSUMER_BUGS, Bug
from tests.faults.simulation.shop.bugs import SHOP_BUGS


def _accept_a_miss(_real: Any, lookup: Any, _denial: Exception | None) -> Any:
    return lookups._found(lookup, "made up")


def _ignore_the_answer(_real: Any, lookup: Any, _answer: object) -> Any:
    return lookups._not_found(lookup, None)


def _drop_the_result(real: Any, progress: Any, started: Any, value: object) -> Any:
    if "mail" in progress.call.key:
        return outcomes.record_failure(progress, started, TimeoutError())
    return real(progress, started, value)


def _reverse_the_effects(real: Any, event: Any) -> Any:
    return dict(reversed(real(event).items()))


def _forget_earlier_attempts(real: Any, progress: Any, started: Any, error: Exception) -> Any:
    record = msgspec.structs.replace(started.record, may_have_happened=False)
    return real(progress, StoredRow(b"", started.position, record), error)


def _with_a_key_per_process(real: Any, event: Committed, action: str) -> Any:
    return real(event, f"{action}-{os.getpid()}")


def _drop_the_credit(real: Any, tx: Transaction, stream: str, data: Any) -> None:
    is_credit = isinstance(data, bank.Moved) and data.cents > 0
    if not is_credit:
        real(tx, stream, data)


def _save_too_little(real: Any, tables: Tables, statement: str, **values: Any) -> Any:
    if statement == _SAVE and values["position"]:
        values["position"] -= 1
    return real(tables, statement, **values)


def _overriding(**overrides: Any) -> Any:
    return lambda real, *arguments, **options: real(*arguments, **options | overrides)


LONG_BUGS: Final = {
    "concurrency keeps no order": Bug(Journal, "recover", _overriding(concurrency=8, ordered_by=None), "sent ahead"),
    "permanent failure is forgotten": Bug(
        StoreAdmin,
        "forget_events",
        _overriding(past_failures=True, older_than=timedelta(seconds=0.001)),
        "forgotten before it was delivered",
    ),
}
"""The bugs that only a long campaign can find."""

OUTAGE_BUGS: Final = {
    "in-doubt limit is too high": CONSUMER_BUGS["in-doubt limit is too high"],
    "deferred event is not saved": CONSUMER_BUGS["deferred event is not saved"]._replace(violation="has passed"),
}
"""The bugs that only show while streams are blocked."""

BUGS: Final = {
    "timeout counts as not performed": Bug(outcomes, "classify", lambda *_, **__: "not-performed", "was duplicated"),
    "miss counts as a proof": Bug(lookups, "_not_found", _accept_a_miss, "was lost"),
    "proof is ignored": Bug(lookups, "_found", _ignore_the_answer, "needed an operator without cause"),
    "result of a mail is dropped": Bug(outcomes, "record_success", _drop_the_result, "no fault explains"),
    "order is ignored": Bug(Journal, "consumer", _overriding(ordered_by=None), "overtook"),
    "tag finds no event": Bug(TagSelection, "matches", lambda *_: False, "redeemed more than once"),
    "recover gets no effects": Bug(ledger, "effects_of", lambda *_: {}, "the cursor of recover has passed"),
    "recover gets its effects in reverse": Bug(ledger, "effects_of", _reverse_the_effects, "recover sent"),
    "permanent failure is final at once": Bug(outcomes, "record_failure", _forget_earlier_attempts, "hides the charge"),
    "shared key differs": Bug(Committed, "effect_key", _with_a_key_per_process, "payout was duplicated"),
    "command loads the initial state": Bug(Transaction, "load", lambda *_: 0, "old state"),
    "command drops an event": Bug(Transaction, "append", _drop_the_credit, "money has appeared or disappeared"),
    "checkpoint lags behind its page": Bug(Tables, "_execute_on_row", _save_too_little, "read model"),
    "page splits a commit": Bug(
        Pager, "pages", lambda _real, _pager, events, _after: ([each] for each in events), "half a transfer"
    ),
    "firing drops the later timers": SHOP_BUGS["firing drops the later timers"]._replace(violation="overtook tick"),
    "replaced intents run too": SHOP_BUGS["replaced intents run too"]._replace(violation="has taken the path"),
    "giving up omits the lookup": SHOP_BUGS["giving up omits the lookup"]._replace(violation="had not happened"),
    "unwanted effect is repeated": SHOP_BUGS["unwanted effect is repeated"]._replace(violation="after it had ended"),
}


def plant(name: str) -> None:
    """Put a bug into this process."""
    bug = (BUGS | LONG_BUGS | OUTAGE_BUGS)[name]
    real = getattr(bug.target, bug.attribute)

    def wrapper(*arguments: Any, **options: Any) -> Any:
        return bug.wrapper(real, *arguments, **options)

    mock.patch.object(bug.target, bug.attribute, wrapper).start()
