"""The waits of a job: for a time, for a delivered value, for another job, or for several of these.

Also `App.patched`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from journal._codec.keys import check_name, encode_key
from journal._codec.payloads import TypeCodec, TypeMismatchError
from journal._core.history import read_versions
from journal._core.log.restores import last_restore
from journal._core.requests import Read, Steps
from journal._core.rows import locate_all
from journal._core.stored_jobs import reading, topics
from journal._core.stored_jobs.reading import JobName
from journal._core.stored_jobs.states import supersede
from journal._core.validation import to_deadline
from journal._format import answers, job_index as keys
from journal._format.records import FINISHED, UNFINISHED, CallRecord, JobRecord, MessageRecord, RestoredRow, WaitReason
from journal._store import Decision, Reader, Receipt, Row, Write, identity_key, scan_all
from journal._support.redaction import error_text
from journal._support.sizes import KEY_BYTES_MAX
from journal.app._engine.queue import intake
from journal.app._engine.running import handing_over
from journal.app._engine.running.blocking import block
from journal.app._engine.running.branches import Missing, OpenCall, Wait, call_id
from journal.app._engine.running.cancellation import check_cancelled, offer_cancellation
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.path import begin_new_wait, count_renames, diverge
from journal.app._engine.running.recording import Update
from journal.app._engine.running.uses import WaitKind
from journal.errors import JobNotFoundError, WaitTimeoutError

FindJobs = Callable[[Sequence[JobName]], Steps[list[Row[JobRecord]]]]
"""Reads jobs, and raises `JobNotFoundError` if one does not exist."""


class _ValueArrived(BaseException):
    """Rejects the expiry of a wait, because a value was delivered just before."""


class _Deadline(msgspec.Struct, frozen=True):
    """Decides which values and finished jobs came in time for a wait, however late a worker looks at them.

    Attributes:
        passed_at: The wait's deadline, or `None` if that has not passed.
        restore: The journal's last restore, if the deadline has passed.
    """

    passed_at: int | None = None
    restore: RestoredRow | None = None

    def is_met_by(self, row: Row[Any]) -> bool:
        """Return whether a record was stored before the deadline, or between a restore and its confirmation."""
        if self.passed_at is None or row.record.at < self.passed_at:
            return True
        restore = self.restore
        if restore is None or row.position <= restore.head:
            return False
        return self.is_postponed() or row.position <= restore.confirmed_head or row.record.at < restore.confirmed_at

    def is_postponed(self) -> bool:
        """Return whether the wait must not time out yet, because a lost value may still be delivered again."""
        return self.restore is not None and not self.restore.confirmed_at


def _begin(
    execution: Execution, open_call: OpenCall, name: Any, kind: WaitKind, timeout: Any, *, is_sleep: bool = False
) -> Steps[CallRecord]:
    """Start a named wait, and return its record, which may not be stored yet. Uses of one name are numbered."""
    name = check_name(name, "name", KEY_BYTES_MAX)
    option = "duration" if is_sleep else "timeout"
    earlier = execution.waits.get(name)
    if earlier in execution.replay.open_calls:
        raise RuntimeError(f"two waits named {name!r} are in progress at once; give each its own name")
    execution.waits[name] = open_call
    number = execution.uses.add((kind, name))
    key = encode_key((kind, name, number) if kind or number else name)
    call = execution.new_call(open_call, "wait", key, name)
    known = execution.history.record_of(call)
    if known is None and timeout is not None:  # A replay ignores the timeout, which may have become negative.
        call = replace(call, due_at=to_deadline(timeout, option, execution.ctx.now()))
    yield from execution.reach(open_call, call)
    yield from check_cancelled(execution, open_call, call)
    if known is None:
        if is_sleep and open_call.is_main:
            execution.new_sleep = call
        begin_new_wait(execution, open_call, call)
        call = count_renames(execution, call)
    elif timeout is not None and known.due_at is None and not known.has_answer and not execution.is_dry:
        # The code has gained the timeout since the wait started.
        yield from execution.recorder.record(call, due_at=to_deadline(timeout, option, execution.ctx.now()))
    return execution.history.record_of(call) or call


def _is_due(execution: Execution, call: CallRecord) -> bool:
    return call.due_at is not None and call.due_at <= execution.ctx.now()


def _read_deadline(execution: Execution, call: CallRecord) -> Steps[_Deadline]:
    if call.due_at is None or not _is_due(execution, call):
        return _Deadline()
    passed_at = call.due_at
    if not 0 < (execution.history.record_of(call) or call).at < passed_at:
        passed_at += 1  # With `timeout=0`, a value counts even if the clock has not moved since its delivery.
    return _Deadline(passed_at, (yield from last_restore(execution.ctx)))


def _block(
    execution: Execution, open_call: OpenCall, call: CallRecord, reason: WaitReason, **fields: Any
) -> Steps[None]:
    """Record the wait with its deadline if it is new, and block until it may be over."""
    if execution.history.record_of(call) is None:
        can_save_with_ending = open_call.is_main and open_call.cleanup is None and len(execution.replay.open_calls) == 1
        if can_save_with_ending:
            execution.unsaved_wait = replace(call, at=execution.ctx.now())
        else:
            yield from execution.recorder.record(call)
    fields.setdefault("due_at", call.due_at)
    yield from block(execution, open_call, Wait(reason=reason, name=call.name, **fields))


def _block_until_confirmed(
    execution: Execution, open_call: OpenCall, call: CallRecord, sources: Sequence[bytes] = ()
) -> Steps[None]:
    """Block until the restore may be confirmed, or one of `sources` may be ready."""
    awaited = (keys.Topic.CONFIRMATION.value, *sources)
    return _block(execution, open_call, call, "restored", topics=awaited, due_at=None)


def _read_open_sources(execution: Execution, sources: Sequence[bytes], reader: Reader) -> list[bytes]:
    """Return the sources that can still answer a postponed wait. One that came too late would wake the job forever.

    Call this before looking for an answer, so that a source which becomes ready in between is not left out.
    """
    changed = topics.changed_topics(reader, execution.key, sources, execution.history.inbox.used())
    return [topic for topic in dict.fromkeys(sources) if topic not in changed and topic[:1] != keys.Topic.DELETED_JOB]


def _take_turn(execution: Execution, open_call: OpenCall, ready_at: int | None, position: int = 0) -> Steps[None]:
    """End the blocking of a wait that is over. Waits that are over together return in the order in which they ended."""
    execution.replay.unblock(open_call)
    cancellation = execution.job.cancellation
    # The end of a wait is not always recorded, so an earlier execution may have gone on from here.
    if cancellation and (position > cancellation.after or not execution.replay.unreached):
        yield from offer_cancellation(execution, open_call)
    yield from execution.replay.take_turn(open_call, (math.inf, ready_at or 0, position))


def _needs_position(execution: Execution, open_call: OpenCall, call: CallRecord) -> bool:
    """Return whether the end of a wait has yet to be recorded, because replays must order it among other branches."""
    has_rivals = not open_call.is_main or (open_call.turn is not None and not execution.replay.is_alone(open_call))
    return has_rivals and not (execution.history.record_of(call) or call).has_answer


def _is_sleep_postponed(execution: Execution, open_call: OpenCall, call: CallRecord) -> Steps[bool]:
    """Return whether a sleep that is due has to wait for the confirmation of a restore."""
    if open_call.cleanup is not None:  # The job is cancelled, so it goes on only to its cleanup.
        return False
    restore = yield from execution.unconfirmed_restore()
    if restore is None:
        return False
    if not open_call.is_main:  # The end of a branch's sleep is always recorded.
        return True
    # Only the later calls show whether an earlier execution has passed the sleep.
    for name, later in execution.replay.unreached.copy().items():
        is_after_deadline = later.at >= (call.due_at or 0)
        # Since the restore, a branch may have gone on beside the postponed sleep.
        is_in_backup = execution.history.calls[name].position <= restore.head
        if is_after_deadline and (later.is_main or is_in_backup):
            return False
    return True


def sleep(execution: Execution, open_call: OpenCall, name: Any, duration: Any) -> Steps[None]:
    """Wait until a recorded deadline has passed. See `App.sleep`."""
    if duration is None:
        raise TypeError("duration must be a number of seconds, a timedelta or a datetime, not None")
    call = yield from _begin(execution, open_call, name, "", duration, is_sleep=True)
    if call.has_answer:
        yield from execution.order.take_turn(open_call, call)
        return
    if execution.is_dry and execution.replay.required:  # Only the code after the sleep shows whether it reaches them.
        return
    while call.due_at is not None and not _is_due(execution, call):
        yield from _block(execution, open_call, call, "sleep")
    while (yield from _is_sleep_postponed(execution, open_call, call)):
        yield from _block_until_confirmed(execution, open_call, call)
    yield from _take_turn(execution, open_call, call.due_at)
    if execution.history.record_of(call) is None or _needs_position(execution, open_call, call):
        yield from execution.recorder.record(call, answer=answers.EMPTY)


def wait_for(
    execution: Execution, open_call: OpenCall, name: Any, timeout: Any, returns: Any, default: Any
) -> Steps[Any]:
    """Take the next delivered value of a name, or wait for one until the timeout. See `App.wait_for`."""
    codec = execution.ctx.codec.of(returns, "returns")
    call = yield from _begin(execution, open_call, name, "", timeout)
    if call.has_answer:
        yield from execution.order.take_turn(open_call, call)
        position = call.message_position
    else:
        position = yield from _take_value(execution, open_call, call, codec)
    message = execution.history.inbox.value_at(position) if position else None
    if message is None:
        if default is ...:
            raise WaitTimeoutError(call.name)
        return default
    try:
        return codec.load(message.record.value or b"")
    except TypeMismatchError as error:
        problem = TypeError(
            f"the recorded value of message {call.name!r} cannot be read as {returns!r}: {error}; "
            "set returns= to a union of the old and the new type"
        )
        raise execution.park("code-changed", problem) from None


def _take_value(execution: Execution, open_call: OpenCall, call: CallRecord, codec: TypeCodec) -> Steps[int]:
    """Record the answer of a `wait_for`. Return the position of its message, or 0 after a timeout."""
    inbox = execution.history.inbox
    while True:
        deadline = yield from _read_deadline(execution, call)
        open_sources = []
        if deadline.is_postponed():
            open_sources = yield from Read(partial(_read_open_sources, execution, [topics.message_topic(call.name)]))
        if inbox.next_value(call.name, deadline.is_met_by) is None:
            yield from Read(partial(inbox.read, name=call.name, is_in_time=deadline.is_met_by))
        if message := inbox.next_value(call.name, deadline.is_met_by):
            if (yield from _fits(execution, call, message, codec)):
                yield from _take_turn(execution, open_call, message.record.at, message.position)
                yield from execution.recorder.record(call, answer=answers.message(message.position))
                return message.position
        elif deadline.passed_at is None:
            yield from _block(execution, open_call, call, "message", topics=(topics.message_topic(call.name),))
        elif deadline.is_postponed():
            yield from _block_until_confirmed(execution, open_call, call, open_sources)
        elif (yield from _expire(execution, open_call, call, deadline)):
            return 0


def _fits(execution: Execution, call: CallRecord, message: Row[MessageRecord], codec: TypeCodec) -> Steps[bool]:
    """Return whether a value has the type that its wait expects. If no worker can read it, record it as rejected."""
    try:
        codec.load(message.record.value or b"")
    except TypeMismatchError as error:
        problem = TypeError(f"the value of message {call.name!r} cannot be read as {codec.type!r}: {error}")
    else:
        return True
    if not execution.is_dry:
        ending = yield from handing_over.for_message(execution.job, execution.history, message.position)
        if ending is not None:
            raise execution.suspend(ending)
    rejection = supersede(message, execution.ctx.now(), error=error_text(problem, execution.ctx.redact))
    result = yield from execution.recorder.record_all([], rejection)
    if isinstance(result, Receipt):
        execution.app.on_error(problem, execution.claim)
    yield from Read(partial(execution.history.inbox.load, wanted=[message.key]))
    return False


def _expire(execution: Execution, open_call: OpenCall, call: CallRecord, deadline: _Deadline) -> Steps[bool]:
    """Record the expiry of a wait, unless a value has arrived in time. A later value without an ID is then refused."""
    yield from _take_turn(execution, open_call, call.due_at)
    used, now = execution.history.inbox.used(), execution.ctx.now()

    def expiry(reader: Reader, _: object) -> Write:
        values = scan_all(reader, keys.messages_prefix(execution.key, call.name))
        if any(row.position not in used and deadline.is_met_by(row) for row in values):
            raise _ValueArrived
        (first,) = reader.get([keys.message_key(execution.key, call.name, None)])
        if first is None:
            return Write(records=[MessageRecord(execution.key, call.name, now, None)])
        return Write() if first.record.error is None else supersede(first, now, value=None, error=None)

    update = Update(call, {"answer": answers.EMPTY})
    try:
        result = yield from execution.recorder.record_all([update], extra=Decision(expiry))
    except _ValueArrived:
        execution.replay.give_way(open_call)
        return False
    return isinstance(result, Receipt)


def wait_for_job(execution: Execution, open_call: OpenCall, name: JobName, find: FindJobs) -> Steps[Row[JobRecord]]:
    """Wait until another job has finished, and return it. See `Job.result`."""
    key = encode_key(("result", name.handler, name.op_id))
    call = execution.new_call(open_call, "wait", key, f"{name.handler}/{name.op_id}")
    is_replayed = call_id(call) in execution.replay.unreached
    yield from execution.reach(open_call, call)
    yield from check_cancelled(execution, open_call, call)
    known = execution.history.record_of(call)
    target = execution.history.results.get(call_id(call))
    if known is not None and known.has_answer and target is not None:
        yield from execution.order.take_turn(open_call, known)
        return target
    if known is None:
        begin_new_wait(execution, open_call, call)
    topic = known.sources[0] if known and known.sources else b""
    is_still_open = is_replayed and topic and target is None
    if is_still_open and ("watch", topic[1:]) not in execution.history.calls:
        finished = {}  # `CallHistory` has found this child unfinished, and retention keeps it.
    else:
        if target is None:
            (target,) = yield from find([name])
        topic = topics.job_topic(target.record)
        if known is None or not known.sources:
            yield from _record_sources(execution, call, (topic,), [target])
        finished = {topic: target} if target.record.status in FINISHED else {}

    while not finished:
        yield from block(execution, open_call, Wait(reason="job", name=call.name, topics=(topic,)))
        finished = yield from Read(partial(topics.finished_jobs, topics=[topic]))
    target = finished[topic]
    yield from _take_turn(execution, open_call, target.record.at, target.position)
    if _needs_position(execution, open_call, call):
        yield from execution.recorder.record(call, answer=answers.sources([0]))  # The job is its only source.
    return target


def wait_for_sources(  # noqa: PLR0917 - the parameters of `App.wait_all`
    execution: Execution,
    open_call: OpenCall,
    name: Any,
    sources: Sequence[str | JobName],
    timeout: Any,
    find: FindJobs,
    needs_all: bool,
) -> Steps[list[int]]:
    """Wait for all sources or for any, and return the indexes of those that count. See `App.wait_all`."""
    call = yield from _begin(execution, open_call, name, "all" if needs_all else "any", timeout)
    if call.has_answer:  # Later outcomes must not get ahead while the sources are read.
        yield from execution.order.take_turn(open_call, call)
    wanted, jobs = yield from _find_sources(execution, call, sources, find)
    if not call.has_answer:
        old, new = set(call.sources), set(wanted)
        if old != new and call_id(call) in execution.replay.patched_waits:
            raise diverge(execution, "wait for other messages or jobs", Missing(call, is_certain=True), call)
        if old - new or (new - old and not needs_all):
            execution.new_waits.add(call_id(call))
        while call.sources != wanted:
            try:
                yield from _record_sources(execution, call, wanted, jobs)
                break
            except JobNotFoundError:  # Retention has just deleted one.
                wanted, jobs = yield from _find_sources(execution, call, sources, find)
        chosen = yield from _gather(execution, open_call, call, wanted, needs_all)
    else:
        chosen = set(call.ready_sources)
        if not chosen <= set(wanted):
            error = LookupError(
                f"wait {call.name!r} was answered by a source that it no longer has; restore the source"
            )
            raise execution.park("code-changed", error)
    return [index for index, topic in enumerate(wanted) if topic in chosen]


def _find_sources(
    execution: Execution, call: CallRecord, sources: Sequence[str | JobName], find: FindJobs
) -> Steps[tuple[tuple[bytes, ...], list[Row[JobRecord]]]]:
    """Return the topic of each source, and the existing jobs that had to be read.

    A job that the wait has recorded as deleted is not read again, because its ID may have been forgotten or reused.
    A wait that is over needs only topics, so it uses those that earlier waits have found.
    """
    deleted = {topic[:-8]: topic for topic in call.sources if topic[:1] == keys.Topic.DELETED_JOB}
    found = execution.job_topics.copy() if call.has_answer else {}
    for source in sources:
        if isinstance(source, str):
            found[source] = topics.message_topic(check_name(source, "source", KEY_BYTES_MAX))
        elif deleted and (topic := deleted.get(topics.deleted_prefix(source.handler, source.op_id))):
            found[source] = topic
    if names := [source for source in sources if source not in found and isinstance(source, JobName)]:
        children = yield from Read(partial(_locate_finished_children, execution, names), is_long=len(names) > 1)
        found.update(children.items())
    others = [name for name in names if name not in found]
    jobs = (yield from find(others)) if others else []
    found.update(zip(others, (topics.job_topic(row.record) for row in jobs), strict=True))
    execution.job_topics.update({name: found[name] for name in names})
    return tuple([found[source] for source in sources]), [row for row in jobs if not row.record.is_expired]


def _locate_finished_children(execution: Execution, names: list[JobName], reader: Reader) -> dict[JobName, bytes]:
    """Return the topics of the finished jobs that this one has submitted.

    Retention keeps those without a new `watch`.
    """
    wanted = {}
    for name in names:
        submission = execution.history.calls.get(("submit", encode_key((name.stream or "", name.op_id))))
        if submission and name.epoch and submission.record.submitted_epoch == name.epoch:
            wanted[identity_key(submission.record.name, name.epoch, name.op_id)] = name
    children = {
        keys.Topic.JOB + keys.job_key(wanted[key].handler, position): wanted[key]
        for key, position in locate_all(reader, wanted).items()
    }
    return {children[topic]: topic for topic in topics.locate_finished(reader, children)}


def _gather(
    execution: Execution, open_call: OpenCall, call: CallRecord, wanted: tuple[bytes, ...], needs_all: bool
) -> Steps[set[bytes]]:
    """Wait for sources, record the answer, and return the topics in it."""
    ready, has_timed_out = yield from _wait_until_ready(execution, open_call, call, wanted, needs_all)
    chosen = sorted(ready, key=lambda topic: (ready[topic].position, getattr(ready[topic].record, "at", 0)))
    if not needs_all:
        del chosen[1:]
    if chosen and not has_timed_out:
        last = ready[chosen[-1]]
        if last.record is None and not execution.replay.is_alone(open_call):
            # Only the record has the time, which orders this wait among those of other branches.
            finished = yield from Read(partial(topics.finished_jobs, topics=chosen[-1:]))
            last = finished.get(chosen[-1], last)
        yield from _take_turn(execution, open_call, last.record and last.record.at, last.position)
    else:
        yield from _take_turn(execution, open_call, call.due_at)
    answer = set(chosen)
    indexes = [index for index, topic in enumerate(wanted) if topic in answer]
    yield from execution.recorder.record(call, answer=answers.sources(indexes))
    return answer


def _wait_until_ready(
    execution: Execution, open_call: OpenCall, call: CallRecord, wanted: tuple[bytes, ...], needs_all: bool
) -> Steps[tuple[dict[bytes, Row[Any]], bool]]:
    """Wait for all sources or for any. Return those that are ready, and whether the wait has timed out."""
    while True:
        deadline = yield from _read_deadline(execution, call)
        open_sources = []
        if deadline.is_postponed():
            open_sources = yield from Read(partial(_read_open_sources, execution, wanted))
        read = Read(partial(_read_in_time, execution.history.inbox, wanted, deadline))
        ready = yield from read
        if not needs_all and topics.message_names(ready) and len(wanted) > 1:
            ready = yield from read  # Each message is read separately, so an earlier source may have been missed.
        missing = [topic for topic in dict.fromkeys(wanted) if topic not in ready]
        has_enough = not missing or (ready and not needs_all)
        if has_enough:
            return ready, False
        reason: WaitReason = "job" if any(topic.startswith(keys.Topic.JOB) for topic in missing) else "message"
        if deadline.is_postponed():
            if needs_all:
                open_sources = topics.in_checking_order(open_sources)[:1]
            yield from _block_until_confirmed(execution, open_call, call, open_sources)
        elif deadline.passed_at is not None:
            return ready, True
        elif needs_all:
            first = topics.in_checking_order(missing)[0]
            yield from _block(execution, open_call, call, reason, topics=(first,), gather=call.key)
        else:
            yield from _block(execution, open_call, call, reason, topics=tuple(missing))


def _read_in_time(
    inbox: topics.Inbox, wanted: tuple[bytes, ...], deadline: _Deadline, reader: Reader
) -> dict[bytes, Row[Any]]:
    """Read the sources that were ready before the deadline. A job can get more records after it has finished."""
    found = topics.read_ready(reader, inbox, wanted)
    if deadline.passed_at is None:
        return found
    ready = {}
    for topic, row in (found | topics.finished_jobs(reader, found)).items():
        versions = [row]
        if isinstance(row.record, JobRecord) and not deadline.is_met_by(row):
            versions = [each for each in read_versions(reader, row) if each.record.status in FINISHED]
        if any(map(deadline.is_met_by, versions)):
            ready[topic] = row
    return ready


def _record_sources(
    execution: Execution, call: CallRecord, wanted: tuple[bytes, ...], jobs: list[Row[JobRecord]]
) -> Steps[None]:
    """Record what a wait is for. A `watch` keeps each job from being deleted, as its parent does for a child."""
    yield from _check_can_finish(execution, jobs)
    updates = {call_id(call): Update(call, {"sources": wanted})}
    for row in jobs:
        watch = CallRecord(execution.key, "watch", keys.key_of(row.record), row.record.handler)
        if row.record.parent != execution.key and execution.history.record_of(watch) is None:
            updates[call_id(watch)] = Update(watch, {})
    yield from execution.recorder.record_all(list(updates.values()))
    # Retention may have deleted a job before its watch was committed. The wait would then never end.
    watched = [row.record for row in jobs if row.record.parent != execution.key]
    if watched:
        names = [JobName(job.handler, job.op_id, job.epoch, job.stream) for job in watched]
        yield from Read(partial(reading.require_jobs, names=names), is_long=len(names) > 1)


def _check_can_finish(execution: Execution, jobs: list[Row[JobRecord]]) -> Steps[None]:
    """Park the job if it would wait for itself, or for a job that its own `ordered_by` value holds back."""
    own = execution.job
    later = [
        row
        for row in jobs
        if row.record.handler == own.handler
        and row.record.event_position >= own.event_position
        and row.record.status in UNFINISHED
    ]
    if any(row.record.event_position == own.event_position for row in later):
        raise execution.park("conflict", RuntimeError(f"job {own.op_id!r} would wait for itself; remove that wait"))
    if not own.order or not later:
        return
    payloads = yield from Read(partial(reading.read_payloads, jobs=later))
    for row, payload in zip(later, payloads, strict=True):
        order = row.record.order or intake.try_order(execution.ctx, execution.handler, payload)
        if own.order in (order, keys.SCHEDULE_ORDER):
            error = RuntimeError(
                f"job {own.op_id!r} would wait for job {row.record.op_id!r}, which cannot start before it ends "
                "because of overlap=False or the same ordered_by value; such jobs need different values or different "
                "handlers; to resume this job, remove that wait"
            )
            raise execution.park("conflict", error)


def patched(execution: Execution, open_call: OpenCall, name: Any) -> Steps[bool]:
    """Return whether the job first reached this point with code that has this call. See `App.patched`."""
    name = check_name(name, "name", KEY_BYTES_MAX)
    call = execution.new_call(open_call, "patch", encode_key(name), name)
    is_new = yield from _decide_patch(execution, open_call, call)
    if not is_new:  # The job is not old if later code, from which the patch was removed, has started it.
        for wait in execution.history.checked_waits:
            execution.replay.require_wait(wait, call_id(call))
    return is_new


def _decide_patch(execution: Execution, open_call: OpenCall, call: CallRecord) -> Steps[bool]:
    name = call.name
    yield from execution.reach(open_call, call)
    if (answer := _patch_answer(execution, call)) is not None:
        yield from execution.order.take_turn(open_call, call)
        return answer
    yield from execution.replay.catch_up(open_call)
    if (answer := _patch_answer(execution, call)) is not None:  # Another branch has asked meanwhile.
        return answer
    unreached = execution.replay.unreached.copy().values()
    is_new = not any(other.kind != "patch" and not other.is_skipped for other in unreached)
    execution.patches.setdefault(name, is_new)
    if not execution.is_dry:
        yield from execution.recorder.record(call, answer=answers.flag(execution.patches[name]), is_skipped=False)
    return execution.patches[name]


def _patch_answer(execution: Execution, call: CallRecord) -> bool | None:
    known = execution.history.record_of(call)
    if known is None or known.is_skipped:
        return None
    return known.returned_flag
