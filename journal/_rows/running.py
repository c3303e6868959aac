"""Stores the rows that have changed, recovers with `keep_going`, and reports each unfinished row once."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from msgspec.structs import replace

from journal._base.primitives.requests import Context, Read, Steps
from journal._base.primitives.validation import check_function, is_coroutine_function
from journal._base.storage import Reader
from journal._engine.consumers import recover_entry
from journal._engine.consumers.recover import prepare_options
from journal._engine.consumers.repairs import cursor_actions, resolutions
from journal._engine.consumers.repairs.set_aside import is_retried
from journal._engine.log import cursors, reading
from journal._engine.log.hooks import Hooks
from journal._ops.reports import leftovers
from journal._ops.reports.rows import describe_rows
from journal._rows import changes
from journal._rows.changes import GivenRows
from journal._rows.gate import RowGate
from journal.values import Committed
from journal.values.rows import LeftRow, Row, RowPlan, RowReport
from recovery import Leftover
from recovery.retry import Duration
from recovery.source import WalkOptions


def run(
    ctx: Context,
    hooks: Hooks,
    given: GivenRows,
    intents: Callable[[Row], Any],
    *,
    concurrency: int,
    max_sleep: Duration | None,
    timeout: Duration | None,
    on_progress: Callable[[int, int], object] | None,
) -> Steps[RowReport]:
    """Bring a journal and its providers up to date with some rows. See `Journal.run_rows`."""
    name = given.name
    check_function(intents, "intents", ("row",), ctx.is_async, may_yield=True)
    unwrapped: WalkOptions[Any] = WalkOptions(intents=intents)
    prepare_options(ctx, unwrapped)  # The wrapper would hide that it doesn't suit the API.
    if on_progress is not None:
        check_function(on_progress, "on_progress", ("done", "total"))
    intents_of_event = _for_events(intents)
    gate = RowGate(ctx, hooks, name, intents_of_event)
    options: WalkOptions[Committed] = WalkOptions(intents=intents_of_event, concurrency=concurrency, gate=gate)
    recover = recover_entry.recover(  # This only checks the options, so that a bad one stores nothing.
        ctx, hooks, name, options, start="beginning", max_sleep=max_sleep, timeout=timeout, report_left=leftovers.report
    )

    gate.versions = yield from changes.store(ctx, hooks, given)
    stored_through = yield from Read(reading.head)
    yield from cursor_actions.commit(name, partial(_choose_retries, ctx, name), None, ctx.action_indexes)
    if on_progress is not None:
        left = yield from _read_left(ctx, name)
        pending = {each.stream for each in left if each.state not in ("failed-permanently", "parked")}
        gate.on_turn = _start_progress(on_progress, pending.intersection(gate.versions))
    settled = yield from recover
    rows = yield from Read(partial(describe_rows, ctx.action_indexes, name, settled.left), is_long=True)
    return RowReport(tuple(_for_call(row, gate.versions, stored_through) for row in rows))


def preview(ctx: Context, hooks: Hooks, given: GivenRows) -> Steps[dict[str, RowPlan]]:
    """Return what `run` would do with each row that isn't finished and unchanged. See `Journal.preview_rows`."""
    comparison = yield from Read(partial(changes.compare, hooks.schema, given), is_long=True)
    left = yield from _read_left(ctx, given.name)
    plans: dict[str, RowPlan] = {
        each.stream: "unfinished" if each.stream in comparison.versions else "missing" for each in left if each.stream
    }
    for change in comparison.changes:
        if given.rows.get(change.row_id) is None:
            plans[change.row_id] = "removed"
        else:
            plans[change.row_id] = "edited" if change.sequence else "new"
    return plans


def _for_events(intents: Callable[[Row], Any]) -> Callable[[Committed], object]:
    """Wrap `intents` so that it takes an event. A coroutine function stays one, and so needs no thread."""

    def call(event: Committed) -> Any:
        return intents(Row(event.stream, event.data, event.op_id))

    async def call_async(event: Committed) -> object:
        return await call(event)

    return call_async if is_coroutine_function(intents) else call


def _read_left(ctx: Context, name: str) -> Steps[tuple[Leftover, ...]]:
    if (yield from Read(partial(cursors.read_row, name=name))) is None:
        return ()
    return (yield from leftovers.report(ctx, name, {}, None)).left


def _start_progress(on_progress: Callable[[int, int], object], pending: set[str]) -> Callable[[str], None]:
    """Report that no row is done yet, and return the function that counts one."""
    total = len(pending)

    def count(row_id: str) -> None:
        if row_id in pending:
            pending.remove(row_id)
            on_progress(total - len(pending), total)

    on_progress(0, total)
    return count


def _choose_retries(ctx: Context, name: str, reader: Reader) -> cursor_actions.Change | None:
    """Give another turn to each parked version, unless an operator wants it to stay there."""
    row = cursors.read_row(reader, name)
    index = cursor_actions.read_index(reader, name, ctx.action_indexes.copy())
    parked = cursor_actions.read_lasts(reader, name, index.parked - index.queued, index)
    retries = [
        replace(parked[position], action="retry", at=ctx.now(), actor="run_rows", error=None)
        for position, event in resolutions.readable_events(reader, None, parked)
        if not cursor_actions.is_set_aside(parked[position])
        and (event.sequence < reading.sequence(reader, event.stream) or is_retried(parked[position], reader))
    ]
    return (*retries, row) if retries and row else None


def _for_call(row: LeftRow, versions: Mapping[str, str], stored_through: int) -> LeftRow:
    """Correct what the store says about a row by what only the call knows: which rows it was given."""
    if row.id in versions or row.position > stored_through:
        # An overlapping call has stored a version that we weren't given, or we haven't got to the row.
        return replace(row, state="waiting", error=None, needs_operator=False) if row.state == "missing" else row
    # It may have had no turn, and a wrong file may not even have the columns that `intents` needs.
    if row.id and row.state in ("waiting", "stuck"):
        return replace(row, state="missing", needs_operator=True)
    return row
