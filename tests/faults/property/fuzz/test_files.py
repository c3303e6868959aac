"""Fuzz data files by truncating, repeating, swapping and flipping pages."""

from __future__ import annotations

import pathlib
import tempfile

import pytest
from hypothesis import example, given, settings, strategies as st

from tests.faults.crash.flips import Results, build_sample
from tests.faults.property.fuzz.pages import Edit, check_file, edited
from tests.support.processes import Processes

pages = st.integers(0, 20)
"""The range extends past the used pages, into the space reserved for outcomes."""
edits = st.lists(
    st.one_of(
        st.builds(Edit, st.sampled_from(["swap", "repeat", "insert"]), pages, pages),
        st.builds(Edit, st.sampled_from(["cut", "remove", "blank", "flip"]), pages, st.integers(0, 2**15 - 1)),
    ),
    min_size=1,
    max_size=3,
)


@pytest.fixture(scope="module")
def original() -> tuple[bytes, int, Results]:
    return build_sample()


@given(edits)
@settings(max_examples=settings().max_examples // 10)
@example([Edit("swap", 0, 1)])
@example([Edit("repeat", 0, 1)])
@example([Edit("cut", 0, 0)])
@example([Edit("cut", 1, 150)])
def test_corrupt_pages_are_detected_or_harmless(
    server: Processes, original: tuple[bytes, int, Results], changes: list[Edit]
) -> None:
    """The process does not crash, hang or exhaust memory. If `verify` finds nothing, all results are correct."""
    data, _, expected = original
    with tempfile.TemporaryDirectory() as directory:
        path = pathlib.Path(directory)
        (path / "data.mdb").write_bytes(edited(data, changes))

        assert server.run(check_file, path, expected) == ""
