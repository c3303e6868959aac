"""Deciding whether a handler's stream is private, which means that it holds jobs instead of events.

This is decided once for each handler, in the commit that first saves it. A private stream never becomes public again.
If anything suggests that a stream holds events, it stays public.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping

from journal._core.jobs.model import reading
from journal._core.jobs.model.declarations import HandlerSpec
from journal._core.log.hooks import Hooks
from journal._core.log.streams import FIRST_EPOCH, read_epoch, read_epochs, read_stream
from journal._format.records import HandlerRow, PrivateRecord
from journal._store import Reader, Write


def private_streams(reader: Reader, hooks: Hooks, handlers: Collection[HandlerSpec]) -> set[str]:
    """Return those streams of some handlers that are private, or will be once a writer has saved the handlers."""
    expected = set(_newly_private(reader, handlers, reading.read_handlers(reader)))
    epochs = read_epochs(reader, {handler.stream for handler in handlers})
    private = {stream: epoch for stream, epoch in epochs.items() if epoch.is_private}
    hooks.epochs.update(private)  # This saves the first submission a second try.
    return {*private, *expected}


def check_named_streams(reader: Reader, hooks: Hooks, handlers: Collection[HandlerSpec]) -> None:
    """Raise `ValueError` if a handler names a private stream, whose values the app's checks would not see."""
    for handler in handlers:
        if hooks.has_checks and handler.names_stream and read_epoch(reader, handler.stream).is_private:
            raise ValueError(
                f"handler {handler.name!r} names stream {handler.stream!r}, which is private, so validate and authorize "
                "would not run for it; name no stream, or declare a new handler with a new stream"
            )


def check_reactions(reader: Reader, hooks: Hooks, handlers: Collection[HandlerSpec]) -> None:
    """Raise `ValueError` if a reaction's stream cannot be private. Its copies would be read as events."""
    if streams := {handler.stream for handler in handlers if handler.on}:
        for stream in sorted(streams - private_streams(reader, hooks, handlers)):
            raise ValueError(f"stream {stream!r} has events or another handler; give the reaction another name=")


def classify(
    reader: Reader, handlers: Collection[HandlerSpec], saved: Mapping[str, HandlerRow], at: int
) -> Iterator[Write]:
    """Yield the writes to commit with the rows of the handlers that are not saved yet."""
    epoch = FIRST_EPOCH
    for stream in _newly_private(reader, handlers, saved):
        record = PrivateRecord(stream, epoch.number, at, epoch.position, epoch.start, epoch.last_dropped, epoch.floor)
        yield Write(records=[record])


def _newly_private(reader: Reader, handlers: Collection[HandlerSpec], saved: Mapping[str, HandlerRow]) -> Iterator[str]:
    """Yield each stream that has to become private. It has never had an event."""
    streams = {name: row.stream for name, row in saved.items()} | {each.name: each.stream for each in handlers}
    handler_counts = Counter(streams.values())
    for handler in handlers:
        is_named = handler.names_stream or handler_counts[handler.stream] > 1
        if is_named or handler.name in saved:
            continue
        if read_stream(reader, handler.stream) == (FIRST_EPOCH, 0):
            yield handler.stream
