"""`journal store vacuum`."""

from journal.cli.arguments import AsJson
from journal.cli.location import JournalPath
from journal.cli.opening import open_journal
from journal.cli.output import print_report


def vacuum(path: JournalPath, as_json: AsJson = False) -> None:
    """Shrink the journal after data was erased or deleted.

    If the journal is in a local directory, no other process may have it open.
    """
    with open_journal(path, readonly=False) as j:
        freed = j.store.vacuum()
    print_report(f"freed {freed:,} bytes", as_json, freed_bytes=freed)
