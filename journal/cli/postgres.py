"""The commands for a journal on PostgreSQL."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Annotated, Any

import msgspec
import typer

from journal._codec.keys import decode_key
from journal._codec.payloads import decode_json
from journal._core.effects.reading import read_late_events
from journal._runtime.handle import is_postgres_url
from journal.cli import common

_Url = Annotated[Any, common.location_argument("URL", "The journal's PostgreSQL URL.")]
_EntryIds = Annotated[list[int], typer.Argument(metavar="ID...", help="IDs from `journal outbox`.", show_default=False)]


def mark_restored(path: _Url, as_json: common.AsJson = False) -> None:
    """Declare that the database may have lost commits, for example after restoring a disk snapshot.

    No host then runs new effects until you call `confirm_restored()`.
    """
    with _open_store(path, readonly=False) as store:
        store.mark_restored()
    _report(
        f"marked {path} as restored; new effects are held until you call confirm_restored()", as_json, path=str(path)
    )


def owners(
    path: _Url,
    include_ended: Annotated[bool, typer.Option("--all", help="Include owners that have ended.")] = False,
    as_json: common.AsJson = False,
) -> None:
    """List the processes that have the journal open for writing.

    Each open journal object is an owner. An owner is alive while it sends heartbeats. A silent owner sends none, but
    may still be running.
    """
    with _open_store(path) as store:
        found = [owner for owner in store.list_owners() if include_ended or owner.status != "ended"]
    rows = [msgspec.to_builtins(owner) | {"owner": f"{owner.owner:016x}"} for owner in found]
    _print(rows, ("owner", "status", "host", "pid", "last_seen_at"), as_json)


def retire_owner(
    path: _Url,
    owner: Annotated[str, typer.Argument(metavar="OWNER", help="An ID from `journal owners`.", show_default=False)],
    as_json: common.AsJson = False,
) -> None:
    """Declare that an owner that sends no heartbeats has stopped, so that its unsent effects can run again.

    First make sure that its process has ended. Otherwise an effect can happen twice.
    """
    with _open_store(path, readonly=False) as store:
        found = {f"{one.owner:016x}": one for one in store.list_owners()}.get(owner)
        if found is None:
            common.fail(f"no owner has the ID {owner}; list them with `journal owners`")
        if found.status == "alive":
            common.fail(
                f"owner {owner} is alive; stop process {found.pid} on {found.host}, and wait until it is silent"
            )
        store.retire_owner(found.owner)
    _report(f"retired owner {owner}", as_json, owner=owner)


def late(path: common.JournalPath, as_json: common.AsJson = False) -> None:
    """List effect outcomes that arrived after another outcome had been recorded.

    Such an effect may have happened twice. If the effect is uncertain, the late result may let you resolve it.
    """
    with common.open_journal(path) as j:
        events = {row.position: row.record for row in read_late_events(j._store)}  # noqa: SLF001 - no public method
    rows = [
        {
            "position": position,
            "at": event.at,
            "key": decode_key(event.key),
            "outcome": event.reason,
            "proof": decode_json(event.proof or b"null"),
        }
        for position, event in sorted(events.items())
    ]
    _print(rows, ("position", "at", "key", "outcome", "proof"), as_json)


def outbox(path: common.JournalPath, as_json: common.AsJson = False) -> None:
    """List enqueued operations that are waiting or were refused.

    Exits with 1 if any were refused.
    """
    with common.open_journal(path) as j:
        entries = j.outbox()
    _print(msgspec.to_builtins(entries), ("id", "at", "stream", "op_id", "reason"), as_json)
    if any(entry.reason for entry in entries):
        raise typer.Exit(common.EXIT_FOUND)


def retry_refused(path: common.JournalPath, ids: _EntryIds, as_json: common.AsJson = False) -> None:
    """Let the application try to append refused outbox entries again."""
    _resolve_refused(path, ids, as_json, retry=True)


def discard_refused(path: common.JournalPath, ids: _EntryIds, as_json: common.AsJson = False) -> None:
    """Delete refused outbox entries."""
    _resolve_refused(path, ids, as_json, retry=False)


def _resolve_refused(path: common.JournalPath, ids: list[int], as_json: bool, *, retry: bool) -> None:
    with common.open_journal(path, readonly=False) as j:
        if unknown := set(ids) - {entry.id for entry in j.outbox() if entry.reason}:
            common.fail(f"no refused entry has the ID {min(unknown)}; list them with `journal outbox`")
        for entry_id in filter(j.retry_refused if retry else j.discard_refused, ids):
            _report(f"entry {entry_id} {'is waiting again' if retry else 'was deleted'}", as_json, id=entry_id)


def _report(text: str, as_json: bool, **fields: object) -> None:
    if as_json:
        common.print_json(fields)
    else:
        common.print_line(text)


def _print(rows: list[dict[str, Any]], columns: tuple[str, ...], as_json: bool) -> None:
    if as_json:
        for row in rows:
            common.print_json(row)
    else:
        formats: dict[str, Any] = {
            "at": common.format_time,
            "key": common.format_key,
            "proof": lambda proof: msgspec.json.encode(proof).decode(),
        }
        common.print_rows(
            ([formats[name](row[name]) if name in formats else row[name] for name in columns] for row in rows), columns
        )


def _require_url(path: _Url) -> None:
    if not is_postgres_url(path):
        common.fail(f"this command needs a postgresql:// URL, not {path}")


@contextlib.contextmanager
def _open_store(path: _Url, *, readonly: bool = True) -> Iterator[Any]:
    _require_url(path)
    with common.open_journal(path, readonly=readonly) as j:
        yield j._store  # noqa: SLF001 - these operations have no public method
