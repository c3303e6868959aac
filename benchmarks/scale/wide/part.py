"""Time every feature at a usual size and at ten times that size, and compare the costs.

Each round has new, seeded orders of varied lengths. A state that grows with every event is a known exception to the
target: by default, the journal copies the state for each event, which makes rebuilding it quadratic.
"""

import tempfile
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from functools import partial
from itertools import count, product
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from benchmarks.scale.wide import (
    events,
    failures,
    limits,
    operations,
    rows,
    saga_backlogs,
    saga_steps,
    sagas,
    targets,
    work,
)
from benchmarks.scale.wide.models import DATACLASS, MODELS, Inputs, Model
from benchmarks.scale.wide.trial import ASYNC, SYNC, Row, Seconds, Trial
from benchmarks.support import backends, measure

_SIZE, _SIZE_QUICK = 60, 5
_FACTOR = 10
_RATIO_MAX = 12
_ROUNDS_MAX = 3


class _Case(NamedTuple):
    script: Callable[[Trial], Coroutine[Any, Any, None]]
    interfaces: list[str]
    models: list[Model]
    usual_size: int = _SIZE


_CASES = {
    "events": _Case(events.script, [SYNC, ASYNC], MODELS),
    "work": _Case(work.script, [SYNC, ASYNC], [DATACLASS]),
    "failures": _Case(failures.script, [SYNC, ASYNC], [DATACLASS]),
    "sagas": _Case(sagas.script, [SYNC, ASYNC], [DATACLASS]),
    "saga-connection": _Case(saga_backlogs.connection, [SYNC, ASYNC], [DATACLASS], 27),
    "saga-each": _Case(saga_steps.each, [SYNC, ASYNC], [DATACLASS], 47),
    "saga-only_if": _Case(saga_steps.only_if, [SYNC, ASYNC], [DATACLASS], 17),
    "saga-on_change": _Case(saga_steps.on_change, [SYNC, ASYNC], [DATACLASS], 19),
    "saga-polls": _Case(saga_backlogs.polls, [SYNC, ASYNC], [DATACLASS], 1_000),
    "saga-list-and-forget": _Case(saga_backlogs.list_and_forget, [SYNC, ASYNC], [DATACLASS], 111),
    "rows": _Case(rows.script, [SYNC, ASYNC], [DATACLASS]),
    "limits": _Case(limits.script, [SYNC, ASYNC], [DATACLASS]),
    "operations": _Case(operations.script, [SYNC], [DATACLASS]),
}


def run(options: measure.Options) -> None:
    """Print the tables for each backend."""
    backends.on_each_backend(options, [*_CASES, "targets"], _print_tables)


def _print_tables(options: measure.Options, backend: backends.Backend) -> None:
    for name, case in _CASES.items():
        if backend.selects(name):
            _print_growth(backend, name, case)
    if backend.selects("targets"):
        measure.progress(f"{backend.name} targets")
        targets.print_table(options, backend)


def _print_growth(backend: backends.Backend, name: str, case: _Case) -> None:
    options, seeds = backend.options, count(1)
    sizes = (_SIZE_QUICK, _SIZE_QUICK * 2) if options.quick else (case.usual_size, case.usual_size * _FACTOR)
    rounds = min(options.rounds, _ROUNDS_MAX)
    cells: dict[Row, list[str]] = {}
    for interface, model in product(case.interfaces, case.models):
        measure.progress(f"{backend.name} {name}: {interface}, {model.name}")

        def run_trial(size: int, interface: str = interface, model: Model = model) -> dict[Row, Seconds]:
            return _run_trial(backend, case, interface, Inputs(model, next(seeds)), size)

        if not options.quick:
            run_trial(_SIZE_QUICK)  # Otherwise the usual size would pay for the imports, and flatter the ratio.
        results = measure.in_rounds({size: partial(run_trial, size) for size in sizes}, rounds)
        for row in results[sizes[0]][0]:
            usual, large = ([1000 * seconds[row].elapsed for seconds in results[size]] for size in sizes)
            cpu = [f"{median(1000 * seconds[row].cpu for seconds in results[size]):.2f}" for size in sizes]
            cells[row] = [*measure.growth(usual, large), _verdict(row, median(measure.ratios(large, usual))), *cpu]
    measure.print_aligned(
        f"`{name}`: milliseconds for all calls of a row. Rounds: {rounds}."
        "\nAt ten times the size, a row makes ten times as many calls, or one call that covers ten times as many"
        " events. Commands run in this process, so add Python's startup to their times.",
        [
            "Feature",
            "Call",
            "Interface",
            "Model",
            *(f"Size {size:,}" for size in sizes),
            measure.RATIO_COLUMN,
            "Target",
            *(f"Client CPU, {size:,}" for size in sizes),
        ],
        [[*row, *cells[row]] for row in sorted(cells, key=lambda row: (row.feature, row.call))],
    )


def _run_trial(backend: backends.Backend, case: _Case, interface: str, inputs: Inputs, size: int) -> dict[Row, Seconds]:
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=backend.options.disk)))
        trial = Trial(backend.new_location(cleanup), directory, interface, inputs.model, size, inputs)
        trial.run(case.script)
    return trial.seconds


def _verdict(row: Row, ratio: float) -> str:
    verdict = measure.verdict(f"At most {_RATIO_MAX}", is_met=ratio <= _RATIO_MAX)
    return f"{verdict} (a known exception)" if row.feature == events.GROWING else verdict
