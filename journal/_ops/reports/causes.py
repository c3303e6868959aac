"""Why an effect has stopped, and which effects have the same cause."""

from __future__ import annotations

import re
from typing import Final

from journal._base.codec.text import mask_varying
from journal._base.format.packing import digest, encode
from journal._base.format.records import (
    ACCEPTED,
    FAILED,
    INTENT,
    UNCERTAIN,
    VIA_RECONCILE,
    VIA_RESOLVE,
    StoredEffectEvent,
)
from journal._base.format.tables import superseded
from journal._base.storage import OwnerStatus, Reader, Store, StoredRow
from journal._engine.effects.ledger import is_found_after_failure, is_permanent, is_unconfirmed_failure, read_state
from journal._engine.effects.reading import read_current_events

_CODE: Final = re.compile(
    r"(?<![\w/.-])\d+\.\d+\.\d+(?!\.?\d)"  # 5.1.1
    r"|(?<![\w/.-])(?:[45]\d\d|[A-Z]\d\d)\b"  # 402 or R01
    r"| [(\[]\d{1,4}[)\]]"  # refused (51)
    r"|(?:(?i:code|errno|error|reason|result|status)\W{1,4}|\b[A-Z]\w+: )[A-Z]*\d{1,6}(?:\.\d+)*\b"
    r"|(?<![\w/.-])(?<!\d[:,])(?P<lone>\d{2,3})(?![\w/@-]|[.:,]\d)"  # 51, but not 12:30 or 10.50
)
"""A status or error code. It may be all that distinguishes an expired API key from a declined card."""

_NOT_A_CODE: Final = re.compile(
    r"(?<![a-z])(?:account|booking|customer|id|invoice|item|order|row|tenant|ticket|user)"
    r"(?: id| no\.| number)?[ #=]+\d+"
    r"|\bfor (?!code|err|http|reason|response|result|smtp|status)[a-z]+ #?\d+"  # for parcel 402
    r"|[$€£]\d+|\b\d+ (?:cents|eur|gbp|usd|ms|seconds|minutes)\b",
    re.IGNORECASE,
)
"""A number that the words around it show to be an ID or an amount.

Any other short number may be a code. It keeps its effects apart, because one resolution covers a whole group.
"""

INTERRUPTED: Final = "The attempt was interrupted"
_UNCONFIRMED: Final = "A retry failed permanently, but an earlier attempt may have succeeded"
_FOUND: Final = "An attempt failed permanently, but the lookup found a result"
_ERASED: Final = "the provider's error was erased"
_HASHED_AS: Final = {
    _UNCONFIRMED: "A retry was refused, and a lookup has yet to rule out an earlier success",
    _FOUND: "An attempt was refused, but the lookup found a result",
    _ERASED: "the refusal was erased",
}
"""The original text of each cause that has been reworded. Hashing it keeps group IDs the same across releases."""


def cause_of(reader: Reader, state: StoredRow[StoredEffectEvent], *, is_running: bool) -> str | None:
    """Return why an effect is in its state, or `None` if it is running or has succeeded by itself."""
    entry = state.record
    if entry.phase is INTENT and is_running:
        return None
    failure = entry.error or _ERASED
    if is_unconfirmed_failure(entry):
        return f"{_UNCONFIRMED}: {failure}"
    if is_found_after_failure(entry):
        return f"{_FOUND}: {failure}"
    if entry.error or entry.phase in (ACCEPTED, FAILED) or entry.via is VIA_RESOLVE:
        return entry.error or entry.reason
    # The record that makes an effect uncertain does not repeat the error of the attempt.
    error = error_before(reader, state) if entry.phase is UNCERTAIN else None
    return error or INTERRUPTED


def silent_owner(store: Store, entry: StoredEffectEvent) -> OwnerStatus | None:
    """Return the process that has begun an attempt and no longer responds, unless a `run_timeout` ends the wait."""
    if entry.phase is not INTENT or entry.not_after:
        return None
    owner = store.owner_status(entry.owner)
    return owner if owner is not None and owner.is_silent else None


def was_resent(reader: Reader, state: StoredRow[StoredEffectEvent]) -> bool:
    """Return whether an effect was attempted again after a resolution, and needs another one."""
    if state.record.phase is ACCEPTED or state.record.via is VIA_RESOLVE or is_permanent(state.record):
        return False
    entries = (row.record for row in read_current_events(reader, state.record.key, read_state))
    return any(entry.via is VIA_RESOLVE and entry.phase is FAILED for entry in entries)


def error_before(reader: Reader, state: StoredRow[StoredEffectEvent]) -> str | None:
    """Return the error in an effect's previous record, or in the one before a lookup's "not performed"."""
    previous = superseded(state.position, state.record)
    if not previous:
        return None
    row = reader.read_records([previous])[0]
    if is_denied_by_lookup(row.record):
        return error_before(reader, row)
    return getattr(row.record, "error", None)


def is_denied_by_lookup(record: object) -> bool:
    """Return whether a record says that a lookup didn't find the effect. It doesn't repeat the attempt's error."""
    return isinstance(record, StoredEffectEvent) and record.phase is FAILED and record.via is VIA_RECONCILE


def effect_group(name: str | None, cause: str, own: set[str]) -> str:
    """Return the ID that the effects with one name and one cause share. `own` is as in `mask_varying`."""
    for shown, original in _HASHED_AS.items():
        cause = cause.replace(shown, original)
    error_type = re.split(r"\W", cause, maxsplit=1)[0]  # Masking would hide the digits in the name of a type.
    # A number in `own` counts only if something else marks it as a code.
    codes = [code[0] for code in _CODE.finditer(_NOT_A_CODE.sub("*", cause)) if code["lone"] not in own]
    return digest(encode((name, codes, error_type, mask_varying(cause, own)))).hex()[:10]
