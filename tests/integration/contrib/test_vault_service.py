"""Sealed values in a service. The SQLite vault serves a local journal, and the one in PostgreSQL serves one there."""

import asyncio
import contextlib
import logging
import sqlite3
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
import sqlalchemy as sa
from fastapi import FastAPI

import journal
from journal import Committed, EffectFailedError, EffectUnresolvedError, Intent, Settled, Transaction
from journal.contrib.sql import ReadModel
from journal.contrib.vault import CannotRevealError, Sealed, ShreddedError, Vault
from tests.support import postgres
from tests.support.vaults import DATABASES, NEW_KEY, OLD_KEY, WRONG_KEY, empty_database, schema_of

MARKER = "marker-7319508642731@example.org"
REVEALS: dict[str, Any] = {"not_performed": CannotRevealError, "permanent": ShreddedError}


@dataclass
class Registered:
    address: Sealed


class Service:
    """Invites each new user with an effect that reveals the address."""

    def __init__(self, location: Any, engine: sa.Engine) -> None:
        self.location, self.engine = location, engine
        self.vault = Vault(engine, [OLD_KEY])
        self.vault.install()
        self.j = journal.open(location, create=True, events=Registered, grace=0, logger=logging.getLogger("service"))
        self.sent: list[str] = []

    def seal(self, subject: str = "ann") -> Sealed:
        self.vault.create(subject)
        return self.vault.seal(subject, MARKER)

    def deploy(self, *master_keys: bytes) -> None:
        self.vault = Vault(self.engine, master_keys)

    def sign_up(self, subject: str) -> None:
        self.j.execute(register, self.seal(subject), key=subject)

    def mail(self, to: Sealed) -> None:
        self.sent.append(self.vault.reveal(to))

    def invitations(self, event: Committed[Registered]) -> list[Intent]:
        to = event.data.address
        return [Intent(("invite", to.subject), partial(self.mail, to), request=to, idempotent=False, **REVEALS)]

    def recover(self) -> Settled:
        return self.j.recover("invitations", intents=self.invitations, start="beginning")


@pytest.fixture(params=DATABASES)
def service(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Service]:
    location = tmp_path / "journal" if request.param == "sqlite" else request.getfixturevalue("postgres_url")
    with empty_database(request, tmp_path) as engine:
        service = Service(location, engine)
        with contextlib.closing(service.j):
            yield service


def register(tx: Transaction, address: Sealed) -> None:
    tx.append(f"user-{address.subject}", Registered(address))


def dump(service: Service, server: str) -> bytes:
    """Return the schemas of the journal and the vault, as pg_dump prints them."""
    with service.engine.connect() as db:
        vault_schema = db.exec_driver_sql("SELECT current_schema()").scalar()
    return postgres.run("pg_dump", "-n", schema_of(service.location), "-n", vault_schema, server).encode()


def contains(content: bytes, text: str) -> bool:
    return text.encode() in content or text.encode().hex().encode() in content  # pg_dump prints bytes in hexadecimal.


def test_marker_is_stored_and_logged_nowhere(
    service: Service, tmp_path: Path, caplog: pytest.LogCaptureFixture, request: pytest.FixtureRequest
) -> None:
    caplog.set_level(logging.DEBUG)
    caplog.set_level(logging.DEBUG, "sqlalchemy.engine")
    j, vault, sealed = service.j, service.vault, service.seal()

    def add_user(db: sqlite3.Connection, event: Committed) -> None:
        db.execute("INSERT INTO users VALUES (?)", (event.data.address.token,))

    def normalize() -> Sealed:
        return vault.seal(sealed.subject, vault.reveal(sealed).lower())

    def fail(error: type[Exception]) -> None:
        raise error(f"no mailbox {vault.reveal(sealed)}")

    def find() -> None:
        raise OSError(f"cannot search for {vault.reveal(sealed)}")

    service.sign_up("ann")
    service.recover()
    connect = partial(sqlite3.connect, tmp_path / "users.db")
    with ReadModel("users", connect, add_user, reset=["CREATE TABLE IF NOT EXISTS users (token)"]).running(j):
        j.wait_for_cursor("users", j.head())
    assert j.run_effect("normalize", normalize, request=sealed, returns=Sealed) == sealed
    for error in (KeyError, ConnectionError, TimeoutError, TimeoutError):  # The last call runs the lookup.
        with pytest.raises((EffectFailedError, EffectUnresolvedError)):
            j.effect(
                error.__name__,
                run=partial(fail, error),
                reconcile=find,
                not_performed=ConnectionError,
                permanent=KeyError,
            )
    j.store.backup(tmp_path / "backup")

    assert service.sent == [MARKER]
    files: dict[Path | str, bytes] = {
        path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file() and path.name != "lock.mdb"
    }
    if service.engine.name == "sqlite":
        store = files[tmp_path / "journal/data.mdb"]
    else:
        store = dump(service, request.getfixturevalue("postgres_server"))
    logs = "".join(repr(vars(record)) for record in caplog.records).encode()
    places = {**files, "store": store, "logs": logs}
    assert [place for place, content in places.items() if contains(content, MARKER)] == []
    # The same search does find the token and the rest of the errors.
    for content in (store, files[tmp_path / "backup/data.mdb"], files[tmp_path / "users.db"]):
        assert contains(content, sealed.token)
    for content in (store, logs):
        assert contains(content, "no mailbox ***")
    assert contains(logs, "cannot search for ***")


def test_restored_backup_cannot_reveal_a_shredded_subject(service: Service, tmp_path: Path) -> None:
    service.sign_up("ann")
    service.sign_up("bob")
    service.j.store.backup(tmp_path / "backup")
    service.vault.shred("ann")
    journal.restore(tmp_path / "backup", tmp_path / "restored")

    with journal.open(tmp_path / "restored", events=Registered) as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        assert j.recover(0, intents=service.invitations).failed_permanently == 1
        assert [record.key for record in j.effects(phase="accepted")] == [("invite", "bob")]
        [event] = j.read("user-ann")
    with pytest.raises(ShreddedError):
        service.vault.reveal(event.data.address)
    assert service.sent == [MARKER]


def test_retries_and_replays_during_a_rolling_rotation_repeat_no_effect(service: Service) -> None:
    def remind(number: int) -> None:
        to = service.seal("ann")  # Each replay seals again, and must get the same request.
        service.j.effect(("remind", number), run=partial(service.mail, to), request=to)

    remind(1)
    service.sign_up("ann")
    service.recover()

    service.deploy(NEW_KEY, OLD_KEY)  # A new process creates a subject, and an old one gets the retry and the event.
    service.sign_up("bob")
    service.deploy(OLD_KEY)
    service.sign_up("bob")
    service.recover()
    assert len(service.sent) == 3

    service.deploy(NEW_KEY, OLD_KEY)
    service.vault.rotate()
    service.sign_up("cy")
    service.deploy(OLD_KEY)  # A process that was overlooked can neither create a key nor run the effect.
    with pytest.raises(RuntimeError):
        service.sign_up("di")
    service.recover()
    assert len(service.sent) == 3

    service.deploy(NEW_KEY)
    for subject in ("ann", "bob", "cy", "di"):
        service.sign_up(subject)
    remind(1)
    remind(2)
    service.recover()
    assert service.sent == [MARKER] * 6
    assert len(list(service.j.read())) == 4


def test_wrong_master_key_stops_recovery_and_loses_no_effect(service: Service) -> None:
    service.sign_up("ann")
    service.deploy(WRONG_KEY)
    assert "no master key opens the key of subject 'ann'" in str(service.recover().stopped)

    service.deploy(OLD_KEY)
    assert service.recover().stopped is None
    assert service.sent == [MARKER]


@pytest.mark.parametrize("step", ["lookup", "seal"])
@pytest.mark.parametrize(
    "lose_key",
    [lambda service: service.deploy(WRONG_KEY), lambda service: service.vault.shred("ann")],
    ids=["wrong master key", "shredded"],
)
def test_key_that_is_lost_after_acting_neither_repeats_nor_fails_the_effect(
    service: Service, lose_key: Callable[[Service], None], step: str
) -> None:
    to = service.seal()

    def ship() -> Sealed:
        service.mail(to)
        lose_key(service)
        if step == "lookup":
            raise TimeoutError
        return service.vault.seal(to.subject, "parcel 12")

    def find() -> Sealed | None:
        return to if service.vault.reveal(to) in service.sent else None

    for _ in range(3):
        with pytest.raises(EffectUnresolvedError):  # After an EffectFailedError, a shop would refund the order.
            service.j.effect("ship", run=ship, reconcile=find, returns=Sealed, **REVEALS)

    assert service.sent == [MARKER]


def test_async_service_uses_the_vault_in_threads(service: Service) -> None:
    api, vault = FastAPI(), service.vault
    service.j.close()

    async def send(to: Sealed) -> None:
        address = await asyncio.to_thread(vault.reveal, to)
        service.sent.append(address)
        raise TimeoutError(f"no answer for {address}")

    def greetings(event: Committed[Registered]) -> list[Intent]:
        return [Intent(event.effect_key("greet"), partial(send, event.data.address), idempotent=False, **REVEALS)]

    @api.post("/users/{user}")
    async def sign_up(user: str, address: str) -> Sealed:
        await asyncio.to_thread(vault.create, user)
        sealed = await asyncio.to_thread(vault.seal, user, address)
        await api.state.journal.execute(register, sealed, key=user)
        return sealed

    async def main() -> tuple[list[httpx.Response], Settled]:
        async with (
            journal.open_async(service.location, events=Registered) as j,
            httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://shop") as client,
        ):
            api.state.journal = j
            requests = [client.post("/users/ann", params={"address": MARKER}) for _ in range(8)]
            responses = await asyncio.gather(*requests)
            return responses, await j.recover(0, intents=greetings)

    responses, settled = asyncio.run(main())

    assert {Sealed(**response.json()) for response in responses} == {service.seal()}
    assert service.sent == [MARKER]
    assert "no answer for ***" in str(settled.stopped)


def test_text_revealed_under_recover_is_masked(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    vault = Vault(sa.create_engine(f"sqlite:///{tmp_path}/keys.db", poolclass=sa.NullPool), [OLD_KEY])
    vault.install()
    vault.create("ann")
    address = vault.seal("ann", MARKER)

    def mail() -> None:
        raise ValueError(f"no mailbox {vault.reveal(address)}")

    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("users", "ann", op_id="1")
        j.recover(0, intents=lambda event: [journal.Intent(event.effect_key("mail"), run=mail, idempotent="forever")])

    written = caplog.text + (tmp_path / "journal/data.mdb").read_bytes().decode("latin-1")
    assert "no mailbox ***" in written
    assert MARKER not in written
