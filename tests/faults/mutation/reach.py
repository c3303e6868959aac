"""Which tests reach which lines, and the order in which to try them on a mutant."""

from __future__ import annotations

from collections import Counter
from typing import Final, NamedTuple

OVERHEAD_SECONDS: Final = 0.05
"""Added to the duration of each test when ranking, so that trivial tests do not always come first."""


class Reach(NamedTuple):
    """The result of running the tests on unchanged code.

    Attributes:
        seconds: The duration of each test, by node ID.
        lines: For each module, the tests that execute each line.
        failed: The tests that failed.
    """

    seconds: dict[str, float]
    lines: dict[str, dict[int, list[str]]]
    failed: list[str]

    def tests_for(self, module: str, line: int | None, seconds: float) -> list[str]:
        """Return the tests that reach a line, or any line if it is `None`, as far as they fit into `seconds`."""
        lines = self.lines[module]
        ranked = self._ranked(module)
        if line is not None:
            # The continuation lines of a statement are not always traced.
            reaching = set(lines.get(max((other for other in lines if other <= line), default=0), ()))
            ranked = [test for test in ranked if test in reaching]
        chosen = []
        for test in ranked:
            if self.seconds[test] <= seconds:
                seconds -= self.seconds[test]
                chosen.append(test)
        return chosen

    def _ranked(self, module: str) -> list[str]:
        """Put fast tests first that reach lines which few others do. Other cases of the same test come later."""
        weights: dict[str, float] = {}
        for tests in self.lines[module].values():
            for test in tests:
                weights[test] = weights.get(test, 0) + 1 / len(tests)
        for test in weights:
            weights[test] /= self.seconds[test] + OVERHEAD_SECONDS
        cases: Counter[str] = Counter()
        for test in sorted(weights, key=lambda test: -weights[test]):
            function = test.partition("[")[0]
            cases[function] += 1
            weights[test] /= cases[function]
        return sorted(weights, key=lambda test: -weights[test])
