"""Builds the keys under which `logged_effects` stores and indexes the calls found in the old log files."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from journal._codec.keys import decode_key, key_text, keys_with_text
from journal._format.packing import digest, encode, pack_u64
from journal._format.records import LoggedEffectRow
from journal._format.tables import LOGGED_EFFECTS, LOGGED_GROUPS
from journal.errors import Key

PRESENT: Final = encode(True)
"""The value of a row that matters only by its key."""


def rows_of(effect: LoggedEffectRow) -> list[tuple[bytes, bytes]]:
    """Return the row that stores a logged call, and the index rows that point to it."""
    return [(row_key(effect.key), encode(effect)), *((member, PRESENT) for member in members(effect))]


def members(effect: LoggedEffectRow) -> list[bytes]:
    """Return the keys of the index rows that point to a logged call, one for each of its groups."""
    return [group + pack_u64(effect.position) + row_key(effect.key) for group in groups_of(effect)]


def groups_of(effect: LoggedEffectRow) -> list[bytes]:
    """Return the prefixes of the groups to which a logged call belongs."""
    if not effect.may_have_happened:
        return []
    groups = [job_group(job) for job in jobs_of(effect)]
    groups += [family_group(family) for family in effect.families]
    key = logged_key(effect)
    return groups + equal_calls_groups(effect.families or _reaction_families(key), key)


def _reaction_families(key: Key | None) -> list[str]:
    """Return the family of a key's job if that may be a reaction's.

    Even if the lines of a call name no family, it must hold an equal call for another event of the same stream.
    """
    job = _job_of(key)
    if job is None:
        return []
    _handler, _epoch, job_id = job
    return [reactions_family(job_id)] if "/" in job_id else []


def logged_key(effect: LoggedEffectRow) -> Key | None:
    """Return the key of a logged call. The logs do not tell a tuple from a string, but a job's keys are tuples."""
    candidates = keys_with_text(effect.key)
    return decode_key(candidates[-1]) if candidates else None


def jobs_of(effect: LoggedEffectRow) -> list[str]:
    """Return the digests of the jobs that have made a logged call. If its lines name none, its key may."""
    jobs = set(effect.jobs)
    if job := _job_of(logged_key(effect)):
        jobs.add(job_digest(job))
    return sorted(jobs)


def _job_of(key: Key | None) -> tuple[str, int, str] | None:
    """Return the handler, epoch and ID of the job that a key names, or `None`."""
    match key:
        case (str(handler), int(epoch), str(job_id), _function, _arguments, _number):
            return handler, epoch, job_id
    return None


def function_and_arguments(key: Key | None) -> tuple[str, str] | None:
    """Return the function and the digest of the arguments that a key names, or `None` if it is not a job's own key."""
    match key:
        case (str(_handler), int(_epoch), str(_job_id), str(function), str(arguments), _number):
            return function, arguments
    return None


def job_digest(job: tuple[str, int, str]) -> str:
    """Return the form in which a job is logged. It is a digest, because a log filter may mask the job's ID."""
    return digest(key_text(job).encode()).hex()


def job_family(stream: str, epoch: int, job_id: str) -> str:
    """Return the digest of the family that starts with a submitted job or a tick."""
    return digest(key_text(("job", stream, epoch, job_id)).encode()).hex()


def reactions_family(job_id: str) -> str:
    """Return the digest of the family of the reactions to a stream. `job_id` starts with its `reactions.id_prefix`."""
    return digest(key_text(("reactions", job_id.partition("/")[0])).encode()).hex()


def job_group(digest: str) -> bytes:
    """Return the key prefix under which the logged calls of one job are indexed."""
    return _group("job", digest)


def family_group(family: str) -> bytes:
    """Return the key prefix under which the logged calls of a family of related jobs are indexed."""
    return _group("family", family)


def equal_calls_groups(families: Iterable[str], key: Key | None) -> list[bytes]:
    """Return, for each family, the index prefix of the calls with the same function and arguments as `key`.

    The result is empty if the key does not name a function and its arguments.
    """
    call = function_and_arguments(key)
    return [_group("equal", family, *call) for family in families] if call else []


def _group(*name: str) -> bytes:
    return LOGGED_GROUPS + digest(key_text(name).encode())


def row_key(text: str) -> bytes:
    """Return the key of the row for the effect whose key is logged as `text`."""
    return LOGGED_EFFECTS + digest(text.encode())
