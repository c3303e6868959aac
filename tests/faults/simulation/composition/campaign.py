"""Checks the applications of many seeds, and reduces a failure to a small program."""

from __future__ import annotations

import gc
import textwrap
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

from msgspec import NODEFAULT
from msgspec.structs import fields, replace

from tests.faults.simulation.composition.equivalences import CHANGES, check
from tests.faults.simulation.composition.generator import Generator
from tests.faults.simulation.composition.rules import BrokenRuleError
from tests.faults.simulation.composition.source import Application, Data, Event, Limit, declarations, script

TRACE_LINES: Final = 40
SEEDS_SHOWN: Final = 12


def case(seed: int) -> tuple[Application, str]:
    """Return the application of a seed, and the change that must not matter to it."""
    return Generator(seed).application(), list(CHANGES)[seed % len(CHANGES)]


def failure(application: Application, change: str) -> BrokenRuleError | None:
    try:
        check(application, change)
    except BrokenRuleError as error:
        return error
    return None


def run(first: int, count: int) -> bool:
    """Check some seeds, and print those that break each rule. Return whether all have passed."""
    gc.freeze()  # Otherwise each full collection visits every imported module.
    started = time.process_time()
    broken: defaultdict[str, list[int]] = defaultdict(list)
    full = 0
    for seed in range(first, first + count):
        try:
            full += check(*case(seed))
        except Exception as error:
            broken[getattr(error, "rule", repr(error))].append(seed)
    for rule, seeds in sorted(broken.items()):
        print(f"{rule}: broken by {len(seeds)}, such as --seed", *seeds[:SEEDS_SHOWN])
    print(f"in {full} applications, a call met a full concurrency limit")
    milliseconds = (time.process_time() - started) / count * 1000
    violations = sum(map(len, broken.values()))
    print(f"{count} seeds from {first}, {milliseconds:.0f} ms of CPU time each: {violations or 'no'} violations")
    return not broken


def report(seed: int) -> str | None:
    """If a seed breaks a rule, return a test with the smallest application that was found to break it too."""
    application, change = case(seed)
    if (error := failure(application, change)) is None:
        return None
    if error.application is not None:  # One run is enough.
        application, change = error.application, "plain Python"
    is_reduced = False
    while not is_reduced:
        is_reduced, index = True, 0
        while index < len(candidates := list(filter(_is_valid, _simpler(application)))):
            if (other := failure(candidates[index], change)) and other.rule == error.rule:
                application, error, is_reduced = candidates[index], other, False
            else:
                index += 1
    story = [str(error), declarations(application), script(application), *error.trace[-TRACE_LINES:]]
    return (
        "from tests.faults.simulation.composition.equivalences import check\n"
        "from tests.faults.simulation.composition.source import *\n\n\n"
        f"def test_seed_{seed}() -> None:\n"
        + textwrap.indent("\n".join(['r"""' + story[0], "", *story[1:], '"""']), "    ")
        + f"\n    check({application!r}, {change!r})\n"
    )


def _simpler(value: Any) -> Iterator[Any]:
    """Yield the values that lack one item, or have the default in one field."""
    if isinstance(value, tuple):
        for index, item in enumerate(value):
            yield value[:index] + value[index + 1 :]
            for other in _simpler(item):
                yield (*value[:index], other, *value[index + 1 :])
    elif isinstance(value, Data):
        for field in reversed(fields(value)):
            current = getattr(value, field.name)
            if field.name in ("arguments", "target") or field.default in (NODEFAULT, current):
                continue
            for other in _simpler(current) if isinstance(current, tuple) else [field.default]:
                yield replace(value, **{field.name: other})


def _is_valid(application: Application) -> bool:
    """Return whether everything that an application uses is declared."""
    parts: list[Any] = [*application.limits, *application.callees, *application.handlers]
    used = {name for each in parts if not isinstance(each, Limit) for name in each.limits}
    used |= {action.target for handler in application.handlers for action in handler.body}
    used |= {each.arguments[0] for each in application.events if each.method == "submit"}
    used |= {each.arguments[1] for each in application.events if each.method in ("pause", "resume")}
    deployed = [each.arguments[0] for each in application.events if each.method == "deploy"]
    used |= {name for workers in deployed for handlers in workers for name in handlers or ()}
    return (
        bool(application.handlers)
        and used <= {"", *(each.name for each in parts)}
        and (application.has_read_model or Event("rebuild") not in application.events)
        and all(limit.concurrency or limit.rate for limit in application.limits)
    )
