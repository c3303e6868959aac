"""The situations, and what is true in each of them."""

import contextlib
import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from operator import methodcaller as step
from typing import Any, Literal

from journal import Committed, Intent, Retry
from journal.values.rows import REMEDIES
from tests.integration.situations import lists, troubles as t
from tests.integration.situations.bank import OF_OUTAGES
from tests.integration.situations.orders import Provider
from tests.integration.situations.service import (
    CONCURRENT,
    NAME,
    PARALLEL_RECOVER,
    PROJECTION,
    RECOVER,
    SCRIPT,
    SINGLE,
    Runner,
    Service,
)
from tests.integration.situations.troubles import Trouble
from tests.support import postgres
from tests.support.interpreter import Interpreter
from tests.support.operators import BY

Step = Callable[[Service], object]


@dataclass(frozen=True)
class Cause:
    """A problem that every display has to name. `error` is a part of its error."""

    reason: str
    count: int = 1
    error: str = ""
    provider: str | None = None
    consumer: str | None = NAME


@dataclass(frozen=True)
class Situation:
    """A row of the table.

    Attributes:
        steps: The functions that are called with a new service, in order.
        causes: Everything that is then wrong.
        who: Who has to act.
        offers: Actions that an operator needs here. The displays may offer more.
        withholds: Actions that would be useless or harmful here.
        says: Phrases that every display must have.
        headline: A part of the headline.
        never_says: Phrases that none may have.
        stop: The `Stop.reason` with which `recover` has last returned, if that is the runner.
        stream: If set, the operator looks at this stream only.
        only_stream: If set, the view of this stream must show the same as that of the journal.
        has_one_due_event: Whether parking one event leaves a missing worker with nothing to do, which ends its alarm.
        stores: The stores on which to stage it.
    """

    name: str
    runner: Runner
    steps: Sequence[Any]
    causes: list[Cause]
    who: Literal["nobody", "operator", "provider"]
    offers: tuple[str, ...] = ()
    withholds: tuple[str, ...] = ()
    says: tuple[str, ...] = ()
    headline: str = ""
    never_says: tuple[str, ...] = ()
    stop: str | None = None
    stream: str | None = None
    only_stream: str | None = None
    has_one_due_event: bool = False
    stores: tuple[str, ...] = ("lmdb",)

    @property
    def id(self) -> str:
        return f"{self.name}, {self.runner.name}".replace(",", "").replace(" ", "-")


RUNNERS = (RECOVER, PARALLEL_RECOVER, SINGLE, CONCURRENT)
WORKERS = (SINGLE, CONCURRENT)
BOTH_STORES = ("lmdb", "postgres")
PARK, RETRY, DISMISS = "park_event", "retry_consumer", "dismiss_event"

SIX_MINUTES = step("wait", minutes=6)
AFTER_THE_BACKOFF = step("wait", minutes=66)
A_WEEK = step("wait", days=7, minutes=1)
STOP = step("stop_worker")
PAUSE = step("pause")
RESTORE = [step("back_up"), step("restore")]
UNCONFIRMED = Cause("unconfirmed-restore", consumer=None)


def patiently(service: Service, backoff: int = 365 * t.DAY) -> None:
    """Leave the worker some attempts after a failure."""
    service.retry = Retry(stuck_after=1_000, initial=backoff)


def fail(*troubles: Trouble) -> Step:
    return step("fail", *troubles)


def blocked_by(trouble: Trouble, count: int = 1) -> list[Cause]:
    """Return the causes of streams that a trouble blocks."""
    provider = trouble.options.get("provider")
    return [
        Cause("outage" if trouble.run is t.DOWN.run and provider else trouble.reason, count, trouble.error, provider)
    ]


def each_stop() -> Iterator[Situation]:
    """Yield each reason for which an event can block its cursor, once that has lasted too long."""
    for runner in RUNNERS:
        kinds = [t.FAILED, t.REPEATED, t.BUG, t.UNRESOLVED, t.UNCERTAIN, t.HANDLED, t.UNSTORABLE]
        for trouble in [*kinds, t.CONFLICT, t.SHARED, t.CORRUPT, t.ORPHANED, t.SKIPPED]:
            yield Situation(
                f"{trouble.name} for six minutes",
                runner,
                [fail(trouble), SIX_MINUTES],
                blocked_by(trouble),
                "operator",
                offers=(PARK,) if trouble in kinds[:5] else (),
                stop=trouble.stop,
                stores=BOTH_STORES if trouble is t.UNCERTAIN and runner is not PARALLEL_RECOVER else ("lmdb",),
            )
        yield Situation(
            "running elsewhere",
            runner,
            [patiently, fail(t.IN_FLIGHT)],
            blocked_by(t.IN_FLIGHT),
            "nobody",
            stop="in_flight",
            stores=("postgres",),  # A process can open a local journal only once.
        )
    hurried = [step("append", t.HEALTHY), step("append", t.HEALTHY), step("work", timeout=1e-9)]
    yield Situation("out of time", RECOVER, hurried, [], "nobody", stop="timeout")
    paused = [step("work"), PAUSE, step("append", t.HEALTHY), step("work")]
    yield Situation("paused", RECOVER, paused, [Cause("paused")], "nobody", offers=("resume",), stop="paused")


def each_state() -> Iterator[Situation]:
    """Yield a failure while its cursor is still retrying, is paused, has no process, or was restored."""
    for runner in (*RUNNERS, PROJECTION):
        trouble = t.BUG if runner is PROJECTION else t.FAILED
        row = partial(Situation, runner=runner, stop=trouble.stop)
        failed, causes = [patiently, fail(trouble)], blocked_by(trouble)
        stopped = [Cause("stopped")] if runner.has_process else []
        yield row("one failure", steps=failed, causes=causes, who="nobody", withholds=(PARK, DISMISS))
        if runner is not PROJECTION:
            yield row(
                "a failure and a pause",
                steps=[*failed, PAUSE],
                causes=[*causes, Cause("paused")],
                who="nobody",
                offers=("resume",),
                withholds=(RETRY,),
            )
        yield row(
            "a failure and a restore",
            steps=[*failed, *RESTORE],
            causes=[*causes, *stopped, UNCONFIRMED],
            who="operator",
            offers=("confirm_restored",),
        )
        if runner.has_process:
            yield row("a failure and a restart", steps=[*failed, STOP], causes=[*causes, *stopped], who="nobody")
            yield row(
                "a bug and no process",
                steps=[fail(t.BUG), STOP, AFTER_THE_BACKOFF],
                causes=[*blocked_by(t.BUG), Cause("unattended")],
                who="operator",
                has_one_due_event=True,
                stores=BOTH_STORES if runner is SINGLE else ("lmdb",),
            )
    yield Situation(
        "a bug", PROJECTION, [fail(t.BUG)], blocked_by(t.BUG), "operator", withholds=(PARK, DISMISS), stores=BOTH_STORES
    )


def several_causes() -> Iterator[Situation]:
    row = partial(Situation, runner=CONCURRENT, who="operator")
    three_bugs = [fail(t.BUG, t.BUG, t.BUG), STOP, AFTER_THE_BACKOFF]
    yield row("three bugs and no process", steps=three_bugs, causes=[*blocked_by(t.BUG, 3), Cause("unattended")])
    yield row(
        "the second of three bugs and no process",
        steps=three_bugs,
        causes=[*blocked_by(t.BUG), Cause("unattended")],
        offers=(PARK,),
        stream="bug-2",
    )
    outage_and_bugs = [t.DOWN, t.DOWN, t.DOWN, t.BUG, t.BUG]
    causes = [*blocked_by(t.DOWN, 3), *blocked_by(t.BUG, 2)]
    yield row("an outage and two bugs", steps=[fail(*outage_and_bugs)], causes=causes, stores=BOTH_STORES)
    yield row(
        "an outage, two bugs and an uncertain effect",
        steps=[fail(*outage_and_bugs, t.UNCERTAIN)],
        causes=[*causes, *blocked_by(t.UNCERTAIN)],
    )
    yield row(
        "an outage, two bugs and a pause",
        steps=[fail(*outage_and_bugs), PAUSE],
        causes=[*causes, Cause("paused")],
        withholds=(RETRY,),
    )
    yield row(
        "a failure, a poll and a late timer without a process",
        steps=[fail(t.FAILED, t.WAITING), STOP, step("set_timer", "ann"), AFTER_THE_BACKOFF],
        causes=[*blocked_by(t.FAILED), Cause("waiting"), Cause("unattended"), Cause("timer-late", consumer=None)],
        has_one_due_event=True,
    )
    for runner in (RECOVER, SINGLE):
        yield Situation(
            "a declined card, a continued effect and a bug",
            runner,
            [step("pass_events", t.DECLINED, t.CONTINUED), fail(t.BUG), SIX_MINUTES],
            [*blocked_by(t.DECLINED), Cause("continued-effect", consumer=None), *blocked_by(t.BUG)],
            "operator",
        )


def outages() -> Iterator[Situation]:
    for runner in RUNNERS:
        row = partial(Situation, runner=runner, causes=blocked_by(t.DOWN), stop="failed")
        yield row("a short outage", steps=[patiently, fail(t.STILL_DOWN)], who="nobody", withholds=(PARK, DISMISS))
        yield row("a long outage", steps=[fail(t.STILL_DOWN), SIX_MINUTES], who="provider")
    steps = [fail(t.DOWN, t.DOWN, t.DOWN), SIX_MINUTES]
    yield Situation("an outage for three", CONCURRENT, steps, blocked_by(t.DOWN, 3), "provider", withholds=(PARK,))
    steps = [fail(t.STILL_DOWN), step("queue", t.STILL_DOWN, 29), SIX_MINUTES]
    yield Situation("an outage for 30", SINGLE, steps, blocked_by(t.DOWN, 30), "provider")


def limits() -> Iterator[Situation]:
    row = partial(Situation, runner=CONCURRENT)
    backlog = [step("put_off_probes"), fail(*[t.DOWN] * 8), step("queue", t.DOWN, 12)]
    causes = blocked_by(t.DOWN, 20)
    yield row("an open circuit", steps=[patiently, *backlog], causes=causes, who="nobody", withholds=(PARK, DISMISS))
    yield row(
        "an open circuit for six minutes",
        steps=[*backlog, SIX_MINUTES],
        causes=causes,
        who="provider",
        withholds=(PARK, DISMISS),
    )
    in_doubt = [
        patiently,
        step("work"),
        *[step("succeed"), fail(t.UNRESOLVED)] * 16,
        step("append", t.HEALTHY),
        SIX_MINUTES,
    ]
    causes = [*blocked_by(t.UNRESOLVED, 16), Cause("at-limit", 16)]
    yield row("the in-doubt limit", steps=in_doubt, causes=causes, who="operator")
    for runner in RUNNERS:
        steps = [fail(t.FAILED), step("queue", t.FAILED, 2, "failed-1"), SIX_MINUTES]
        yield row("events behind a failure", runner=runner, steps=steps, causes=blocked_by(t.FAILED), who="operator")


def kill_worker(trouble: Trouble, service: Service) -> None:
    """Replace the journal with one whose worker was killed while this trouble blocked an event."""
    service.close()
    killed = service.folder.parent / "killed"
    if not killed.exists():  # A test stages its situation several times.
        killed.mkdir()
        with contextlib.closing(Interpreter()) as worker:
            worker.run("from tests.integration.situations.service import *")
            runner = "CONCURRENT" if service.runner is CONCURRENT else "SINGLE"
            worker.run(f"service = Service(Path({str(killed)!r}), {str(killed / 'journal')!r}, {runner})")
            worker.run("service.retry = Retry(stuck_after=1_000, initial=365 * troubles.DAY)")
            worker.run(f"service.fail(troubles.{trouble.name.upper()})")
    shutil.copytree(killed / "journal", service.location, dirs_exist_ok=True)
    service.open()


def recover_by_number(trouble: Trouble, service: Service) -> None:
    service.append(trouble)
    service.j.recover(0, intents=service.intents)


def finish_large_orders(service: Service) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key(f"item-{item}"), dict, idempotent="forever") for item in range(37)]

    service.j.append_all("orders", [(str(number), {}) for number in range(251)])
    service.j.recover(NAME, intents=intents)


def load_previous_release(service: Service) -> None:
    """Replace the journal with an empty one at the previous level of the format."""
    service.close()
    postgres.sql(service.location, "UPDATE header SET level = level - 1")
    service.open(readonly=True)


def alarms() -> Iterator[Situation]:
    """Yield the situations in which it's easy to raise a false alarm, or to miss a true one."""
    yield Situation("251 large orders", RECOVER, [finish_large_orders], [], "nobody")
    for trouble in (t.FAILED, t.REPEATED):
        steps: list[Step] = [partial(recover_by_number, trouble)]
        yield Situation(f"{trouble.name} under a numeric cursor", RECOVER, steps, [], "nobody")
    declined = [Cause("permanent-failure", error="card declined", consumer=None)]
    steps = [partial(recover_by_number, t.DECLINED)]
    yield Situation("declined under a numeric cursor", RECOVER, steps, declined, "nobody")
    yield Situation(
        "an old format",
        RECOVER,
        [load_previous_release],
        [Cause("upgrade", consumer=None)],
        "operator",
        stores=("postgres",),
    )

    for runner in RUNNERS:
        row = partial(Situation, runner=runner, stop="waiting")
        yield Situation("all is well", runner, [step("pass_events", t.HEALTHY), A_WEEK], [], "nobody")
        yield row(
            "a poll for six minutes", steps=[fail(t.WAITING), SIX_MINUTES], causes=[Cause("waiting")], who="nobody"
        )
        yield row(
            "a poll for a week",
            steps=[fail(t.WAITING), STOP, A_WEEK, step("work")],
            causes=[Cause("waiting")],
            who="operator",
        )
    for runner in WORKERS:
        steps = [step("work"), STOP, step("append", t.HEALTHY), SIX_MINUTES]
        yield Situation("abandoned", runner, steps, [Cause("unattended")], "operator", offers=("move_cursor",))
        for trouble in (t.FAILED, t.WAITING):
            steps = [partial(kill_worker, trouble), SIX_MINUTES]
            causes = [*blocked_by(trouble), Cause("unattended")]
            yield Situation(f"killed while {trouble.name}", runner, steps, causes, "operator", has_one_due_event=True)
    hung = [lambda service: service.hang(service.j, "export"), step("wait", minutes=61)]
    yield Situation("a hung effect", RECOVER, hung, [Cause("hung-effect", consumer=None)], "operator")


def retry_parked(service: Service) -> None:
    service.j.admin.retry_consumer(NAME, position=1, **BY)


def parked_events() -> Iterator[Situation]:
    for runner in (RECOVER, *WORKERS):
        parked = [fail(t.FAILED), step("park")]
        row = partial(Situation, runner=runner, causes=[Cause("parked")], offers=(RETRY,))
        yield row("a parked event", steps=parked, who="nobody")
        yield row("an event parked for a week", steps=[*parked, A_WEEK], who="operator")
    queued = [fail(t.BUG), step("park"), retry_parked]
    yield Situation("a queued retry", RECOVER, queued, [Cause("queued")], "nobody")
    failed = [Cause("retry-failed", error="KeyError")]
    yield Situation("a failed retry", RECOVER, [*queued, step("work")], failed, "operator", offers=(RETRY,))
    rejected = [fail(t.FAILED), step("park"), step("change", "failed-1", t.DECLINED), retry_parked, step("work")]
    yield Situation(
        "a parked event that was rejected",
        RECOVER,
        rejected,
        [Cause("retry-failed"), *blocked_by(t.DECLINED)],
        "operator",
        withholds=(RETRY,),
    )
    two = [fail(t.FAILED, t.UNMAILED), step("park", 1, 2)]
    yield Situation("parked at different effects", CONCURRENT, two, [Cause("parked")] * 2, "nobody", offers=(RETRY,))


def park_all(*troubles: Trouble) -> Step:
    """Return a step that parks a new event with each of these troubles."""

    def park(service: Service) -> None:
        positions = [service.append(trouble).position for trouble in troubles]
        service.work()
        service.park(*positions)

    return park


def dead_workers() -> Iterator[Situation]:
    """Yield something to park, retry, resolve or dismiss, while an event waits for a worker that has stopped."""
    dead = [STOP, step("append", t.HEALTHY), AFTER_THE_BACKOFF]
    for runner in WORKERS:
        row = partial(Situation, runner=runner, who="operator")
        causes = [*blocked_by(t.UNCERTAIN), Cause("unattended")]
        yield row("an uncertain effect and no process", steps=[fail(t.UNCERTAIN), *dead], causes=causes, offers=(PARK,))
        steps, causes = [fail(t.FAILED), step("park"), *dead], [Cause("parked"), Cause("unattended")]
        yield row("a parked event and no process", steps=steps, causes=causes, offers=(RETRY, DISMISS))
        steps = [partial(patiently, backoff=t.HOUR), fail(t.BUG), STOP, AFTER_THE_BACKOFF]
        causes = [*blocked_by(t.BUG), Cause("unattended")]
        yield row("a bug and a stopped worker", steps=steps, causes=causes, has_one_due_event=True)


def scripts() -> Iterator[Situation]:
    row = partial(Situation, runner=SCRIPT, who="operator")
    mails = [step("queue", t.DELIVERED, 51), step("queue", t.UNANSWERED, 4), step("queue", t.DEFERRED, 1)]
    yield row(
        "51 delivered mails, four in doubt and one deferred",
        steps=[park_all(t.FAILED), *mails, step("work"), step("work")],
        causes=[Cause("parked"), *blocked_by(t.UNCERTAIN, 4), Cause("failed", error="451", provider="mail")],
        offers=(DISMISS,),
        never_says=("which keeps failing",),
    )
    others = [step("queue", trouble, 1) for trouble in (t.HEALTHY, t.DECLINED, t.UNCERTAIN, t.BUG, t.WAITING)]
    yield row(
        "mixed leftovers",
        steps=[park_all(t.FAILED, t.FAILED, t.UNMAILED), *others, step("work"), step("work")],
        causes=[
            *[Cause("parked")] * 3,
            *blocked_by(t.DECLINED),
            *blocked_by(t.UNCERTAIN),
            *blocked_by(t.BUG),
            Cause("waiting"),
        ],
        offers=(RETRY, DISMISS),
    )


ROW_REASONS = {
    "waiting": "waiting",
    "missing": "withheld",
    "rejected": "permanent-failure",
    "changed": "conflict",
    "uncertain": "uncertain",
    "parked": "parked",
    "stuck": "error",
}


def rows() -> Iterator[Situation]:
    row = partial(Situation, runner=RECOVER, never_says=lists.FOR_CONSUMERS)
    for name, case in lists.CASES.items():
        yield row(
            f"a row, {name}",
            steps=[case.run],
            causes=[Cause(ROW_REASONS[case.state])],
            who="operator" if case.needs_operator else "nobody",
            offers=case.offers,
            says=(REMEDIES[case.state].replace("`", ""),),
            headline=f"1 {case.state} row",
            only_stream="bob",
        )
    counts = {"waiting": 1, "missing": 1, "rejected": 2, "changed": 1, "uncertain": 2, "parked": 4, "stuck": 1}
    causes = [Cause(ROW_REASONS[state], count) for state, count in counts.items()]
    yield row("twelve leftover rows", steps=[lists.leave_twelve], causes=causes, who="operator")


def refund_beside_other_events(service: Service) -> None:
    saga = Provider(ship="declined", refund="declined").saga()
    service.run_saga(saga, events=saga.reducer.events | dict)


def kill_inside_run(service: Service) -> None:
    """Let another process die in `Saga.run`, during a step that has a lookup."""
    service.close()
    with contextlib.closing(Interpreter()) as process:
        process.run("from tests.integration.situations.orders import run_until_reserving")
        process.run(f"run_until_reserving({str(service.location)!r})")
    service.open()


def sagas() -> Iterator[Situation]:
    row = partial(Situation, runner=CONCURRENT, who="operator")
    declined = [lambda service: service.run_saga(Provider(ship="declined", refund="declined").saga())]
    refund = Cause("declined", error="no refund", consumer="order")
    yield row("a declined refund", steps=declined, causes=[refund], offers=("resolve",))
    dead = [*declined, STOP, AFTER_THE_BACKOFF]
    yield row(
        "a declined refund and no process",
        steps=dead,
        causes=[refund, Cause("unattended", consumer="order")],
        has_one_due_event=True,
    )

    row = partial(row, stores=BOTH_STORES)
    yield row(
        "a declined refund beside other event types",
        steps=[refund_beside_other_events],
        causes=[refund],
        offers=("resolve",),
        never_says=("SagaEvent",),
    )
    yield row(
        "a refund that a bank declines over HTTP",
        steps=[step("refund_at_declining_bank")],
        causes=[Cause("declined", error="402", consumer="order")],
        offers=("resolve",),
        never_says=OF_OUTAGES,
    )
    yield row(
        "a saga that was killed inside run",
        steps=[kill_inside_run, SIX_MINUTES],
        causes=[Cause("unattended", consumer="order")],
        withholds=("resolve", "resolve_group"),
        has_one_due_event=True,
    )


def busy_providers() -> Iterator[Situation]:
    row = partial(Situation, runner=CONCURRENT, who="nobody", withholds=(PARK, DISMISS), never_says=("keeps failing",))
    queue = [Cause("slow", 4, provider="payments")]
    yield row("a slow provider", steps=[step("congest", 12, waiting=4), SIX_MINUTES], causes=queue)
    limited = [step("reopen", rate_limits={"payments": 1 / t.HOUR}), step("flood", t.SLOW, 5, waiting=4), SIX_MINUTES]
    yield row("a rate-limited provider", steps=limited, causes=queue)


def resubmit(service: Service) -> None:
    service.j.append("healthy-1", {}, op_id="order-1")


def restores() -> Iterator[Situation]:
    row = partial(Situation, runner=RECOVER, who="operator")
    lose_event = [step("work"), step("back_up"), step("pass_events", t.HEALTHY), step("restore")]
    yield row("a lost event", steps=lose_event, causes=[UNCONFIRMED], offers=("confirm_restored",))
    held = [Cause(reason, consumer=None) for reason in ("held", "missing-effect", "looking-up")]
    yield row("a held stream", steps=[*lose_event, step("confirm")], causes=held)
    resubmitted = [*lose_event, step("confirm"), resubmit]
    yield row("a resubmitted event", steps=resubmitted, causes=held, offers=("release",))
    for runner in (RECOVER, *WORKERS):
        steps = [step("pass_events", t.HEALTHY), *RESTORE, fail(t.HEALTHY)]
        causes = [UNCONFIRMED, Cause("restored")]
        yield row("a new event after a restore", runner=runner, steps=steps, causes=causes)


def fire_timers(service: Service) -> None:
    service.j.admin.fire_timers()


def drain(service: Service) -> None:
    service.j.drain()


def timers_and_outbox() -> Iterator[Situation]:
    row = partial(Situation, runner=SINGLE, stores=BOTH_STORES)
    yield row("a future timer", steps=[step("set_timer", "ann")], causes=[], who="nobody")
    late = [step("work"), STOP, step("set_timer", "ann"), step("wait", minutes=7)]
    yield row("a late timer", steps=late, causes=[Cause("timer-late", consumer=None)], who="operator")
    refused = [step("set_timer", "ann"), step("seal"), step("wait", minutes=1), fire_timers]
    failing = [Cause("timer-failing", error="the order is sealed", consumer=None)]
    yield row("a refused timer", steps=refused, causes=failing, who="operator", offers=("cancel_timer",))

    row = partial(Situation, runner=SINGLE, stores=("postgres",))
    enqueued = [step("work"), STOP, step("enqueue")]
    waiting = [Cause("outbox-waiting", consumer=None)]
    yield row("a new outbox entry", steps=enqueued, causes=waiting, who="nobody")
    yield row("an outbox without a process", steps=[*enqueued, SIX_MINUTES], causes=waiting, who="operator")
    refused = [step("enqueue"), step("seal"), drain]
    yield row("a refused outbox entry", steps=refused, causes=[Cause("outbox-refused", consumer=None)], who="operator")


SITUATIONS = [
    *each_stop(),
    *each_state(),
    *several_causes(),
    *outages(),
    *limits(),
    *alarms(),
    *parked_events(),
    *dead_workers(),
    *scripts(),
    *rows(),
    *sagas(),
    *busy_providers(),
    *restores(),
    *timers_and_outbox(),
]
