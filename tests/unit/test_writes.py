"""Combining writes. A store sees only the result, so that has to keep the preconditions of every part."""

from journal._base.primitives.rows import combine
from journal._base.storage import Write


def test_parts_that_expect_different_versions_of_a_row_conflict_whichever_is_current() -> None:
    combined = combine([Write({b"row": 1}), Write({b"row": 2})])

    assert combined.guards[b"row"] not in (0, 1, 2)


def test_combined_intent_still_conflicts_after_a_restore() -> None:
    assert combine([Write(), Write(restore_id="a"), Write()]).restore_id == "a"


def test_combined_write_keeps_the_restore_time_that_a_part_expects() -> None:
    assert combine([Write(), Write(restored_at=0), Write()]).restored_at == 0
