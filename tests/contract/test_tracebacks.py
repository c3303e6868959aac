"""A mistake in a call has a short traceback. Any other exception keeps its frames."""

import traceback
from collections.abc import Callable
from typing import Any

import pytest

import journal
from journal import Journal, SequenceConflictError
from journal.errors import InvalidCursorError
from tests.support.stubs import unused


def functions(error: BaseException, *packages: str) -> list[str]:
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return [frame.f_code.co_name for frame in frames if frame.f_globals["__name__"].startswith(packages)]


@pytest.mark.parametrize(
    "call,expected",
    [
        (lambda j: j.save_cursor("mail", 99), InvalidCursorError),
        (lambda j: j.append("orders", 1, op_id="1", expected=7), SequenceConflictError),
        (lambda j: j.append("orders", 1, op_id="1", expected="7"), TypeError),
        (lambda j: j.sequence(""), ValueError),
        (lambda j: j.wait_for_cursor("mail", 0, timeout="soon"), TypeError),
    ],
)
def test_mistake_shows_the_method_and_the_line_that_raised(
    j: Journal, call: Callable[[Journal], object], expected: type[Exception]
) -> None:
    with pytest.raises(expected) as raised:
        call(j)

    assert len(functions(raised.value, "journal", "recovery")) == 2


def test_mistake_in_recover_also_shows_only_its_decorator(j: Journal) -> None:
    with pytest.raises(InvalidCursorError) as raised:
        j.recover(99, intents=unused())

    assert len(functions(raised.value, "journal", "recovery")) == 3


def test_mistake_in_a_block_shows_only_the_frames_of_the_block() -> None:
    with journal.open(":memory:") as j, pytest.raises(ValueError) as raised, j.consumer("", intents=unused()):
        pass

    assert functions(raised.value, "journal", "recovery") == ["__enter__", "_run", "check_name"]


def test_exception_keeps_the_frames_of_the_application(j: Journal) -> None:
    def check_cursor() -> None:
        raise InvalidCursorError(99, 0)

    def intents(event: object) -> Any:
        check_cursor()

    j.append("orders", 1, op_id="1")
    with pytest.raises(InvalidCursorError) as raised:
        j.recover(0, intents=intents)

    assert functions(raised.value, __name__)[-2:] == ["intents", "check_cursor"]


def test_bug_in_the_library_keeps_its_frames(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._log.reading.check_stream", None)

    with pytest.raises(TypeError, match="not callable") as raised:
        j.sequence("orders")

    assert len(functions(raised.value, "journal")) > 2
