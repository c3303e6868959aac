"""Finds a new ID that is probably a stored one, after a spreadsheet or a person has respelled it."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterable
from functools import partial
from typing import Final

_WHOLE_NUMBER: Final = re.compile(r"\+?0*(\d+)(?:\.0+)?")


def _without_spaces(text: str) -> str:
    return "".join(text.split())


def _as_number(text: str) -> str:
    number = _WHOLE_NUMBER.fullmatch(text)
    return number[1] if number else text


_FOLDS: Final = (partial(unicodedata.normalize, "NFKC"), _without_spaces, _as_number, str.casefold)
"""Each of these removes one kind of difference."""


def find_respelled(new: Iterable[str], stored: Collection[str], given: Collection[str]) -> tuple[str, str] | None:
    """Return a new ID and the stored one that it seems to replace. An ID that is given too hasn't been replaced."""
    stored_forms = {each: each for each in stored}
    given_forms = {each: each for each in given}
    for fold in _FOLDS:
        folded = [{each: fold(form) for each, form in forms.items()} for forms in (stored_forms, given_forms)]
        # A list whose IDs differ only in this way, as base-62 IDs do in their case, has to tell them apart.
        if all(len(set(forms.values())) == len(forms) for forms in folded):
            stored_forms, given_forms = folded
    absent = {form: each for each, form in stored_forms.items() if each not in given}
    return next(((each, absent[given_forms[each]]) for each in new if given_forms[each] in absent), None)
