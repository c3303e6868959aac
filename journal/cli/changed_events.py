"""Lists the events that were repeated with other content after a restore."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from journal._base.codec.payloads import decode_json
from journal._base.format.tables import GAPS
from journal._base.storage import Store, checked, scan_all
from journal._engine.effects.after_restore.changes import find_changed_events
from journal._engine.log.reading import Scan
from journal.cli.output import format_excerpt, print_line, print_report
from journal.values import Committed

_COMMAND_NOTE: Final = " (its command has changed, which can't be allowed)"
_REQUEST_ADVICE: Final = (
    "An effect's `request` isn't stored, and can't be listed. If the error names a changed request, compare what your "
    "code sends now with the provider's records before you add `request` to --ignore-changes."
)


def show_changed_events(store: Store, path: str, as_json: bool) -> None:
    """Print the changed events that aren't allowed yet, with their data, and say how to allow the harmless ones."""
    count = 0
    can_allow = False
    for event in find_changed_events(store, _possible_repeats(store)):
        count += 1
        can_allow = can_allow or not event.has_changed_command
        record = event.record
        data = decode_json(record.payload)
        note = _COMMAND_NOTE if event.has_changed_command else ""
        print_report(
            f"changed event {record.op_id!r} in stream {record.stream!r} (position {event.position}): "
            f"{format_excerpt(data)}{note}",
            as_json,
            change="command" if event.has_changed_command else "event",
            position=event.position,
            stream=record.stream,
            op_id=record.op_id,
            data=data,
        )
    if as_json:
        return
    print_line(f"Events that differ from the old logs: {count:,}.")
    if can_allow:
        print_line(
            "Compare each with the provider's records. An event that you allow gets the lost event's results, even if "
            "its recipient or amount differs. To allow them up to a position, if all of those changes are harmless:"
        )
        print_line(
            f"    journal store confirm-restored {path} --ignore-changes event --through POSITION --reason harmless"
        )
    print_line(_REQUEST_ADVICE)


def _possible_repeats(store: Store) -> Iterator[Committed]:
    """Yield the events since the first restore. A later restore may have kept a changed event that still waits."""
    head = store.head()
    first_gap = min((gap.position for gap in checked(scan_all(store, GAPS))), default=head)
    for page in Scan(store, None, first_gap, through=head).remaining(head):
        yield from page
