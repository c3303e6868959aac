"""A sample of the byte flips in `flips.py`."""

import pytest

from tests.faults.crash.flips import HEADER_BYTES, MASKS, PAGE_BYTES, build_sample, violations

STEP = 797
"""The distance between sampled bytes."""

LARGER = 15
"""The scale factor of the larger journal."""

SAMPLE_STEP = 997
"""The distance between sampled bytes in the larger journal."""


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_flipped_byte_is_detected_or_harmless() -> None:
    """Samples page headers densely, and page bodies and reserved space sparsely."""
    data, used, baseline = build_sample()
    headers = {offset for offset in range(0, used, 31) if offset % PAGE_BYTES < HEADER_BYTES}
    metas = {PAGE_BYTES * page + offset for page in (0, 1) for offset in range(HEADER_BYTES)}
    bodies = set(range(0, used + PAGE_BYTES, STEP))

    found = violations(
        [(offset, mask) for offset in sorted(headers | metas | bodies) for mask in MASKS], data, used, baseline
    )

    assert found == []


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_flipped_byte_in_larger_journal_is_detected_or_harmless() -> None:
    """The larger tree has more branches and hundreds of rows per table."""
    data, used, baseline = build_sample(LARGER)

    flips = [(offset, MASKS[offset % 2]) for offset in range(0, used, SAMPLE_STEP)]

    assert len(flips) > 100
    assert violations(flips, data, used, baseline) == []
