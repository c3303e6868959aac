"""Which streams each tag needs, so that `compact` protects them even in a process that has no tags.

The rows are in `META`, because `reindex` drops the table of tags. They outlive their tags: no process can know that a
name is no longer in use.
"""

from __future__ import annotations

from collections.abc import Container

from journal._base import storage
from journal._base.format import packing
from journal._base.format.records import TagNeedsRow
from journal._base.format.tables import TAG_NEEDS
from journal._engine.log.hooks import Hooks


def _own_needs(hooks: Hooks) -> list[TagNeedsRow]:
    return [TagNeedsRow(name, tuple(sorted(declared.tag.past_compacted))) for name, declared in hooks.tags.items()]


def unsaved_rows(hooks: Hooks, reader: storage.Reader) -> list[tuple[bytes, bytes]]:
    """Return the rows for a handle's tags that are missing, corrupt or different in the store."""
    saved = {row.key: row.value for row in storage.scan_all(reader, TAG_NEEDS) if row.problem is None}
    own = {TAG_NEEDS + packing.digest(needs.name.encode()): packing.encode(needs) for needs in _own_needs(hooks)}
    return [(key, value) for key, value in own.items() if saved.get(key) != value]


def save(hooks: Hooks, reader: storage.Reader, _: object) -> storage.Write:
    """Return the write that saves what a handle's tags need. It may use the headroom, as `compact` does."""
    return storage.Write(rows=unsaved_rows(hooks, reader), space_class=storage.SpaceClass.CLEANUP)


def read_needs(reader: storage.Reader, hooks: Hooks) -> list[TagNeedsRow]:
    """Return the needs of the handle's tags, and of the saved ones."""
    saved = [storage.decode_row(row, TagNeedsRow) for row in storage.scan_all(reader, TAG_NEEDS)]
    return [*_own_needs(hooks), *saved]


def tag_needing_stream(reader: storage.Reader, hooks: Hooks, stream: str, *, ignored: Container[str]) -> str | None:
    """Return the name of a saved tag, or of one of the handle's, that needs a stream and is not `ignored`."""
    for needs in read_needs(reader, hooks):
        if needs.name not in ignored and not stream.startswith(needs.past_compacted):
            return needs.name
    return None
