"""Finds a new ID that is probably a stored one, after a spreadsheet or a person has respelled it.

An ID's *form* is what remains of it without any of the differences in `_FOLDS`. To find the stored IDs of one form
without reading all of them, `SPELLINGS` lists those that differ from their form. The others are found as streams.
"""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Collection, Container, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple

from journal._base import storage
from journal._base.format.packing import digest, encode
from journal._base.format.tables import SPELLINGS, STREAMS, TOLD_APART
from journal._base.primitives.rows import get_all
from journal._base.support.sizes import STREAM_BYTES_MAX

_WHOLE_NUMBER: Final = re.compile(r"\+?(\d+)(?:\.0+)?")
_LEADING_ZEROS: Final = re.compile(r"(?<!\d)0+(?=\d)")
_PUNCTUATION_AROUND: Final = re.compile(r"^\W+|\W+$")


def _visible(text: str) -> str:
    """Remove spaces, and invisible characters such as a byte order mark."""
    text = "".join(text.split())
    return text if text.isprintable() else "".join(filter(str.isprintable, text))


def _as_number(text: str) -> str:
    number = _WHOLE_NUMBER.fullmatch(text)
    # A script may have built the ID from several cells, such as "2030-01/000417".
    return _LEADING_ZEROS.sub("", number[1] if number else text)


_FOLDS: Final[dict[str, Callable[[str], str]]] = {
    "unicode": partial(unicodedata.normalize, "NFKC"),
    "invisible": _visible,
    "punctuation": partial(_PUNCTUATION_AROUND.sub, ""),
    "number": _as_number,
    "case": str.casefold,
}
"""Each of these removes one kind of difference. Their names are stored, and the keys of `SPELLINGS` depend on them."""

_Groups = dict[str, list[str]]
"""The IDs of each form."""
IndexRows = list[tuple[bytes, list[str]]]
"""Keys of the index, and the IDs or the names of folds to add to each."""


class Spellings(NamedTuple):
    """What `compare` has found.

    Attributes:
        respelled: Each new ID that seems to replace a stored one, with that ID.
        index_rows: What to pass to `add_to_index` before storing the new IDs, in this order.
    """

    respelled: list[tuple[str, str]]
    index_rows: IndexRows


def compare(reader: storage.Reader, new: Collection[str], given: Mapping[str, object]) -> Spellings:
    """Compare a call's new IDs with the stored ones."""
    added = _by_form(new)
    saved = storage.read_value(reader, TOLD_APART, list[str])
    if saved is None:  # The list is new, or has no index yet.
        stored = _by_form(row.key[1:].decode() for row in storage.checked(storage.scan_all(reader, STREAMS)))
        told_apart = _told_apart([], stored.values())
    else:
        stored, told_apart = _read_groups(reader, added), saved

    respelled = [
        (each, old)
        for form in filter(stored.__contains__, added)
        for each in added[form]
        for old in stored[form]
        if _takes_place_of(each, old, given) and _form(each, told_apart) == _form(old, told_apart)
    ]
    groups = stored | {form: sorted({*stored.get(form, ()), *ids}) for form, ids in added.items()}
    rows = [(_key(form), ids) for form, ids in groups.items() if ids != [form]]
    # Only two rows in one file show that a list's IDs differ in some way. Neither an override nor the removal of a
    # mangled ID may end a check for good.
    together = ([each for each in ids if given.get(each) is not None] for ids in groups.values() if len(ids) > 1)
    told_apart = _told_apart(told_apart, together)
    return Spellings(respelled, rows if told_apart == saved else [*rows, (TOLD_APART, told_apart)])


def add_to_index(additions: IndexRows, reader: storage.Reader, _: object) -> storage.Write:
    """Return the write that extends some rows of the index."""
    # Avoid a lost update. An overlapping call may have added an ID since `compare`, and may not even have stored its
    # stream yet. If we replaced the row, a later respelling of that ID would be sent again.
    current = get_all(reader, (key for key, _ in additions))
    return storage.Write(rows=[(key, encode(sorted({*_names_in(current[key]), *names}))) for key, names in additions])


def _names_in(row: storage.StoredRow | None) -> list[str]:
    return storage.decode_row(row, list[str]) if row else []


def _takes_place_of(new: str, old: str, given: Mapping[str, object]) -> bool:
    """Return whether a call lacks the old ID, or removes it while it gives the new one data."""
    return old not in given if given[new] is None else given.get(old) is None


def _form(text: str, told_apart: Container[str] = ()) -> str:
    for name, fold in _FOLDS.items():
        if name not in told_apart:
            text = fold(text)
    return text


def _by_form(ids: Iterable[str]) -> _Groups:
    groups: _Groups = defaultdict(list)
    for each in ids:
        groups[_form(each)].append(each)
    return dict(groups)


def _key(form: str) -> bytes:
    return SPELLINGS + digest(form.encode())


def _read_groups(reader: storage.Reader, added: _Groups) -> _Groups:
    """Return the stored IDs that have the form of a new one."""
    indexed = zip(added, get_all(reader, map(_key, added)).values(), strict=True)
    candidates = {form: {form, *_names_in(row)} for form, row in indexed}
    # The index is written first, so a call that has failed can have left IDs in it that were never stored.
    keys = {
        each: STREAMS + each.encode()
        for form, ids in candidates.items()
        for each in ids.difference(added[form])
        if len(each.encode()) <= STREAM_BYTES_MAX
    }
    streams = get_all(reader, keys.values())
    stored = {each for each, key in keys.items() if streams[key]}
    return {form: sorted(ids & stored) for form, ids in candidates.items() if ids & stored}


def _told_apart(known: list[str], groups: Iterable[list[str]]) -> list[str]:
    """Add the folds that would merge two different rows, as that of the case does for base-62 IDs."""
    names, told_apart = list(_FOLDS), list(known)
    for ids in (each for each in groups if len(each) > 1):
        for index, name in enumerate(names):
            skipped = {*told_apart, *names[index + 1 :]}
            if len({_form(each, skipped) for each in ids}) < len(ids):
                told_apart.append(name)
    return told_apart
