"""Chooses another worker for a job that this worker's code cannot read or replay, as during a deployment.

A worker *hands over* a job by releasing it with an assignee. It adds a *try* to the job's `handover_tries`.
No worker is chosen twice for one problem, so the job cannot move forever.
The tries are forgotten once an execution ends in any other way.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec

from journal._codec.types import struct_tag
from journal._format.records import JobRecord, WorkerRow
from journal._store import digest
from journal.app._engine.model.declarations import HandlerSpec

# The problems for which a job is handed over.
_FIELDS: Final = "fields"
_REPLAY: Final = "replay"
_MESSAGE: Final = "message"


class Handover(msgspec.Struct, frozen=True):
    """The ID of the worker that gets a job, or 0 for any worker, and the tries to store with the job."""

    assignee: int
    tries: tuple[str, ...]


class Peers:
    """The live workers of other processes that have the handler of a claimed job.

    Args:
        job: The claim.
        workers: All live workers, by ID.
        required: The declarations of the job's recorded calls. A worker that lacks one is never chosen.
    """

    def __init__(self, job: JobRecord, workers: Mapping[int, WorkerRow], required: Collection[str]) -> None:
        self._job = job
        self._tries = job.handover_tries
        newest_first = sorted(workers.items(), key=lambda item: -item[1].opened_after)
        self._workers = {
            number: worker
            for number, worker in newest_first
            if job.handler in worker.handlers and worker.owner != job.owner and set(required) <= set(worker.declared)
        }

    def for_declarations(self) -> Handover | None:
        """Choose a worker for a job that has recorded an effect or step which this worker lacks."""
        return self._spread(list(self._workers), _REPLAY)

    def for_fields(self, ignored: Collection[object], own_declarations: Iterable[str]) -> Handover | None:
        """Choose a worker that declares the fields of the job's input which this worker has ignored.

        Names are enough to choose. If that worker has them only in another class, it hands the job over in turn.
        """
        if self._has_tried(self._job.owner, _FIELDS):
            return None
        names = {key for key in ignored if isinstance(key, str)}  # The fields of an array have only indexes.
        own_input = _declared_input(self._job.handler, own_declarations)
        readers = []
        for number, worker in self._workers.items():
            declared = _declared_input(self._job.handler, worker.declared)
            may_read_more = declared is not None and declared != own_input and names.issubset(declared.keys)
            if may_read_more and not self._has_tried(worker.owner, _FIELDS):
                readers.append(number)
        return self._spread(readers, _FIELDS)

    def for_replay(self) -> Handover | None:
        """Choose a worker for a job that this worker would park.

        Old code may have restarted last, so workers that started before this one get a try too.
        """
        return self._first_untried(_REPLAY)

    def for_message(self, position: int) -> Handover | None:
        """Choose a worker for a job whose wait would reject the message at a position."""
        return self._first_untried(f"{_MESSAGE} {position}")

    def _first_untried(self, problem: str) -> Handover | None:
        for number, worker in self._workers.items():
            if not self._has_tried(worker.owner, problem, _REPLAY, _FIELDS):
                return self._hand_to(number, problem)
        return None

    def hand_back(self) -> Handover:
        """Return a job for which `is_trying_message` to the worker that sent it, or to any if that one has stopped."""
        _, _, sender = self._tries[-1].rpartition(" ")
        senders = (number for number, worker in self._workers.items() if worker.owner == int(sender))
        return self._hand_to(next(senders, 0), _REPLAY)

    def _has_tried(self, owner: int, *problems: str) -> bool:
        return any(_try_text(owner, problem) in self._tries for problem in problems)

    def _spread(self, candidates: list[int], problem: str) -> Handover | None:
        if not candidates:
            return None
        return self._hand_to(candidates[self._job.event_position % len(candidates)], problem)

    def _hand_to(self, assignee: int, problem: str) -> Handover:
        return Handover(assignee, (*self._tries, _try_text(self._job.owner, problem)))


def is_trying_message(job: JobRecord) -> bool:
    """Return whether a job was claimed only because another worker could not read one of its messages."""
    tries = job.handover_tries
    return bool(job.assignee and tries) and tries[-1].startswith(_MESSAGE)


def tries_to_keep_job(owner: int) -> tuple[str, ...]:
    """Return the tries with which a worker runs a job even if it ignores fields of the input."""
    return (_try_text(owner, _FIELDS),)


def _try_text(owner: int, problem: str) -> str:
    return f"{problem} tried by {owner}"


class _Input(msgspec.Struct, frozen=True):
    """The type of a handler's input: the JSON keys of all its classes, and a digest of which class has which."""

    keys: list[str]
    layout: bytes


def declarations(handlers: Iterable[HandlerSpec]) -> set[str]:
    """Return the texts by which a worker shows the others which jobs they can hand over to it."""
    texts = set()
    for handler in handlers:
        if handler.schema.value_shapes():
            texts.add(_input_prefix(handler.name) + msgspec.json.encode(_describe_input(handler)).decode())
    return texts


def _describe_input(handler: HandlerSpec) -> _Input:
    keys = handler.schema.computed_keys()
    layout = []
    for declared in handler.schema.value_shapes():
        for shape, cls in zip(declared.shape.classes, declared.types, strict=True):
            keys.update(shape.readable_keys(), struct_tag(cls))
            layout.append((shape.name, sorted(shape.readable_keys())))
    return _Input(sorted(keys), digest(msgspec.json.encode(layout)))


def _declared_input(handler: str, declared: Iterable[str]) -> _Input | None:
    prefix = _input_prefix(handler)
    for text in declared:
        if text.startswith(prefix):
            return msgspec.json.decode(text.removeprefix(prefix), type=_Input)
    return None


def _input_prefix(handler: str) -> str:
    return f"handler {handler!r} reads "
