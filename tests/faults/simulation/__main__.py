"""Run the simulations of many seeds, or show what happens in one."""

import argparse
from collections import Counter

from tests.faults.simulation.backlogs import BacklogSimulation
from tests.faults.simulation.batches.workload import BatchSimulation
from tests.faults.simulation.cancellations import CancellationSimulation
from tests.faults.simulation.commands import CommandSimulation
from tests.faults.simulation.consumers import ConsumerSimulation
from tests.faults.simulation.effects import EffectSimulation
from tests.faults.simulation.erasures import ErasureSimulation
from tests.faults.simulation.outages.workload import OutageSimulation
from tests.faults.simulation.releases.workload import ReleaseSimulation
from tests.faults.simulation.shop.workload import ShopSimulation
from tests.faults.simulation.simulation import Simulation

WORKLOADS: dict[str, list[type[Simulation]]] = {
    "effects": [EffectSimulation],
    "commands": [CommandSimulation],
    "consumers": [ConsumerSimulation, ShopSimulation, OutageSimulation, BatchSimulation, ReleaseSimulation],
    "outages": [OutageSimulation],
    "backlogs": [BacklogSimulation],
    "batches": [BatchSimulation],
    "releases": [ReleaseSimulation],
    "erasures": [ErasureSimulation],
    "cancellations": [CancellationSimulation],
}
"""Each seed runs every part of its workload."""


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.simulation", description=__doc__)
    parser.add_argument("workload", choices=list(WORKLOADS))
    parser.add_argument("--seed", type=int, help="print the trace of this seed")
    parser.add_argument("--first", type=int, default=0, help="the first seed to try")
    parser.add_argument("--count", type=int, default=1_000, help="the number of seeds to try")
    options = parser.parse_args()
    parts = WORKLOADS[options.workload]

    if options.seed is not None:
        for part in parts:
            simulation = part(options.seed)
            try:
                simulation.run()
            finally:
                print(part.__name__, *simulation.trace, sep="\n")
        return
    steps = 0
    coverage: Counter[str] = Counter()
    for seed in range(options.first, options.first + options.count):
        for part in parts:
            simulation = part(seed)
            steps += simulation.run()
            coverage.update(simulation.coverage)
    print(f"{options.count} seeds from {options.first}, {steps:,} steps: no violations")
    for situation, count in coverage.items():
        print(f"{situation}: {count:,}")


if __name__ == "__main__":
    main()
