"""Sealed values in a service. The SQLite vault serves a local journal, and the one in PostgreSQL serves one there."""

import asyncio
import contextlib
import logging
import sqlite3
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest
import sqlalchemy as sa
from fastapi import FastAPI

import journal
from journal import App, Committed, EffectFailedError, Retry, Transaction
from journal.contrib.vault import CannotRevealError, Sealed, ShreddedError, Vault
from journal.testing import ManualClock, fast_forward
from tests.support import postgres
from tests.support.vaults import DATABASES, NEW_KEY, OLD_KEY, WRONG_KEY, empty_database, schema_of

MARKER = "marker-7319508642731@example.org"
REVEALS: dict[str, Any] = {"not_performed": CannotRevealError, "permanent": ShreddedError, "retry": Retry(attempts=3)}


@dataclass
class Registered:
    address: Sealed


class Service:
    """An app whose effect `mail` reveals an address. Replace `vault` to deploy other master keys."""

    def __init__(self, location: Any, engine: sa.Engine, clock: ManualClock) -> None:
        self.location, self.engine, self.clock = location, engine, clock
        self.vault = Vault(engine, [OLD_KEY])
        self.vault.install()
        self.app = App(location, events=Registered, clock=clock, logger=logging.getLogger("service"))
        self.sent: list[str] = []

        @self.app.effect(**REVEALS)
        def mail(to: Sealed) -> None:
            self.sent.append(self.vault.reveal(to))

        @self.app.handler
        def invite(to: Sealed) -> str:
            try:
                mail(to)
            except EffectFailedError:
                return "forgotten"
            return "sent"

        self.mail, self.invite = mail, invite

    def seal(self, subject: str = "ann") -> Sealed:
        self.vault.create(subject)
        return self.vault.seal(subject, MARKER)

    def deploy(self, *master_keys: bytes) -> None:
        self.vault = Vault(self.engine, master_keys)

    def run(self) -> None:
        fast_forward(self.app, self.clock)


@pytest.fixture(params=DATABASES)
def service(request: pytest.FixtureRequest, tmp_path: Path, clock: ManualClock) -> Iterator[Service]:
    location = tmp_path / "journal" if request.param == "sqlite" else request.getfixturevalue("postgres_url")
    with empty_database(request, tmp_path) as engine:
        service = Service(location, engine, clock)
        with contextlib.closing(service.app):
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
    app, vault = service.app, service.vault

    @app.read_model(lambda: sqlite3.connect(tmp_path / "users.db"), reset=["CREATE TABLE IF NOT EXISTS users (token)"])
    def users(db: sqlite3.Connection, event: Committed) -> None:
        db.execute("INSERT INTO users VALUES (?)", (event.data.address.token,))

    @app.effect(**REVEALS)
    def normalize(address: Sealed) -> Sealed:
        return vault.seal(address.subject, vault.reveal(address).lower())

    @app.effect(not_performed=(CannotRevealError, ConnectionError), permanent=KeyError, retry=Retry(attempts=2))
    def fail(address: Sealed, how: str) -> None:
        error = {"permanent": KeyError, "failed": ConnectionError, "interrupted": TimeoutError}[how]
        raise error(f"no mailbox {vault.reveal(address)}")

    @fail.reconcile
    def find(address: Sealed) -> None:
        raise OSError(f"cannot search for {vault.reveal(address)}")

    @app.reaction(Registered)
    def welcome(event: Committed[Registered]) -> None:
        service.mail(event.data.address)

    @app.handler
    def confirm(address: Sealed) -> Sealed:
        service.mail(normalize(address))
        message: Sealed = app.wait_for("address", returns=Sealed)
        service.mail(message)
        return message

    @app.handler
    def bounce(address: Sealed) -> None:
        fail(address, address.subject)

    sealed = service.seal()
    app.journal.execute(register, sealed, key="request-1")
    job = confirm.submit(sealed, id="confirm")
    job.deliver("address", sealed)
    failing = [bounce.submit(service.seal(how), id=how) for how in ("permanent", "failed", "interrupted")]
    service.run()
    app.recover()
    app.journal.backup(tmp_path / "backup")

    assert service.sent == [MARKER] * 3
    assert job.result(timeout=0) == sealed
    assert [one.info().status for one in failing] == ["parked"] * 3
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
        assert contains(content, "cannot search for ***")


def test_restored_backup_cannot_reveal_a_shredded_subject(service: Service, tmp_path: Path) -> None:
    service.app.journal.execute(register, service.seal("ann"), key="request-1")
    jobs = [service.invite.submit(service.seal(subject), id=subject) for subject in ("ann", "bob")]
    service.app.journal.backup(tmp_path / "backup")
    service.vault.shred("ann")
    journal.restore(tmp_path / "backup", tmp_path / "restored", clock=service.clock)

    with service.app.override(tmp_path / "restored"):
        service.app.journal.confirm_restored(without_logs=True)
        service.run()
        assert [job.result(timeout=0) for job in jobs] == ["forgotten", "sent"]
        [event] = service.app.journal.read("user-ann")
    with pytest.raises(ShreddedError):
        service.vault.reveal(event.data.address)
    assert service.sent == [MARKER]


def test_retries_and_replays_during_a_rolling_rotation_repeat_no_effect(service: Service) -> None:
    @service.app.handler
    def remind(subject: str) -> None:
        service.mail(service.seal(subject))  # Each replay seals again.
        service.app.wait_for("rotated")
        service.mail(service.seal(subject))

    def request(subject: str) -> None:
        service.app.journal.execute(register, service.seal(subject), key=subject)
        service.invite.submit(service.seal(subject), id=subject)

    reminder = remind.submit("ann", id="reminder")
    request("ann")
    service.run()

    service.deploy(NEW_KEY, OLD_KEY)  # A new process creates a subject, and an old one gets the retry and the job.
    request("bob")
    service.deploy(OLD_KEY)
    request("bob")
    service.run()
    assert len(service.sent) == 3

    service.deploy(NEW_KEY, OLD_KEY)
    service.vault.rotate()
    request("cy")
    service.deploy(OLD_KEY)  # A process that was overlooked can neither create a key nor run the effect.
    with pytest.raises(RuntimeError):
        request("di")
    service.app.recover()
    assert len(service.sent) == 3

    service.deploy(NEW_KEY)
    for subject in ("ann", "bob", "cy", "di"):
        request(subject)
    reminder.deliver("rotated")
    service.run()
    assert reminder.info().status == "completed"
    assert service.sent == [MARKER] * 6
    assert len(list(service.app.journal.read())) == 4


def test_wrong_master_key_parks_the_job_and_loses_no_effect(service: Service) -> None:
    job = service.invite.submit(service.seal(), id="ann")
    service.deploy(WRONG_KEY)
    service.run()
    assert job.info().status == "parked"
    assert "no master key opens the key of subject 'ann'" in str(job.info().error)

    service.deploy(OLD_KEY)
    job.retry()
    service.run()
    assert job.result(timeout=0) == "sent"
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
    @service.app.effect(**REVEALS, on_exhausted="raise")
    def ship(to: Sealed) -> Sealed:
        service.sent.append(service.vault.reveal(to))
        lose_key(service)
        if step == "lookup":
            raise TimeoutError
        return service.vault.seal(to.subject, "parcel 12")

    @ship.reconcile
    def find(to: Sealed) -> Sealed | None:
        return to if service.vault.reveal(to) in service.sent else None

    @service.app.handler
    def fulfil(to: Sealed) -> None:
        with contextlib.suppress(EffectFailedError):  # A shop would refund here.
            ship(to)

    job = fulfil.submit(service.seal(), id="order")
    service.run()

    assert (job.info().status, job.info().reason) == ("parked", "uncertain")
    assert service.sent == [MARKER]


def test_async_service_uses_the_vault_in_threads(service: Service) -> None:
    api, app, vault = FastAPI(), service.app, service.vault

    @app.effect(**REVEALS)
    async def send(to: Sealed) -> None:
        address = await asyncio.to_thread(vault.reveal, to)
        service.sent.append(address)
        raise TimeoutError(f"no answer for {address}")

    @app.handler
    async def greet(to: Sealed) -> None:
        await send(to)

    @api.post("/users/{user}")
    async def sign_up(user: str, address: str) -> Sealed:
        await asyncio.to_thread(vault.create, user)
        sealed = await asyncio.to_thread(vault.seal, user, address)
        await greet.submit_async(sealed, id=user)
        return sealed

    async def main() -> list[httpx.Response]:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://shop") as client:
            requests = [client.post("/users/ann", params={"address": MARKER}) for _ in range(8)]
            responses = await asyncio.gather(*requests)
        await app.recover_async()
        return responses

    responses = asyncio.run(main())

    assert {Sealed(**response.json()) for response in responses} == {service.seal()}
    assert service.sent == [MARKER]
    assert "no answer for ***" in str(greet.job("ann").info().error)


def test_text_revealed_under_recover_is_masked(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    vault = Vault(sa.create_engine(f"sqlite:///{tmp_path}/keys.db", poolclass=sa.NullPool), [OLD_KEY])
    vault.install()
    vault.create("ann")
    address = vault.seal("ann", MARKER)

    def mail() -> None:
        raise ValueError(f"no mailbox {vault.reveal(address)}")

    with journal.open(tmp_path / "journal") as j:
        j.append("users", "ann", op_id="1")
        j.recover(intents=lambda event: [journal.Intent(event.effect_key("mail"), run=mail, idempotent="forever")])

    written = caplog.text + (tmp_path / "journal/data.mdb").read_bytes().decode("latin-1")
    assert "no mailbox ***" in written
    assert MARKER not in written
