"""Damaged and forged mirrors give a typed error or a valid journal, and never crash or hang a process."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import given, settings, strategies as st

import journal
from journal._backends.lmdb.format import HEADER_KEY, OWNERS, log_key
from journal._base.format.tables import MIRROR_KEY, MOVE_KEY, RESTORED_KEY
from journal.testing.memory import temporary_directory
from tests.faults.property.fuzz.mirrors import COMPLETE, REFUSED, TORN, Change, Files, Results, build_sample, serve
from tests.support.processes import Processes

Attempt = Callable[[Change], Results]

MARK_KEY = MIRROR_KEY + b"-mark"
REPLACEMENTS = ("nothing", "link", "loop", "device", "fifo", "directory", "other file")
SPECIAL_KEYS = (HEADER_KEY, MIRROR_KEY, MARK_KEY, MOVE_KEY, RESTORED_KEY, OWNERS, log_key(1), log_key(2**40))

files = st.integers(0, 1)
frames = st.integers(-3, 25)
offsets = st.integers(0, 2**15)
numbers = st.integers(0, 30) | offsets | st.sampled_from([2**31, 2**63 - 1, 2**63, 2**64 - 2, 2**64 - 1])
fields = st.one_of(
    st.dictionaries(st.sampled_from(["number", "start", "end"]), numbers, min_size=1),
    st.dictionaries(st.sampled_from(["file", "has_base"]), st.booleans(), min_size=1),
    st.fixed_dictionaries({"at": st.integers(-(2**63), 2**63 - 1), "timeline": st.binary(min_size=8, max_size=8)}),
)
contents = st.binary(max_size=40) | st.binary(max_size=40).map(lambda content: bytes(8) + content)
damage = st.one_of(
    st.tuples(st.just(Files.flip_header), files, offsets),
    st.tuples(st.just(Files.flip_frame), frames, offsets),
    st.tuples(st.just(Files.truncate), files, offsets),
    st.tuples(st.sampled_from([Files.truncate_before, Files.zero_from]), frames),
    st.tuples(st.just(Files.copy_frame), frames, frames),
)
forgeries = st.one_of(
    st.tuples(st.just(Files.forge_header), files, fields),
    st.tuples(st.just(Files.forge_mark), frames, fields),
    st.tuples(st.just(Files.forge_body), contents),
    st.tuples(st.just(Files.forge_row), st.sampled_from(SPECIAL_KEYS) | st.binary(max_size=9), st.none() | contents),
    st.tuples(st.just(Files.forge_setting), st.integers(0, 3), st.booleans() | st.text() | st.binary()),
)


@pytest.fixture(scope="module")
def attempt(server: Processes) -> Iterator[Attempt]:
    """Yield a function that tries a change in a child process, so that a crash or a hang fails the test."""
    with temporary_directory() as root:
        child = server.start(serve, root)

        def attempt(change: Change) -> Results:
            child.send(change)
            results = child.receive()
            assert isinstance(results, Results), results
            return results

        yield attempt
        child.kill()
        server.release(child)


def describe(change: Change) -> str:
    method, *arguments = change
    return "-".join([method.__name__, *(ascii(argument)[:36] for argument in arguments)])


def test_intact_mirror_is_restored_completely(attempt: Attempt) -> None:
    assert attempt((Files.keep,)) == Results(COMPLETE, COMPLETE, is_verified=True)


@pytest.mark.parametrize("change", [(Files.flip_frame, -1, 0), (Files.flip_frame, -1, -1)], ids=describe)
def test_damaged_last_frame_is_lost_with_a_warning(attempt: Attempt, change: Change) -> None:
    results = attempt(change)

    assert (results.restore, results.lossless) == (TORN, TORN)


@pytest.mark.parametrize(
    "change",
    [
        (Files.flip_header, 1, 0),
        (Files.flip_frame, 0, 0),
        (Files.flip_frame, -2, -1),
        (Files.flip_frame, -3, -1),
        (Files.truncate, 0, 0),
        (Files.truncate, 1, 0),
        (Files.truncate_before, -1),
        (Files.zero_from, -2),
        (Files.copy_frame, 4, 5),
        (Files.swap,),
        (Files.replace, 0, "other file"),
        *((Files.replace, 1, kind) for kind in REPLACEMENTS),
        (Files.forge_mark, -1, {"number": 2**64 - 1}),
        (Files.forge_mark, -1, {"end": 2**64 - 1}),
        (Files.forge_mark, -1, {"start": 2**63, "end": 2**63 + 99}),
        (Files.forge_mark, -1, {"end": 0}),
        (Files.forge_mark, 0, {"end": 4_096}),
        (Files.forge_length, 2**40),
        (Files.forge_header, 0, {"number": 0, "start": 2**63, "end": 2**63}),
        (Files.forge_body, b""),
        (Files.forge_body, b"\xdf\xff\xff\xff\xff"),  # A map that claims four billion entries.
        (Files.forge_body, b"\x91" * 20_000),  # Nested arrays.
        (Files.forge_row, b"", b"value"),
        (Files.forge_row, b"k" * 600, b"value"),
    ],
    ids=describe,
)
def test_invalid_file_is_refused_by_restore_and_verify(attempt: Attempt, change: Change) -> None:
    assert attempt(change) == Results(REFUSED, REFUSED, is_verified=False)


@pytest.mark.parametrize(
    "change",
    [
        (Files.forge_mark, -1, {"has_base": True}),
        (Files.forge_row, log_key(1), b"value"),
        (Files.forge_row, log_key(1), None),
        (Files.forge_row, HEADER_KEY, b"value"),
        (Files.forge_row, HEADER_KEY, None),
        (Files.forge_row, MIRROR_KEY, b"value"),
        (Files.forge_row, MIRROR_KEY, None),
        (Files.forge_setting, 0, 7),
        (Files.forge_setting, 0, "/a\0b"),
        (Files.forge_setting, 1, "/a\0b"),
    ],
    ids=describe,
)
def test_valid_frames_of_an_invalid_journal_are_not_taken_over(attempt: Attempt, change: Change) -> None:
    assert attempt(change).lossless == REFUSED


def test_journal_does_not_write_to_swapped_files(tmp_path: Path) -> None:
    build_sample(tmp_path)
    live = (tmp_path / "sample").rename(tmp_path / "live")
    Files(live / "mirror").swap()

    with pytest.raises(journal.errors.JournalUnavailableError, match="swapped"):
        journal.open(live / "journal")


@given(damage)
@settings(max_examples=settings().max_examples // 5)
def test_damage_loses_at_most_the_last_frame(attempt: Attempt, change: Change) -> None:
    results = attempt(change)

    assert results.restore in (COMPLETE, TORN, REFUSED)
    assert results.lossless == results.restore
    assert not (results.is_verified and results.restore == REFUSED)


@given(forgeries)
@settings(max_examples=settings().max_examples // 5)
def test_forgery_gives_a_typed_error_or_a_valid_journal(attempt: Attempt, change: Change) -> None:
    """Checksums do not authenticate, so a forger can shorten the history. `attempt` verifies each restored journal."""
    attempt(change)
