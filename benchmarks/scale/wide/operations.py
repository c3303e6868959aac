"""What an operator uses: status, listings, backup, verify, the log audit and retention."""

from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from prometheus_client import CollectorRegistry, generate_latest
from starlette.testclient import TestClient
from typer.testing import CliRunner

import journal
from benchmarks.scale.wide.trial import Trial, expect
from benchmarks.scale.wide.work import by_event
from benchmarks.support import measure
from journal.cli.app import app
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from journal.ui import create_app

_LISTINGS, _UPKEEP = "Status and listings", "Backup and verify"
_ONE_IN = 20
"""One effect in so many is declined, and another is uncertain."""


class _DeclinedError(Exception):
    pass


def _charge(number: int) -> dict[str, str]:
    if number % _ONE_IN == 1:
        raise _DeclinedError("card declined")
    return {"receipt": f"ch_{number}"}


def _intents(event: journal.Committed) -> list[journal.Intent]:
    return [journal.Intent(event.effect_key("charge"), partial(_charge, event.position), permanent=_DeclinedError)]


def _time_out() -> None:
    raise TimeoutError("no answer")


async def script(trial: Trial) -> None:
    """Fill a journal that needs an operator, look at it through each interface, and then shrink it."""
    clock, log = ManualClock(datetime.now(UTC)), trial.directory / "service.log"
    async with trial.opened(clock=clock, grace=0) as j:
        with measure.info_lines(log):
            event = _fill(trial, j)
        _call_methods(trial, j, event)
        _get_pages(trial, j, event)
        registry = CollectorRegistry()
        registry.register(JournalCollector(j))
        with trial.timed(_LISTINGS, "A scrape", "Metrics"):
            generate_latest(registry)
    _run_commands(trial, event, log)
    async with trial.opened(clock=clock) as j:
        _shrink(trial, j, clock)


def _fill(trial: Trial, j: journal.Journal) -> journal.Committed:
    """Store orders with their charges, uncertain effects, timers and one long stream. Return the first order."""
    inputs, size = trial.inputs, trial.size
    j.append_across(inputs.operations(size))
    j.append_all("import", [(op_id, order) for _, op_id, order in inputs.operations(size // 2)])
    j.recover("payments", intents=_intents, start="beginning", concurrency=8)
    for stream, op_id, order in inputs.operations(max(size // _ONE_IN, 1), "trial-"):
        j.schedule(stream, order, op_id=op_id, after=timedelta(days=30))
        with suppress(journal.EffectUnresolvedError):
            j.effect(("mail", op_id), _time_out)
        j.effect(("mail", op_id), _time_out)
    return next(j.read())


def _call_methods(trial: Trial, j: journal.Journal, event: journal.Committed) -> None:
    calls: dict[str, Callable[[], object]] = {
        "`admin.status`": j.admin.status,
        "`admin.attention`": partial(j.admin.attention, limit=None),
        "`admin.timeline`": partial(j.admin.timeline, event.op_id),
        "`streams`": j.streams,
        "`store.stats`": j.store.stats,
        "`store.log`": lambda: list(j.store.log()),
    }
    for name, call in calls.items():
        with trial.timed(_LISTINGS, name):
            call()
    with trial.timed(_UPKEEP, "`store.backup`"):
        j.store.backup(trial.directory / "first-backup")
    with trial.timed(_UPKEEP, "`store.verify(deep=True)`"):
        findings = list(j.store.verify(deep=True))
    expect("findings", findings, [])


def _run_commands(trial: Trial, event: journal.Committed, log: Path) -> None:
    for command in ("status", "status --json", "status --full"):
        run_command(trial, _LISTINGS, command, exit_code=1)
    for command in ("effects", "effects --json", "effects --uncertain", "log", "log --json", "store stats"):
        run_command(trial, _LISTINGS, command)
    run_command(trial, _LISTINGS, "show", event.op_id)
    run_command(trial, _UPKEEP, "store backup", str(trial.directory / "second-backup"))
    run_command(trial, _UPKEEP, "store verify")
    run_command(trial, "The log audit", "audit logs", str(log))


def run_command(trial: Trial, feature: str, command: str, *arguments: str, exit_code: int = 0) -> str:
    """Return the output of a command. It runs in this process, because starting Python would hide its growth."""
    with trial.timed(feature, f"`journal {command}`", "Command line"):
        result = CliRunner().invoke(app, [*command.split(), trial.location, *arguments], catch_exceptions=False)
    expect(f"exit status of `journal {command}`, which printed {result.output[-500:]!r}", result.exit_code, exit_code)
    return result.stdout


def _get_pages(trial: Trial, j: journal.Journal, event: journal.Committed) -> None:
    pages = {
        "/": {},
        "/effects": {},
        "/streams": {},
        "/stream": {"name": "import"},
        "/consumers": {},
        "/consumer": {"name": "payments"},
        "/search": {"q": event.op_id},
    }
    with TestClient(create_app(j, authorize=lambda _: "operator"), base_url="http://localhost") as client:
        for path, parameters in pages.items():
            with trial.timed(_LISTINGS, f"`{path}`", "Web interface"):
                response = client.get(path, params=parameters)
            expect(f"status of {path}", response.status_code, 200)


def _shrink(trial: Trial, j: journal.Journal, clock: ManualClock) -> None:
    imported = [event.position for event in j.read("import")]
    middle = imported[len(imported) // 2]
    with trial.timed("Retention", "`store.compact`"):
        j.store.compact("import", middle, past_failures=True)
    with trial.timed("Retention", "`admin.erase_stream`"):
        j.admin.erase_stream("import", actor="operator", reason="a benchmark")
    clock.advance(timedelta(days=10))
    with trial.timed("Retention", "`store.forget_events`"):
        j.store.forget_events("customer-", older_than=timedelta(days=7), past_failures=True)
    expect(
        "events that were not forgotten",
        [name for name in j.streams() if name != "import" and any(j.read(name, after=j.store.floor(name)))],
        [],
    )
    j.append_across(trial.inputs.operations(trial.size // 2, "visit-"))
    j.recover("payments", intents=lambda event: by_event(str, event), concurrency=8)
    clock.advance(timedelta(days=10))
    with trial.timed("Retention", "`store.prune_effects`"):
        count = j.store.prune_effects(older_than=timedelta(days=7))
    expect("effects were pruned", count > 0, expected=True)
