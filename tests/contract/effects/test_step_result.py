"""`step_result`: reading a step's result without running the step."""

from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import pytest

from journal import Found, Journal
from journal.errors import CorruptRecordError, EffectPrunedError


def test_unknown_step_has_no_result(j: Journal) -> None:
    j.run_effect("quote", lambda: "an effect with the same key")
    head = j.head()

    assert j.step_result("quote") is None
    assert j.head() == head


@pytest.mark.parametrize("key", ["quote", ("quote", 7), "x" * 1_000], ids=["string", "tuple", "long"])
def test_recorded_none_differs_from_no_result(j: Journal, key: str | tuple[str, int]) -> None:
    j.step(key, lambda: None)

    assert j.step_result(key) == Found(None)


def test_running_step_has_no_result(j: Journal) -> None:
    assert j.step("quote", lambda: j.step_result("quote") is None)


def test_result_is_decoded_as_returns(open_journal: Callable[..., Journal]) -> None:
    with open_journal() as writer:
        writer.step("quote", lambda: Decimal("1.50"), returns=Decimal)
    j = open_journal(readonly=True)

    assert j.step_result("quote", returns=Decimal) == Found(Decimal("1.50"))
    assert j.step_result("quote") == Found("1.50")
    with pytest.raises(TypeError, match="cannot be read as"):
        j.step_result("quote", returns=list[int])


def test_pruned_result_raises(j: Journal) -> None:
    j.step("quote", lambda: 1)
    j.prune_effects(settled_before=2**63 - 1)

    with pytest.raises(EffectPrunedError):
        j.step_result("quote")


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_result_raises_with_its_key(open_journal: Callable[..., Journal], path: Path) -> None:
    with open_journal() as j:
        j.step("quote", lambda: "a long result")
    data = path / "data.mdb"
    data.write_bytes(data.read_bytes().replace(b"a long result", b"a wrong value"))

    with pytest.raises(CorruptRecordError) as caught:
        open_journal().step_result("quote")

    assert caught.value.key == "quote"
