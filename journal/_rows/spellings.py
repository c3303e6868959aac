"""Finds a new ID that is probably a stored one, after a spreadsheet or a person has respelled it."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Container, Iterable
from functools import partial
from typing import Final

_WHOLE_NUMBER: Final = re.compile(r"\+?(\d+)(?:\.0+)?")
_LEADING_ZEROS: Final = re.compile(r"(?<!\d)0+(?=\d)")


def _without_spaces(text: str) -> str:
    return "".join(text.split())


def _as_number(text: str) -> str:
    number = _WHOLE_NUMBER.fullmatch(text)
    # A script may have built the ID from several cells, such as "2030-01/000417".
    return _LEADING_ZEROS.sub("", number[1] if number else text)


_FOLDS: Final = (partial(unicodedata.normalize, "NFKC"), _without_spaces, _as_number, str.casefold)
"""Each of these removes one kind of difference."""


def find_respelled(new: Iterable[str], stored: Collection[str], given: Container[str]) -> list[tuple[str, str]]:
    """Return new IDs with the stored ones that they seem to replace. An ID that is given too hasn't been replaced."""
    stored_by_form = {each: each for each in stored}
    form_of_new = {each: each for each in new}
    for fold in _FOLDS:
        folded = {fold(form): each for form, each in stored_by_form.items()}
        # A list whose IDs differ only in this way, as base-62 IDs do in their case, has to tell them apart.
        if len(folded) == len(stored):
            stored_by_form = folded
            form_of_new = {each: fold(form) for each, form in form_of_new.items()}
    pairs = [(each, stored_by_form[form]) for each, form in form_of_new.items() if form in stored_by_form]
    return [(each, old) for each, old in pairs if old not in given]
