"""When a read model's tables may be continued or reset, and how its saved cursor follows them.

Only the checkpoint decides which events are applied. But `wait_for_cursor`, compaction and erasure trust the cursor, so
the cursor has to go back before the tables do, and forward after them. Otherwise a crash between the two writes would
leave the cursor ahead, and `compact` could delete events that the tables still need.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from journal._base import storage
from journal._base.format import packing
from journal._base.format.records import CursorRow
from journal._base.primitives.requests import Callback, Context, Log, Read, Run, Steps
from journal._engine.consumers.pages import Pager
from journal._engine.consumers.progress import lag, ownership
from journal._engine.consumers.progress.failures import StuckError
from journal._engine.log import cursors, reading, restores, streams
from journal._engine.log.schemas import Schema
from journal.contrib._read_models.tables import Checkpoint, Definition, EndedTransactionError, Tables, transaction
from journal.errors import CompactedCursorError, InvalidOperationError
from journal.values import Committed


class Checkpoints:
    """Reads and changes the checkpoint of one read model, on behalf of one journal.

    `run` drives a generator from inside one of the read model's transactions. If the read model is async, it returns a
    coroutine.
    """

    def __init__(self, model: Definition, ctx: Context, schema: Schema, run: Callable[[Steps[None]], object]) -> None:
        self.model = model
        self._ctx = ctx
        self._schema = schema
        self._run = run
        self._transaction = partial(transaction, model, ctx.store.journal_id)

    def read(self, *, lock: bool = False) -> Steps[Checkpoint | None]:
        """Read the checkpoint, if there is one. With `lock`, first wait for any transaction that is changing it."""
        stored: Checkpoint | None = yield Callback(self._transaction(Tables.read), ())
        if lock and stored is not None:
            stored = yield Callback(self._transaction(Tables.read_locked), ())
        return stored

    def advance(self, after: int, page: list[Committed]) -> Steps[Checkpoint | None]:
        """Apply a page, and return the new checkpoint. Return `None` if the checkpoint is no longer at `after`."""
        try:
            stored: Checkpoint | None = yield Run(self._transaction(lambda tables: tables.apply(after, page)))
        except EndedTransactionError:
            # A rollback has also removed the page's mark, and the function may have committed rows since then.
            yield Run(self._transaction(Tables.mark_unfinished))
            raise
        return stored

    def prepare(self, check_not_stopping: Callable[[], None]) -> Steps[None]:
        """Reset the tables if this version is new, and make sure that there is a cursor that isn't ahead of them."""
        cursor = yield from Read(self._read_own_cursor, is_long=True)
        stored = yield from self.read()
        if stored is not None:
            self._check_journal(stored)
        # Tables with lost events may be the only record of them, so only `rebuild` empties those.
        is_lost = stored is not None and (yield from Read(partial(_is_lost, stored)))
        is_outdated = stored is not None and stored.version < self.model.version and not is_lost
        if stored is None or is_outdated:
            yield from self.upgrade(stored, check_not_stopping)
        elif cursor is None:
            yield from Read(partial(self.check_not_compacted, stored.position), is_long=True)
            yield from self._rewind(0)
        else:
            yield from self.rewind_if_ahead(cursor.cursor, stored)

    def is_superseded(self, stored: Checkpoint | None) -> bool:
        """Return whether a higher version has built the tables."""
        return stored is not None and stored.version > self.model.version

    def check_usable(self, stored: Checkpoint) -> Steps[None]:
        """Raise `StuckError` if the tables have to wait for a call of `rebuild`."""
        self._check_journal(stored)
        if (yield from Read(partial(_is_lost, stored))):
            raise StuckError(
                f"read model {self.model.name!r} has events that the journal lost in a restore. "
                "Copy what you need from its tables, and then call rebuild()."
            )
        if stored.unfinished and stored.version == self.model.version:
            raise StuckError(
                f"the tables of read model {self.model.name!r} may not match their checkpoint, because its function "
                "committed or rolled back, or because a read model with another name has reset them. "
                "Remove the cause, and then call rebuild()."
            )

    def check_not_compacted(self, after: int, reader: storage.Reader) -> None:
        """Raise `CompactedCursorError` if the read model needs a deleted event after a position."""
        model = self.model
        try:
            streams.check_not_compacted(reader, model.stream, after)
        except CompactedCursorError as error:
            stream = model.stream or streams.find_compacted(reader, after, ignored=model.past_compacted)
            if stream is None or stream.startswith(model.past_compacted):
                return
            error.problem = (
                f"read model {model.name!r} needs deleted events of stream {streams.shown_name(stream)!r}, and its "
                "tables are unchanged. If it can do without those events, add a prefix of the stream to its "
                "past_compacted=. To change existing tables, keep their version and migrate them with SQL. "
                "If their checkpoint in journal_projections was lost, restore it and the tables from one backup."
            )
            raise

    def rewind_if_ahead(self, cursor: int, stored: Checkpoint) -> Steps[bool]:
        """Move the cursor back if the database has lost events, as in a restore. Return whether it has."""
        if cursor <= stored.position:
            return False
        # An idle cursor also passes records that are not events of this read model.
        handled_through = partial(
            lag.handled_through,
            stream=self.model.stream,
            cursor=stored.position,
            head=cursor,
            past_compacted=self.model.past_compacted,
        )
        if (yield from Read(handled_through, is_long=True)) >= cursor:
            return False
        yield from self._rewind(stored.position)
        return True

    def upgrade(self, stored: Checkpoint | None, check_not_stopping: Callable[[], None]) -> Steps[None]:
        """Reset tables that have no checkpoint or a lower version, unless another process does that first."""
        yield from self._reset("no-checkpoint" if stored is None else "version", check_not_stopping)

    def rebuild(self) -> Steps[None]:
        """Reset the tables, whatever their checkpoint is."""
        yield from self._reset("rebuild", check_not_stopping=lambda: None)

    def _reset(self, reason: str, check_not_stopping: Callable[[], None]) -> Steps[None]:
        name = self.model.name
        cursor = yield from Read(self._read_own_cursor, is_long=True)
        # This can take long, so it runs before the lock is taken, while the old version keeps the tables current.
        yield from self._check_events(check_not_stopping)

        def keep_events() -> object:
            return self._run(self._rewind(0, needs_events=True))

        yield Callback(self._transaction(Tables.install), ())
        if not (yield Callback(self._transaction(Tables.is_installed), ())):
            raise StuckError(
                f"the table journal_projections was gone right after read model {name!r} created it. "
                "Make connect open the same database each time, which SQLite's ':memory:' doesn't. "
                "On PostgreSQL, its connections must also have the same search_path."
            )
        reset = self._transaction(lambda tables: tables.reset(force=reason == "rebuild", before_commit=keep_events))
        has_reset = yield Callback(reset, ())
        if has_reset and cursor is not None:
            fields = {"consumer": name, "cursor": cursor.cursor, "reason": reason}
            yield Log("warning" if reason == "no-checkpoint" else "info", "read_model_reset", fields)

    def _check_events(self, check_not_stopping: Callable[[], None]) -> Steps[None]:
        """Raise unless this code can read all the events that would fill the tables again."""
        yield from Read(partial(self.check_not_compacted, 0), is_long=True)
        pager = Pager(self._ctx.monotonic, self.model.past_compacted)
        head = yield from Read(reading.head)
        after = 0
        while after < head:
            read = partial(pager.read, schema=self._schema, stream=self.model.stream, after=after)
            try:
                events = yield from Read(read, is_long=True)
            except InvalidOperationError as error:
                error.add_note(
                    f"Read model {self.model.name!r} is unchanged. Declare the event's type or an upcast. "
                    "If you have rolled back a release, deploy the newer one again."
                )
                raise
            check_not_stopping()
            if not events:
                return
            for page in pager.pages(events, after):  # Taking the pages lets the next read be larger.
                after = page[-1].position

    def _rewind(self, position: int, *, needs_events: bool = False) -> Steps[None]:
        """Create the cursor, or move it back. Its owner can then no longer save any progress from before this call."""

        def decide(reader: storage.Reader, _: object) -> storage.Write:
            old = cursors.read_row(reader, self.model.name)
            self._check_name(old)
            if needs_events:
                self.check_not_compacted(position, reader)
            now = self._ctx.now()
            row = CursorRow(
                position if old is None else min(position, old.cursor),
                self.model.stream,
                now,
                kind=cursors.READ_MODEL_KIND,
                revision=cursors.next_revision(old, now),
            )
            rows = [(cursors.cursor_key(self.model.name), packing.encode(row))]
            # A read model may have to catch up before a full journal can be compacted.
            return storage.Write(rows=rows, space_class=storage.SpaceClass.CLEANUP)

        yield storage.Decision(decide)

    def _read_own_cursor(self, store: storage.Store) -> CursorRow | None:
        """Read the saved cursor. A read model may take over a projection's cursor, but only once that has stopped."""
        row = cursors.read_row(store, self.model.name)
        self._check_name(row)
        if row is not None and row.kind != cursors.READ_MODEL_KIND and ownership.is_running(store, row):
            raise self._name_taken()
        return row

    def _check_name(self, row: CursorRow | None) -> None:
        if row is None:
            return
        if row.kind not in cursors.READ_MODEL_KINDS:
            raise self._name_taken()
        if row.stream not in (None, self.model.stream):
            raise ValueError(
                f"the cursor of read model {self.model.name!r} belongs to stream {row.stream!r}. "
                "To change the stream, stop the read model, delete its cursor and increase its version."
            )

    def _name_taken(self) -> ValueError:
        return ValueError(f"cursor {self.model.name!r} belongs to another consumer. Give the read model its own name.")

    def _check_journal(self, stored: Checkpoint) -> None:
        if stored.journal != self._ctx.store.journal_id:
            raise StuckError(
                f"read model {self.model.name!r} was built from another journal. Connect it to another database. "
                "If you want to replace its rows, call rebuild()."
            )


def _is_lost(stored: Checkpoint, reader: storage.Reader) -> bool:
    """Return whether the tables have an event that the journal has lost."""
    head = reader.head()
    return stored.position > head or restores.surviving_cursor(reader, stored.position, head) != stored.position
