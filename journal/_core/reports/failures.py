"""Grouping the unfinished jobs that have an error by its cause."""

from __future__ import annotations

import re
from itertools import islice
from typing import Final

from journal._codec.keys import decode_key
from journal._core.reports.details import needing_attention
from journal._format.job_index import FAILING, key_of
from journal._format.records import JobRecord
from journal._store import Store, digest, encode, prefix_end, scan_valid
from journal.values.admin import FailureGroup

FAILING_JOBS_MAX: Final = 10_000
"""The jobs that `failure_groups` reads. The overview page calls it every few seconds."""
GROUP_ID: Final = re.compile(r"[0-9a-f]{10}")

_WORD: Final = re.compile(r"[\w@.+-]+")
_VARYING: Final = re.compile(r"[\d@]|_[a-z]*[A-Z][A-Z]*[a-z]")
"""Marks a word as a number, an address or an ID such as `req_xKqTfb`."""


def failure_groups(store: Store) -> list[FailureGroup]:
    """Return the groups of parked jobs, and then the others, each with the largest first. See `Admin.failures`."""
    groups: dict[str, list[JobRecord]] = {}
    held = set(map(key_of, needing_attention(store)[1]))
    failing = (row.record for row in scan_valid(store, FAILING, prefix_end(FAILING)) if key_of(row.record) not in held)
    for job in islice(failing, FAILING_JOBS_MAX):
        groups.setdefault(group_of(job), []).append(job)
    found = [_summarize(group, jobs) for group, jobs in groups.items()]
    return sorted(found, key=lambda group: (group.status != "parked", -group.count))


def _summarize(group: str, jobs: list[JobRecord]) -> FailureGroup:
    first = jobs[0]
    return FailureGroup(
        id=group,
        count=len(jobs),
        handler=first.handler,
        status=first.status,
        reason=first.reason,
        effect=_effect_name(first),
        error=first.error or "",
        example=first.op_id,
        since=min(job.at for job in jobs),
    )


def group_of(job: JobRecord) -> str:
    """Return the `FailureGroup.id` of a job that has an error."""
    text = (job.error or "").replace(f"job {job.op_id!r}", "job *")
    if job.effect:
        text = text.replace(repr(decode_key(job.effect)), "*")
    kind = re.split(r"\W", text, maxsplit=1)[0]  # The name of a type may have digits.
    own = {job.op_id, *(value for _, value in job.labels)}
    cause = (job.handler, job.status, job.reason, _effect_name(job), kind, mask_varying(text, own))
    return digest(encode(cause)).hex()[:10]


def mask_varying(text: str, own: set[str]) -> str:
    """Replace the words of an error that differ between jobs with the same problem: numbers, IDs and those in `own`."""

    def mask(word: re.Match[str]) -> str:
        return "*" if word[0].rstrip(".") in own or _VARYING.search(word[0]) else word[0]

    return _WORD.sub(mask, text)


def _effect_name(job: JobRecord) -> str | None:
    """Return the name in the key of the effect that stopped a job. A low-level effect's key may have none."""
    key = decode_key(job.effect) if job.effect else None
    match key:
        case (job.handler, job.epoch, job.op_id, str(name), *_) | (str(name), *_):
            return name
    return None
