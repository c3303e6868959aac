"""A client's retry can reach a release in which its command has another name."""

import pytest

from journal import IdentityConflictError, Journal, Transaction


def sell(tx: Transaction, cents: int) -> None:
    tx.append("sales", cents)


class Shop:
    @staticmethod
    def sell(tx: Transaction, cents: int) -> None:
        tx.append("sales", cents)


def place(tx: Transaction, cents: int) -> None:
    tx.append("sales", cents)


@pytest.mark.parametrize("is_in_class", [False, True])
def test_retry_of_a_renamed_command_needs_an_alias(
    j: Journal, monkeypatch: pytest.MonkeyPatch, is_in_class: bool
) -> None:
    old = Shop.sell if is_in_class else sell
    j.execute(old, 5, key="a")
    with pytest.raises(IdentityConflictError, match="alias"):
        j.execute(place, 5, key="a")

    monkeypatch.setattr(f"{__name__}.{old.__qualname__}", place)

    assert j.execute(place, 5, key="a")[0].repeated
    with pytest.raises(IdentityConflictError):
        j.execute(place, 6, key="a")
    with pytest.raises(IdentityConflictError):
        j.execute(place, 5, key="a", actor="bob")
