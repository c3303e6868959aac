"""`journal vacuum`."""

from journal.cli.common import AsJson, JournalPath, open_journal, print_json, print_line


def vacuum(path: JournalPath, as_json: AsJson = False) -> None:
    """Reclaim the space of erased, compacted and pruned data.

    With LMDB, no other process may have the journal open.
    """
    with open_journal(path, readonly=False) as j:
        freed = j.vacuum()
    if as_json:
        print_json({"freed_bytes": freed})
    else:
        print_line(f"freed {freed:,} bytes")
