"""Invalid arguments are rejected before anything is run or written."""

import inspect
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal, Uncertain
from journal.store import StoreAdmin
from tests.support.stubs import Stub, unused


class Wrong:
    def __repr__(self) -> str:
        return "<wrong>"


def do_nothing(tx: journal.Transaction, *arguments: object) -> None:
    pass


VALID_ARGUMENTS: dict[str, Any] = {
    "prefix": "s",
    "older_than": timedelta(days=1),
    "command": do_nothing,
    "arguments": 1,
    "events": [],
    "stream": "s",
    "data": 1,
    "op_id": "1",
    "operations": [("1", 1)],
    "key": "k",
    "run": unused(),
    "reconcile": unused(),
    "body": unused(),
    "outcome": Uncertain(),
    "expected_position": 1,
    "reason": "r",
    "intents": unused(),
    "apply": unused(),
    "checkpoint": unused(),
    "position": 0,
    "name": "n",
    "cursor": 0,
    "from_cursor": 0,
    "after": 0,
    "through": 1,
    "directory": "copy",
    "connection": None,
    "expression": "* * * * *",
    "timezone": "UTC",
    "rows": {"r": 1},
}
"""Values for required parameters."""

PAYLOAD_PARAMETERS = ("data", "request")
"""Parameters that take user data and raise their own error types."""

METHODS = dict(inspect.getmembers(Journal, inspect.isfunction) + inspect.getmembers(StoreAdmin, inspect.isfunction))
EXCLUDED_METHODS = ("close",)


def named_parameters(method: str) -> list[inspect.Parameter]:
    parameters = list(inspect.signature(METHODS[method]).parameters.values())[1:]
    return [one for one in parameters if one.kind is not one.VAR_KEYWORD]


def required_arguments(method: str) -> dict[str, Any]:
    parameters = named_parameters(method)
    return {one.name: VALID_ARGUMENTS[one.name] for one in parameters if one.default is one.empty}


def call_with(j: Journal, method: str, arguments: dict[str, Any]) -> Any:
    if method == "execute":  # Its first parameters are positional.
        return j.execute(arguments.pop("command"), arguments.pop("arguments"), **arguments)
    if method == "schedule" and "at" not in arguments:
        return j.schedule(**{"after": timedelta(days=1), **arguments})
    if method in ("consumer", "projection"):
        return getattr(j, method)(**arguments).__enter__()
    owner = j if hasattr(Journal, method) else j.store
    return getattr(owner, method)(**arguments)


def each_parameter() -> Iterator[tuple[str, str]]:
    for method in METHODS:
        if not method.startswith("_") and method not in EXCLUDED_METHODS:
            for one in named_parameters(method):
                if one.name not in PAYLOAD_PARAMETERS:
                    yield method, one.name


def error_message(call: Callable[[], Any]) -> str:
    """Assert that `call` raises exactly `TypeError` or `ValueError`, and return the message."""
    with pytest.raises((TypeError, ValueError)) as caught:
        list(call() or ())
    assert type(caught.value) in (TypeError, ValueError)
    return str(caught.value)


@pytest.mark.slow
@pytest.mark.parametrize("method, name", list(each_parameter()))
def test_wrong_argument_type_error_includes_value(j: Journal, method: str, name: str) -> None:
    text = error_message(lambda: call_with(j, method, {**required_arguments(method), name: Wrong()}))

    assert "wrong" in text.lower()  # Only the type is shown if the value could be a payload.
    assert j.head() == 0
    assert [stub for stub in VALID_ARGUMENTS.values() if isinstance(stub, Stub) and stub.count] == []


@pytest.mark.parametrize(
    "option", [name for name in inspect.signature(journal.open).parameters if name != "path" and name[0] != "_"]
)
@pytest.mark.lmdb
def test_wrong_option_type_error_includes_name_and_value(
    open_journal: Callable[..., Journal], path: Path, option: str
) -> None:
    text = error_message(lambda: open_journal(**{option: Wrong()}))

    assert option in text
    assert "wrong" in text.lower()  # Only the type is shown if the value could be a payload.
    assert not path.exists()


@pytest.mark.parametrize("value", [0, 1, "no", ""])
@pytest.mark.parametrize("option", ["readonly", "create"])
@pytest.mark.lmdb
def test_boolean_option_rejects_other_types(
    open_journal: Callable[..., Journal], path: Path, option: str, value: Any
) -> None:
    assert option in error_message(lambda: open_journal(**{option: value}))
    assert not path.exists()


@pytest.mark.lmdb
@pytest.mark.parametrize("use", [journal.open, journal.verify, lambda path: journal.restore(path, "copy")])
@pytest.mark.parametrize("path", [None, 1, Wrong(), ["a"]])
def test_wrong_path_type_is_rejected(use: Callable[[Any], Any], path: Any) -> None:
    assert "path" in error_message(lambda: use(path))


@pytest.mark.parametrize("phase", [["intent"], {"intent"}, 1, "unknown"])
def test_unknown_phase_raises_value_error(j: Journal, phase: Any) -> None:
    with pytest.raises(ValueError, match="phase"):
        j.effects(phase=phase)


@pytest.mark.parametrize("operations", [None, 1, "ab", b"ab"])
def test_append_all_rejects_strings_and_non_iterables(j: Journal, operations: Any) -> None:
    assert "operations" in error_message(lambda: j.append_all("s", operations))
