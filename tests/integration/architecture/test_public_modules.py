"""`help` and `repr` show the modules from which programs import the public names."""

import pickle
from typing import Any, get_type_hints

import msgspec
import pytest

import journal


def test_only_a_class_that_can_be_stored_shows_a_private_module() -> None:
    private = [name for name in journal.__all__ if "._" in getattr(journal, name).__module__]

    assert private == ["Attempt"]
    assert repr(journal.Reducer) == "<class 'journal.Reducer'>"


@pytest.mark.parametrize("cls", [journal.Reducer, journal.Tag])
def test_annotations_of_an_exported_class_can_be_evaluated(cls: type[msgspec.Struct]) -> None:
    assert get_type_hints(cls)["events"] is Any
    assert "events" in [field.name for field in msgspec.structs.fields(cls)]


@pytest.mark.parametrize("value", [journal.Reducer(int, max, int), journal.verify])
def test_export_can_be_pickled(value: object) -> None:
    assert pickle.loads(pickle.dumps(value)) == value
