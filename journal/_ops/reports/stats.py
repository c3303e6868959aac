"""The counts and sizes of a journal."""

from __future__ import annotations

from journal._base import storage
from journal._base.format import records, tables
from journal._engine.effects.ledger import phase_prefix
from journal._engine.log import outbox
from journal.values import Stats


def read_stats(store: storage.Backend, *, commits: int, entries: int) -> Stats:
    """Return the journal's counts and sizes. See `j.store.stats`."""
    count = store.count
    map_bytes, used_bytes, file_bytes = store.sizes()
    head = store.head()
    return Stats(
        journal_id=store.journal_id,
        format_version=records.FORMAT_VERSION,
        head=head,
        records=storage.count_records(store, head),
        operations=count(tables.IDENTITIES),
        streams=count(tables.STREAMS),
        effects=count(tables.EFFECTS) + count(tables.OPEN) - count(phase_prefix(records.CLEARED)),
        unfinished=count(tables.OPEN) + count(phase_prefix(records.FAILED)) - count(tables.HANDLED_FAILURES),
        uncertain=count(phase_prefix(records.UNCERTAIN)),
        steps=count(tables.STEPS),
        cursors=count(tables.CURSORS),
        map_bytes=map_bytes,
        used_bytes=used_bytes,
        file_bytes=file_bytes,
        commits=commits,
        entries=entries,
        pruned=count(tables.PRUNED),
        outbox_waiting=outbox.count_waiting(store),
        outbox_refused=outbox.count_refused(store),
    )
