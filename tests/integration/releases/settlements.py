"""What an operator does with version 0.7 to the fixtures that the migration refuses, as its error advises."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.migration import OtherVersion, run_old_command


@dataclass
class Expected:
    """The provider's requests and the program's report, from when the release itself finished the work."""

    requests: list[Any]
    report: Any


class Settlement(NamedTuple):
    """The way past one refusal.

    Attributes:
        item: A text that the refusal must contain.
        settle: Receives a process of the release, the journal's location, and the directory of the provider's record.
        adjust: Changes the expected results by what the operator has done.
    """

    item: str
    settle: Callable[[OtherVersion, str, Path], None]
    adjust: Callable[[Expected], None]


PASSED_LETTER = ("letters", 1, "passed refused", "mail")
PASSED_TRANSFER = ("bob", 1, "transfer 2", "passing")


def give_up(key: tuple[str | int, ...], old_version: OtherVersion, location: str, _work: Path) -> None:
    run_old_command(old_version, "resolve", location, json.dumps(key), "--uncertain", "--reason", "upgrade")


def expect_uncertain(key: tuple[str | int, ...], expected: Expected) -> None:
    for part in ("before", "after"):
        expected.report[part]["effects"][str(key)] = "uncertain"


def expect_no_transfer(expected: Expected) -> None:
    expect_uncertain(PASSED_TRANSFER, expected)
    del expected.report["result"]["passed"]


def expect_no_letter(expected: Expected) -> None:
    """Remove the effects of the passed event, which version 0.7 ran by recovering from 0."""
    expect_uncertain(PASSED_LETTER, expected)
    undone = [("passed refused", "done"), ("file passed refused.", "done")]
    expected.requests = [each for each in expected.requests if (each["what"], each["outcome"]) not in undone]
    del expected.report["after"]["effects"][str(("letters", 1, "passed refused", "file"))]
    del expected.report["result"]["passed_effects_run"]
    expected.report["result"]["compact_passed"] = None  # The event is no longer needed.


def retire_order(old_version: OtherVersion, location: str, _work: Path) -> None:
    """Retire the handler without finishing its job, because a worker would change the fixture's other jobs too."""
    run_old_command(old_version, "retire", location, "order", "--reason", "upgrade")


def expect_no_order(expected: Expected) -> None:
    job = "order/00000000-0000-0000-0000-000000000001"
    expected.requests = [each for each in expected.requests if each["what"] != "ship tea for 1.10"]
    for part in ("before", "after"):
        del expected.report[part]["jobs"][job]
    shipment = ("order", 1, job.removeprefix("order/"), "mail", "99da85e69ef64241", 1)
    del expected.report["after"]["effects"][str(shipment)]
    expected.report["result"]["still_waiting"].remove(f"{job}: message")


HELD_REFUND = ("fulfil", 1, "early", "refund", "7561dbadaaf6729c", 1)


def decline_refund(old_version: OtherVersion, location: str, _work: Path) -> None:
    run_old_command(old_version, "cancel", location, "early", "--handler", "fulfil", "--force", "--reason", "ticket 7")
    key = json.dumps(HELD_REFUND)
    run_old_command(old_version, "resolve", location, key, "--not-performed", "held", "--reason", "upgrade")


def expect_no_held_records(expected: Expected) -> None:
    """Expect the early refund to be declined. The late one is held after the migration, which records nothing."""
    before, after = expected.report["before"], expected.report["after"]
    before["jobs"]["fulfil/early"] = after["jobs"]["fulfil/early"]
    before["effects"][str(HELD_REFUND)] = after["effects"][str(HELD_REFUND)] = "failed"
    del after["effects"][str(("fulfil", 1, "late", "refund", "6229bea4afbe2ef0", 1))]
    del expected.report["result"]["fulfil/early"]
    expected.report["result"]["fulfil/late"] = "diverged"


def expect_logged_key(expected: Expected) -> None:
    """Expect the call with a changed argument under the key of the logged call."""
    effects, call = expected.report["after"]["effects"], ("call", 1, "blind changed", "blind")
    effects[str((*call, "363258168372d513", 1))] = effects.pop(str((*call, "58517f1406074af8", 1)))
    expected.report["result"]["uncertain"]["blind changed"] = ["result-lost", None]


RETIRED_ORDER = Settlement("  order\n", retire_order, expect_no_order)

SETTLEMENTS: dict[tuple[str, str], list[Settlement]] = {
    ("v0.7", "consumers"): [
        Settlement('"transfer 2"', partial(give_up, PASSED_TRANSFER), expect_no_transfer),
    ],
    ("v0.7", "held"): [Settlement('"early"', decline_refund, expect_no_held_records)],
    ("v0.7", "jobs"): [RETIRED_ORDER],
    ("v0.7", "migrated"): [RETIRED_ORDER],
    ("v0.7", "events"): [
        Settlement('"passed refused"', partial(give_up, PASSED_LETTER), expect_no_letter),
    ],
}
"""By the release and name of a fixture."""

ADJUSTMENTS: dict[tuple[str, str], Callable[[Expected], None]] = {("v0.7", "window"): expect_logged_key}
"""For the fixtures that need no settlement, but whose edited program has other results."""
