"""Making a handler's stream private, which means that it holds jobs instead of events.

That happens no later than the commit that first saves the handler, and only to a stream that has never had an event.
A private stream never becomes public again, and has at most one saved handler.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from journal._core.log.hooks import Hooks
from journal._core.log.streams import FIRST_EPOCH, read_epochs, read_stream
from journal._format.records import HandlerRow, PrivateRecord
from journal._store import Reader, Write
from journal.app._engine.model.declarations import HandlerSpec


def check_stream(reader: Reader, handler: HandlerSpec, saved: Mapping[str, HandlerRow]) -> None:
    """Raise `ValueError` if a new handler's stream has had events, or belongs to another handler."""
    name, stream = handler.name, handler.stream
    epoch, sequence = read_stream(reader, stream)
    is_unused = (epoch, sequence) == (FIRST_EPOCH, 0)
    if not epoch.is_private and not is_unused:
        raise ValueError(
            f"handler {name!r} is new, but its stream {stream!r} already has events; give the handler another name=, "
            "or use @app.reaction to handle events; a client can submit jobs only once a worker has saved the handler"
        )
    for other, row in saved.items():
        if row.stream == stream:
            raise ValueError(f"handler {name!r} would share stream {stream!r} with {other!r}; give it another name=")


def make_private(reader: Reader, handlers: Collection[HandlerSpec], at: int) -> Write:
    """Return the write that makes the unused streams of some handlers private."""
    epoch = FIRST_EPOCH
    positions = (epoch.position, epoch.start, epoch.last_dropped, epoch.floor)
    streams = dict.fromkeys(handler.stream for handler in handlers)
    unused = [stream for stream in streams if read_stream(reader, stream) == (FIRST_EPOCH, 0)]
    return Write(records=[PrivateRecord(stream, epoch.number, at, *positions) for stream in unused])


def cache_epochs(reader: Reader, hooks: Hooks, handlers: Collection[HandlerSpec]) -> None:
    """Cache the epochs of some handlers' streams, which saves the first submission a second try."""
    for stream, epoch in read_epochs(reader, {handler.stream for handler in handlers}).items():
        hooks.cache_epoch(stream, epoch)
