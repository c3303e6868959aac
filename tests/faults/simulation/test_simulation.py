"""The invariants hold in the simulation, and seeded bugs violate them."""

from collections import Counter
from typing import Any, Final

import pytest

from journal._core.effects import ledger
from journal.app._engine.limits.limits import LimitState
from tests.faults.simulation.bugs import COMMAND_BUGS, CONSUMER_BUGS, EFFECT_BUGS, JOB_BUGS, SERVICE_BUGS, Bug
from tests.faults.simulation.commands import CommandSimulation
from tests.faults.simulation.composition import campaign
from tests.faults.simulation.composition.equivalences import check
from tests.faults.simulation.composition.source import Action, Application, Callee, Event, Handler, Limit, Order
from tests.faults.simulation.consumers import ConsumerSimulation
from tests.faults.simulation.effects import EffectSimulation
from tests.faults.simulation.jobs import JobSimulation
from tests.faults.simulation.scheduler import ViolationError
from tests.faults.simulation.shop.bugs import SHOP_BUGS
from tests.faults.simulation.shop.workload import ShopSimulation
from tests.faults.simulation.simulation import Simulation

WORKLOADS: Final = {
    EffectSimulation: EFFECT_BUGS,
    CommandSimulation: COMMAND_BUGS,
    ConsumerSimulation: CONSUMER_BUGS,
    ShopSimulation: SHOP_BUGS,
    JobSimulation: JOB_BUGS,
}
SEEDS: Final = {EffectSimulation: 200, CommandSimulation: 60, JobSimulation: 120}
CONSUMER_SEEDS_MIN: Final = 30
BUG_SEEDS_MAX: Final = 2_000
BLOCKS: Final = 4
APPLICATIONS: Final = 140


@pytest.mark.parametrize("block", range(BLOCKS))
@pytest.mark.parametrize("workload", SEEDS)
def test_invariants_hold(workload: type[Simulation], block: int) -> None:
    for seed in range(block, SEEDS[workload], BLOCKS):
        workload(seed).run()


@pytest.mark.parametrize("workload", [ConsumerSimulation, ShopSimulation])
def test_invariants_of_consumers_hold_in_every_counted_situation(workload: type[Simulation]) -> None:
    coverage: Counter[str] = Counter()
    for seed in range(10 * CONSUMER_SEEDS_MIN):
        simulation = workload(seed)
        simulation.run()
        coverage.update(simulation.coverage)
        if seed >= CONSUMER_SEEDS_MIN and all(coverage.values()):
            return
    pytest.fail(f"a situation never occurred: {coverage}")


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "workload, bug",
    [pytest.param(workload, bug, id=name) for workload, bugs in WORKLOADS.items() for name, bug in bugs.items()],
)
def test_seeded_bug_is_found(monkeypatch: pytest.MonkeyPatch, workload: type[Simulation], bug: Bug) -> None:
    real = getattr(bug.target, bug.attribute)
    monkeypatch.setattr(bug.target, bug.attribute, lambda *args, **kwargs: bug.wrapper(real, *args, **kwargs))
    # This check would catch some bugs before the audit.
    monkeypatch.setattr(ledger, "check_transition", lambda *_: None)

    with pytest.raises(ViolationError, match=rf"^.*({bug.violation})(?s:.*) --seed \d+$"):
        for seed in range(BUG_SEEDS_MAX):
            workload(seed, bug.settings).run()


@pytest.mark.parametrize("workload", WORKLOADS)
def test_same_seed_gives_same_trace(workload: type[Simulation]) -> None:
    for seed in range(5):
        first, second = workload(seed), workload(seed)

        assert first.run() == second.run()
        assert first.trace == second.trace


@pytest.mark.parametrize("block", range(BLOCKS))
def test_generated_applications_break_no_rule(block: int) -> None:
    for seed in range(block, APPLICATIONS, BLOCKS):
        if report := campaign.report(seed):
            pytest.fail(report, pytrace=False)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("bug", SERVICE_BUGS.values(), ids=list(SERVICE_BUGS))
def test_generated_applications_find_a_seeded_bug(monkeypatch: pytest.MonkeyPatch, bug: Bug) -> None:
    real = getattr(bug.target, bug.attribute)
    monkeypatch.setattr(bug.target, bug.attribute, lambda *args, **kwargs: bug.wrapper(real, *args, **kwargs))

    with pytest.raises(ViolationError, match=bug.violation):
        for application, change in map(campaign.case, range(APPLICATIONS)):
            if application.has_events:
                check(application, change)


@pytest.mark.parametrize("is_by_customer", [False, True])
@pytest.mark.parametrize("concurrency,rate", [(1, 0), (0, 3), (1, 3)])
def test_no_limit_stands_idle_with_limits_on_a_handler_and_its_effect(
    concurrency: int, rate: int, is_by_customer: bool
) -> None:
    limits = Limit("api", rate=1, period=4), Limit("pool", concurrency, rate, 30, is_by_customer)
    callees = Callee("send", limits=("api",)), Callee("pack", seconds=15)
    send = (Action("call", "send"),)
    handlers = (
        Handler("bulk", send, ("pool",)),
        Handler("slow", (Action("call", "pack"),), ("pool",)),
        Handler("urgent", send),
    )
    events = []
    for number, name in enumerate(["bulk", "bulk", "slow", "urgent"]):
        events += [Event("submit", (name, Order(f"job{number}"))), Event("run", (1,))]

    check(Application(0, limits, callees, handlers, tuple(events), concurrency=2), "plain Python")


@pytest.mark.slow(nightly=True)
def test_failure_is_reduced_to_a_test_that_fails_until_the_bug_is_fixed(monkeypatch: pytest.MonkeyPatch) -> None:
    names: dict[str, Any] = {}
    with monkeypatch.context() as patch:
        patch.setattr(LimitState, "room", lambda *_: 1)
        exec(next(filter(None, map(campaign.report, range(APPLICATIONS)))), names)
        (test,) = (value for name, value in names.items() if name.startswith("test_"))

        with pytest.raises(ViolationError, match="is kept"):
            test()

    test()
