"""Wakes the jobs that wait for something that no commit announces, such as new code or the end of a pause."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final

from journal import _store as store
from journal._core.effects.ledger import may_still_happen, read_effect
from journal._core.effects.protocol import running_owner
from journal._core.requests import Read, Steps
from journal._core.rows import combine, first_rows
from journal._core.stored_jobs import reading
from journal._core.stored_jobs.states import change
from journal._format import job_index as keys
from journal._format.job_index import WAITERS, Topic
from journal._format.records import JobRecord
from journal._store import PAGE_RECORDS, Row, pack_u64, prefix_end
from journal.app._engine.changes import cancelling
from journal.app._engine.model import handover
from journal.app._engine.model.declarations import AppContext, HandlerSpec
from journal.app._engine.queue import intake

_DECODED_JOBS_MAX: Final = 64
"""Jobs whose inputs a worker decodes before it looks for other work."""
POLLED_TOPICS: Final = WAITERS + b"a"


@dataclass(eq=False)
class TopicPoller:
    """Checks the topics that no commit announces. All jobs with one topic are checked by looking at the first.

    A job that waits for other code is assigned to `worker`, so that a worker with the old code does not park it again.
    `walks` has the cancellations of descendants that the next `poll` continues, by the key of the marked job.
    `listed_after` is the end of the log when a background worker was listed. Until then, the other workers have parked
    jobs without offering them to it.
    """

    app: AppContext
    handlers: Mapping[str, HandlerSpec]
    worker: int
    repeats: bool
    listed_after: int | None = None
    walks: dict[bytes, cancelling.CancellationWalk] = field(default_factory=dict)
    _decoded_through: dict[str, bytes] = field(default_factory=dict)

    def poll(self) -> Steps[None]:
        """Wake the first jobs of each topic that has changed."""
        start = POLLED_TOPICS
        walks, self.walks = self.walks, {}
        while rows := (yield from Read(partial(first_rows, prefix=WAITERS, limit=1, start=start))):
            prefix = rows[0].key[: keys.TOPIC_PREFIX_BYTES]
            (topic,) = (topic for topic in keys.topics_of(rows[0].record) if keys.waiters_prefix(topic) == prefix)
            yield from self._check(Topic(topic[:1]), topic[1:], prefix, rows[0].record, walks)
            start = prefix_end(prefix)

    def _check(
        self,
        kind: Topic,
        target: bytes,
        prefix: bytes,
        first: JobRecord,
        walks: dict[bytes, cancelling.CancellationWalk],
    ) -> Steps[None]:
        match kind:
            case Topic.END_OF_ATTEMPT:
                state = yield from Read(partial(read_effect, encoded_key=target))
                if state is None or (yield from running_owner(self.app.ctx, state)) is None:
                    yield from self._wake(prefix)
            case Topic.CONFIRMATION:
                restore = yield from Read(store.read_restored)
                if restore is None or restore.confirmed_at:
                    yield from self._wake(prefix)
            case Topic.RESUMPTION:
                if not (yield from Read(lambda reader: reader.get([keys.pause_key("effect", target.decode())])))[0]:
                    yield from self._wake(prefix)
            case Topic.SETTLEMENT:
                if not may_still_happen((yield from Read(partial(read_effect, encoded_key=target)))):
                    yield from self._note_settled(prefix, kind + target)
            case Topic.DESCENDANTS:
                walk = walks.get(target) or cancelling.CancellationWalk(self.app.ctx, first)
                yield from walk.advance()
                if not walk.is_done:
                    self.walks[target] = walk
            case Topic.DECLARATION if first.handler in self.handlers and self.app.declared.issuperset(
                first.required_declarations
            ):
                yield from self._wake(prefix, assignee=self.worker)
            case Topic.NEW_PROCESS if first.handler in self.handlers:
                started_after = self.listed_after or self.app.opened_after
                end = prefix + pack_u64(started_after + 1)
                yield from self._wake(prefix, end, assignee=self.worker)
            case Topic.DECODING if first.handler in self.handlers:
                yield from self._wake_decodable(self.handlers[first.handler], prefix)

    def _wake(self, prefix: bytes, end: bytes = b"", assignee: int = 0) -> Steps[None]:
        end = end or prefix_end(prefix)
        rows = yield from Read(lambda reader: list(islice(store.scan_valid(reader, prefix, end), PAGE_RECORDS)))
        yield from self._wake_jobs(rows, assignee)

    def _wake_jobs(self, rows: list[Row[JobRecord]], assignee: int, tries: tuple[str, ...] = ()) -> Steps[None]:
        if rows:
            now = self.app.ctx.now()
            yield combine(change(row, "wake", now, assignee=assignee, required_declarations=tries) for row in rows)

    def _note_settled(self, prefix: bytes, topic: bytes) -> Steps[None]:
        """Remove an effect from those for which finished jobs hold their groups. After the last, the timer is due."""
        now, writes = self.app.ctx.now(), []
        for row in (yield from Read(partial(first_rows, prefix=prefix, limit=PAGE_RECORDS))):
            remaining = tuple(other for other in row.record.topics if other != topic)
            writes.append(change(row, "settle", now, topics=remaining, due_at=row.record.due_at if remaining else now))
        yield combine(writes)

    def _wake_decodable(self, handler: HandlerSpec, prefix: bytes) -> Steps[None]:
        """Wake the jobs that were parked as `invalid-operation`, but would get further with this worker's code.

        A background worker checks one batch per call, over and over. `App.recover` checks each job once.
        """
        while True:
            start = self._decoded_through.get(handler.name, b"")
            rows = yield from Read(partial(first_rows, prefix=prefix, limit=_DECODED_JOBS_MAX, start=start))
            if not rows:
                if self.repeats:
                    self._decoded_through.pop(handler.name, None)
                return
            self._decoded_through[handler.name] = rows[-1].key + b"\x00"
            payloads = yield from Read(partial(reading.read_payloads, jobs=rows))
            pairs = zip(rows, payloads, strict=True)
            fitting = [row for row, payload in pairs if intake.find_error(self.app.ctx, handler, row, payload) is None]
            # A worker that declares more fields may be the one that has parked them, and would do so again.
            tries = handover.tries_to_keep_job(self.app.ctx.store.owner)
            yield from self._wake_jobs(fitting, self.worker, tries)
            if self.repeats:
                return
