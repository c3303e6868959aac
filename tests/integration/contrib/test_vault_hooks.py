"""A hook can't reveal a text, because the journal would store it where `shred` doesn't reach."""

from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest
import sqlalchemy as sa

import journal
from journal import Reducer, Refused, Tag, Transaction
from journal.contrib.vault import Sealed, Vault
from journal.errors import JournalError
from tests.support.vaults import OLD_KEY

ADDRESS = "ann@example.org"
REFUSAL = "may not call reveal"
AFTER_APPEND = ContextVar[Callable[[Transaction], None]]("after_append")
"""The rest of the command `register`, which can't be a closure."""


@dataclass
class Registered:
    address: Sealed


class Invited(msgspec.Struct, tag=True):
    address: Sealed


def register(tx: Transaction, event: Registered) -> None:
    tx.append("ann", event)
    AFTER_APPEND.get()(tx)


@pytest.fixture
def vault(tmp_path: Path) -> Iterator[Vault]:
    engine = sa.create_engine(f"sqlite:///{tmp_path / 'keys.db'}")
    vault = Vault(engine, [OLD_KEY])
    vault.install()
    vault.create("ann")
    yield vault
    engine.dispose()


@pytest.fixture
def event(vault: Vault) -> Registered:
    return Registered(vault.seal("ann", ADDRESS))


def revealing(vault: Vault, hook: str) -> dict[str, Any]:
    """Return the options of `open` with which one hook reveals each event's address."""

    def reveal(event: Registered) -> str:
        return vault.reveal(event.address)

    return {
        "reducer": {"state": Reducer(initial=str, apply=lambda _, event: reveal(event), type=str)},
        "tag": {"tags": [Tag("address", Registered, reveal)]},
        "validate": {"validate": lambda event, _: bool(reveal(event))},
        "authorize": {"authorize": lambda _, event, __: bool(reveal(event))},
    }[hook]


@pytest.mark.parametrize("hook", ["reducer", "tag", "validate", "authorize"])
def test_hook_that_reveals_fails_the_append(vault: Vault, event: Registered, hook: str) -> None:
    with journal.open(":memory:", events=Registered, **revealing(vault, hook)) as j:
        with pytest.raises(JournalError, match=REFUSAL):
            j.append("ann", event, op_id="1")

        assert list(j.read()) == []


def test_upcast_that_reveals_fails_the_read(vault: Vault, event: Registered, tmp_path: Path) -> None:
    with journal.open(tmp_path / "journal", create=True, events=Invited) as j:
        j.append("ann", Invited(event.address), op_id="1")

    upcast = {"Invited": lambda old: vault.reveal(Sealed(**old["address"]))}
    with journal.open(tmp_path / "journal", upcast=upcast) as j, pytest.raises(JournalError, match=REFUSAL):
        list(j.read())


@pytest.mark.parametrize("hook", ["reducer", "tag"])
def test_hook_cannot_reveal_while_a_command_reads_its_own_event(vault: Vault, event: Registered, hook: str) -> None:
    options = revealing(vault, hook)

    def read(tx: Transaction) -> None:
        seen = tx.load("ann") if hook == "reducer" else tx.read(options["tags"][0](ADDRESS))
        raise Refused(f"the hook has returned {seen}")

    AFTER_APPEND.set(read)
    with journal.open(":memory:", events=Registered, **options) as j, pytest.raises(JournalError, match=REFUSAL):
        j.execute(register, event, key="1")


def test_command_can_reveal_before_and_after_it_loads_a_state(vault: Vault, event: Registered) -> None:
    revealed = []
    AFTER_APPEND.set(lambda tx: revealed.extend([vault.reveal(event.address), vault.reveal(tx.load("ann")[0])]))

    addresses = Reducer(initial=list, apply=lambda state, event: [*state, event.address], type=list[Sealed])
    with journal.open(":memory:", events=Registered, state=addresses) as j:
        j.execute(register, event, key="1")

    assert revealed == [ADDRESS, ADDRESS]
