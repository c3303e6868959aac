"""The vault by itself, on SQLite and PostgreSQL."""

import base64
import dataclasses
import importlib
import json
import logging
import multiprocessing
import pickle
import sqlite3
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import sqlalchemy as sa

from journal import Intent, Journal
from journal.contrib import vault as vault_module
from journal.contrib.vault import CannotRevealError, Sealed, ShreddedError, Vault
from journal.testing import Work, explore
from tests.conftest import ROOT
from tests.support.platforms import needs_fork
from tests.support.vaults import DATABASES, NEW_KEY, OLD_KEY, WRONG_KEY, empty_database, stored_keys

ADDRESS = "ann@example.org"


@pytest.fixture(params=DATABASES)
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[sa.Engine]:
    with empty_database(request, tmp_path) as engine:
        yield engine


@pytest.fixture
def vault(engine: sa.Engine) -> Vault:
    """Provide a vault with the subject "ann", in a process that has only the old master key."""
    vault = Vault(engine, [OLD_KEY])
    vault.install()
    vault.create("ann")
    return vault


def before(engine: sa.Engine, verb: str, action: Callable[[], object], *, skip: int = 0) -> None:
    """Run another process's action once, just before a statement that starts with `verb`."""
    seen = []

    @sa.event.listens_for(engine, "before_cursor_execute")
    def interrupt(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        if statement.startswith(verb):
            seen.append(statement)
            if len(seen) == skip + 1:
                action()


def test_frozen_table_and_tokens_are_read_and_reproduced(engine: sa.Engine) -> None:
    golden = json.loads((ROOT / "tests/support/data/vault.json").read_text())
    binary = "BLOB" if engine.name == "sqlite" else "BYTEA"
    with engine.begin() as db:
        db.exec_driver_sql(f"CREATE TABLE vault_keys (subject TEXT NOT NULL PRIMARY KEY, key {binary})")
        rows = [{"subject": subject, "key": key and key.encode()} for subject, key in golden["rows"].items()]
        db.execute(sa.text("INSERT INTO vault_keys VALUES (:subject, :key)"), rows)
    vault = Vault(engine, [golden["master_key"]])

    vault.check()
    for case in golden["sealed"]:
        assert vault.reveal(Sealed(case["subject"], case["token"])) == case["text"]
        sealed = vault.seal(case["subject"], case["text"])
        assert dataclasses.asdict(sealed) == {"subject": case["subject"], "token": case["token"]}
    with pytest.raises(ShreddedError):
        vault.reveal(Sealed(**golden["shredded"]))


def test_any_text_is_revealed_unchanged(vault: Vault) -> None:
    texts = ["", " ", "\0", "a\0\x01 ", "\ud800", "\ud83d\ude00", "😀", " " * 32, "é" * 1_000_000]

    assert [vault.reveal(vault.seal("ann", text)) for text in texts] == texts


def test_token_hides_the_exact_length_and_differs_for_each_subject(vault: Vault) -> None:
    vault.create("bob")
    sizes = [len(base64.b64decode(vault.seal("ann", "x" * length).token)) for length in (0, 31, 32, 63)]

    assert sizes == [48, 48, 80, 80]
    assert vault.seal("ann", ADDRESS).token != vault.seal("bob", ADDRESS).token


def test_similar_and_unusual_subjects_have_their_own_keys(vault: Vault) -> None:
    longest = "".join(chr(0x20000 + 97 * index) for index in range(255))
    subjects = ["Ann", "ann ", " ", "%", "'; --", "7", "07", "\n", longest]
    for subject in subjects:
        vault.create(subject)
    vault.shred("ann")

    assert len({vault.seal(subject, ADDRESS).token for subject in subjects}) == len(subjects)


def test_invalid_subject_is_refused_and_cannot_reach_the_check_row(vault: Vault, engine: sa.Engine) -> None:
    keys = stored_keys(engine)
    subjects: list[Any] = ["", "a\0", "\udfff", "x" * 256, None, 7, b"ann"]

    for subject in subjects:
        for call in (vault.create, vault.shred, lambda subject: vault.seal(subject, ADDRESS)):
            with pytest.raises(ValueError if isinstance(subject, str) else TypeError, match=r"^subject"):
                call(subject)
        with pytest.raises(CannotRevealError):
            vault.reveal(Sealed(subject, "token"))
    assert stored_keys(engine) == keys


def test_text_of_another_type_is_refused_without_being_quoted(vault: Vault) -> None:
    with pytest.raises(TypeError, match="str, not bytes") as raised:
        vault.seal("ann", ADDRESS.encode())

    assert ADDRESS not in str(raised.value)


def test_invalid_arguments_are_refused_without_quoting_a_key() -> None:
    engine = sa.create_engine("sqlite://")
    with pytest.raises(TypeError, match="create_engine"):
        Vault("sqlite://", [OLD_KEY])
    with pytest.raises(TypeError, match=r"Pass \[key\]"):
        Vault(engine, OLD_KEY.decode())
    with pytest.raises(ValueError, match="is empty"):
        Vault(engine, [])
    with pytest.raises(ValueError, match=r"master_keys\[1\]") as raised:
        Vault(engine, [OLD_KEY, NEW_KEY[:-4]])

    assert NEW_KEY[:20].decode() not in "".join(traceback.format_exception(raised.value))


def test_unreachable_database_is_noticed_only_by_a_call(tmp_path: Path) -> None:
    vault = Vault(sa.create_engine(f"sqlite:///{tmp_path}/missing/keys.db"), [OLD_KEY])

    with pytest.raises(CannotRevealError) as raised:
        vault.reveal(Sealed("ann", "token"))
    assert isinstance(raised.value.__cause__, sa.exc.OperationalError)


def test_check_refuses_a_database_without_a_vault(engine: sa.Engine) -> None:
    with pytest.raises(RuntimeError, match=r"install\(\)"):
        Vault(engine, [OLD_KEY]).check()


def test_check_closes_its_connection_even_if_it_fails(vault: Vault, engine: sa.Engine) -> None:
    used = []
    sa.event.listen(engine, "checkout", lambda connection, *_: used.append(connection))

    vault.check()
    with pytest.raises(RuntimeError, match="no master key opens"):
        Vault(engine, [WRONG_KEY]).check()

    assert used
    for connection in used:
        with pytest.raises(engine.dialect.loaded_dbapi.Error, match="closed"):
            connection.execute("SELECT 1")


@pytest.mark.parametrize("name", ["", ":memory:", "file:keys?mode=memory&cache=shared"])
def test_check_keeps_a_database_that_has_no_file(name: str) -> None:
    engine = sa.create_engine("sqlite:///unused.db", creator=lambda: sqlite3.connect(name, uri=True))
    vault = Vault(engine, [OLD_KEY])
    vault.install()
    vault.check()
    vault.create("ann")

    assert vault.reveal(vault.seal("ann", ADDRESS)) == ADDRESS
    engine.dispose()


def test_check_keeps_a_connection_that_the_pool_shares(tmp_path: Path) -> None:
    engine = sa.create_engine(f"sqlite:///{tmp_path / 'keys.db'}", poolclass=sa.StaticPool)
    vault = Vault(engine, [OLD_KEY])
    vault.install()

    with engine.connect() as db:
        vault.check()
        assert db.exec_driver_sql("SELECT 1").scalar() == 1
    engine.dispose()


@needs_fork
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_child_replaces_only_a_postgres_pool_and_leaves_the_parents_open(vault: Vault, engine: sa.Engine) -> None:
    inherited = engine.pool
    sealed = vault.seal("ann", ADDRESS)

    def reveal_twice() -> None:
        assert vault.reveal(sealed) == ADDRESS
        pool = engine.pool
        assert (pool is inherited) == (engine.name == "sqlite")
        assert Vault(engine, [OLD_KEY]).reveal(sealed) == ADDRESS
        assert engine.pool is pool

    child = multiprocessing.get_context("fork").Process(target=reveal_twice)
    child.start()
    child.join()

    assert child.exitcode == 0
    assert vault.reveal(sealed) == ADDRESS
    assert engine.pool is inherited


@needs_fork
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_keys_of_a_child_survive_when_its_parent_closes_sqlite(tmp_path: Path) -> None:
    engine = sa.create_engine(f"sqlite:///{tmp_path / 'keys.db'}")
    with engine.connect() as db:
        assert db.exec_driver_sql("PRAGMA journal_mode = WAL").scalar() == "wal"
    vault = Vault(engine, [OLD_KEY])
    vault.install()
    vault.create("ann")
    context = multiprocessing.get_context("fork")
    parent_has_closed = context.Event()

    def seal(subject: str) -> None:
        parent_has_closed.wait()
        vault.create(subject)
        (tmp_path / subject).write_text(vault.seal(subject, ADDRESS).token)

    subjects = ["bob", "cy", "dee", "eve"]
    children = [context.Process(target=seal, args=(subject,)) for subject in subjects]
    for child in children:
        child.start()
    engine.dispose()
    parent_has_closed.set()
    for child in children:
        child.join()

    for subject in subjects:
        assert vault.reveal(Sealed(subject, (tmp_path / subject).read_text())) == ADDRESS


@needs_fork
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize("pool", [sa.StaticPool, sa.SingletonThreadPool])
@pytest.mark.parametrize("mode, is_disposed", [("WAL", False), ("WAL", True), ("DELETE", False)])
def test_child_refuses_only_an_inherited_connection_in_wal_mode(
    tmp_path: Path, pool: type[sa.Pool], mode: str, is_disposed: bool
) -> None:
    engine = sa.create_engine(f"sqlite:///{tmp_path / 'keys.db'}", poolclass=pool)
    with engine.connect() as db:
        db.exec_driver_sql(f"PRAGMA journal_mode = {mode}").close()
    vault = Vault(engine, [OLD_KEY])
    vault.install()
    if is_disposed:
        engine.dispose()

    def create() -> None:
        if mode == "WAL" and not is_disposed:
            with pytest.raises(RuntimeError, match="opened before this process was forked"):
                vault.create("ann")
        else:
            vault.create("ann")

    child = multiprocessing.get_context("fork").Process(target=create)
    child.start()
    child.join()
    engine.dispose()

    assert child.exitcode == 0


def test_interrupt_that_invalidates_the_connection_reaches_the_caller(vault: Vault, engine: sa.Engine) -> None:
    sa.event.listen(engine, "do_execute", lambda *_: sys.exit())

    with pytest.raises(SystemExit):
        vault.shred("ann")


@pytest.mark.parametrize("other", ["bob", "shredded"])
def test_row_of_another_subject_is_refused(vault: Vault, engine: sa.Engine, other: str) -> None:
    sealed = vault.seal("ann", ADDRESS)
    vault.create("bob")
    vault.create("shredded")
    vault.shred("shredded")

    @sa.event.listens_for(engine, "before_cursor_execute", retval=True)
    def answer_another_query(connection: Any, cursor: Any, statement: str, parameters: Any, *_: Any) -> Any:
        if statement.startswith("SELECT"):
            return f"SELECT subject, key FROM vault_keys WHERE subject = '{other}'", ()
        return statement, parameters

    with pytest.raises(CannotRevealError, match="another row than that of subject 'ann'"):
        vault.reveal(sealed)
    for call in (lambda: vault.seal("ann", ADDRESS), lambda: vault.create("cy"), lambda: vault.shred("ann")):
        with pytest.raises(RuntimeError, match="another row"):
            call()


def test_shred_that_is_rolled_back_raises_and_can_be_repeated(vault: Vault, engine: sa.Engine) -> None:
    sa.event.listen(engine, "commit", lambda db: db.connection.rollback(), once=True)

    with pytest.raises(RuntimeError, match="'ann' still has its key"):
        vault.shred("ann")
    vault.shred("ann")

    assert stored_keys(engine)["ann"] is None


def test_repeated_install_and_create_change_nothing(vault: Vault, engine: sa.Engine) -> None:
    keys = stored_keys(engine)
    Vault(engine, [NEW_KEY, OLD_KEY]).install()
    vault.create("ann")

    assert stored_keys(engine) == keys


def test_wrong_master_key_raises_and_changes_nothing(vault: Vault, engine: sa.Engine) -> None:
    keys = stored_keys(engine)
    wrong = Vault(engine, [WRONG_KEY])

    for call in (wrong.check, wrong.install, wrong.rotate, lambda: wrong.create("bob"), lambda: wrong.seal("ann", "")):
        with pytest.raises(RuntimeError, match="no master key opens"):
            call()
    assert stored_keys(engine) == keys


def test_invalid_sealed_value_cannot_be_revealed(vault: Vault, engine: sa.Engine) -> None:
    token = vault.seal("ann", ADDRESS).token
    with engine.begin() as db:
        db.exec_driver_sql("INSERT INTO vault_keys SELECT 'twin', key FROM vault_keys WHERE subject = 'ann'")
    tokens: list[Any] = ["", "é", "AAAA", token[:-4], token[::-1], f"{token}!", None]
    values: list[Any] = [Sealed("ann", bad) for bad in tokens]
    values += [Sealed("twin", token), Sealed("unknown", token), {"subject": "ann", "token": token}, ADDRESS]

    for value in values:
        with pytest.raises(CannotRevealError) as raised:
            vault.reveal(value)
        assert ADDRESS not in str(raised.value)


def test_shredded_subject_stays_shredded_in_every_process(vault: Vault, engine: sa.Engine) -> None:
    sealed = vault.seal("ann", ADDRESS)
    assert vault.reveal(sealed) == ADDRESS
    other = Vault(engine, [OLD_KEY])
    other.shred("ann")
    other.shred("ann")
    vault.create("ann")

    with pytest.raises(ShreddedError) as raised:
        vault.reveal(sealed)
    assert pickle.loads(pickle.dumps(raised.value)).subject == "ann"
    with pytest.raises(LookupError, match="was shredded"):
        vault.seal("ann", ADDRESS)


def test_explore_does_not_take_a_shredded_subject_for_a_bug(vault: Vault) -> None:
    vault.shred("ann")

    def scenario(j: Journal, work: Work) -> None:
        j.append("ann", "registered", op_id="1")
        address = Intent("address", lambda: vault.seal("ann", ADDRESS), idempotent=False, on_uncertain="continue")
        assert not work(lambda _: [address])

    explore(scenario, surprises=1)


def test_unknown_subject_cannot_be_sealed_or_shredded(vault: Vault) -> None:
    with pytest.raises(LookupError, match="'bob' is unknown"):
        vault.seal("bob", ADDRESS)
    with pytest.raises(LookupError, match="'bob', which is unknown; check the ID"):
        vault.shred("bob")


def test_failed_insert_raises_and_shows_no_parameters(
    vault: Vault, engine: sa.Engine, caplog: pytest.LogCaptureFixture
) -> None:
    with engine.begin() as db:
        db.exec_driver_sql("CREATE UNIQUE INDEX one_subject_per_length ON vault_keys (length(subject))")
    caplog.set_level(logging.INFO, "sqlalchemy.engine")

    with pytest.raises(sa.exc.IntegrityError) as raised:
        vault.create("bob")

    assert "parameters hidden" in str(raised.value)
    assert "INSERT INTO vault_keys" in caplog.text
    assert "bob" not in caplog.text
    assert not engine.hide_parameters


def test_racing_creates_get_one_key(vault: Vault, engine: sa.Engine) -> None:
    first = []

    def create_and_seal() -> None:
        vault.create("bob")
        first.append(vault.seal("bob", ADDRESS))

    before(engine, "INSERT", create_and_seal)
    vault.create("bob")

    assert first == [vault.seal("bob", ADDRESS)]


def test_create_that_is_overtaken_by_a_rotation_uses_the_new_master_key(vault: Vault, engine: sa.Engine) -> None:
    both = Vault(engine, [NEW_KEY, OLD_KEY])
    before(engine, "INSERT", both.rotate)
    both.create("bob")

    assert Vault(engine, [NEW_KEY]).reveal(both.seal("bob", ADDRESS)) == ADDRESS


@pytest.mark.parametrize("engine", DATABASES[1:], indirect=True)
def test_rotation_waits_for_an_uncommitted_create(vault: Vault, engine: sa.Engine) -> None:
    both = Vault(engine, [NEW_KEY, OLD_KEY])
    rotations = []

    def blocks_another(process: int) -> bool:
        query = f"SELECT count(*) FROM pg_stat_activity WHERE {process} = ANY(pg_blocking_pids(pid))"
        with engine.connect() as db:
            return bool(db.exec_driver_sql(query).scalar())

    with ThreadPoolExecutor(1) as pool:

        @sa.event.listens_for(engine, "after_cursor_execute")
        def rotate_before_the_commit(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
            if statement.startswith("INSERT"):
                rotations.append(pool.submit(both.rotate))
                while not rotations[0].done() and not blocks_another(cursor.connection.info.backend_pid):
                    time.sleep(0.01)

        vault.create("bob")
        rotations[0].result()

    assert Vault(engine, [NEW_KEY]).reveal(both.seal("bob", ADDRESS)) == ADDRESS


def test_rotation_does_not_revive_a_key_that_is_shredded_meanwhile(vault: Vault, engine: sa.Engine) -> None:
    before(engine, "UPDATE", lambda: vault.shred("ann"), skip=1)
    Vault(engine, [NEW_KEY, OLD_KEY]).rotate()

    assert stored_keys(engine)["ann"] is None


@pytest.mark.parametrize("skip", [0, 1])
def test_rotations_to_the_same_master_key_both_succeed(vault: Vault, engine: sa.Engine, skip: int) -> None:
    sealed = vault.seal("ann", ADDRESS)
    both = Vault(engine, [NEW_KEY, OLD_KEY])
    before(engine, "UPDATE", both.rotate, skip=skip)
    both.rotate()

    assert Vault(engine, [NEW_KEY]).reveal(sealed) == ADDRESS


def test_rotation_that_is_reversed_meanwhile_raises_and_writes_no_more(vault: Vault, engine: sa.Engine) -> None:
    sealed = vault.seal("ann", ADDRESS)
    before(engine, "UPDATE", Vault(engine, [OLD_KEY, NEW_KEY]).rotate, skip=1)

    with pytest.raises(RuntimeError, match="another process rotated"):
        Vault(engine, [NEW_KEY, OLD_KEY]).rotate()
    assert vault.reveal(sealed) == ADDRESS


def test_rotation_that_loses_the_check_row_raises(vault: Vault, engine: sa.Engine) -> None:
    before(engine, "UPDATE", Vault(engine, [WRONG_KEY, OLD_KEY]).rotate)

    with pytest.raises(RuntimeError, match="another process rotated"):
        Vault(engine, [NEW_KEY, OLD_KEY, WRONG_KEY]).rotate()


def test_interrupted_rotation_keeps_its_pages_and_can_be_repeated(
    vault: Vault, engine: sa.Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    def crash() -> None:
        raise ConnectionError

    monkeypatch.setattr(vault_module, "_ROTATION_ROWS_MAX", 2)
    subjects = ["ann", "Bob", "cy", "_di", "é"]
    for subject in subjects:
        vault.create(subject)
    sealed = [vault.seal(subject, ADDRESS) for subject in subjects]
    old_keys = stored_keys(engine)
    both, new = Vault(engine, [NEW_KEY, OLD_KEY]), Vault(engine, [NEW_KEY])
    before(engine, "UPDATE", crash, skip=2)

    with pytest.raises(ConnectionError):
        both.rotate()
    assert sum(stored_keys(engine)[subject] != old_keys[subject] for subject in subjects) == 2
    with pytest.raises(RuntimeError, match="opens the key of subject"):
        new.rotate()  # The old master key is still needed.
    both.rotate()
    assert [new.seal(subject, ADDRESS) for subject in subjects] == sealed


def test_corrupt_key_does_not_stop_the_rotation_of_the_others(vault: Vault, engine: sa.Engine) -> None:
    vault.create("bob")
    sealed = vault.seal("bob", ADDRESS)
    with engine.begin() as db:
        db.exec_driver_sql("UPDATE vault_keys SET key = substr(key, 9) WHERE subject = 'ann'")

    with pytest.raises(RuntimeError, match="subject 'ann'"):
        Vault(engine, [NEW_KEY, OLD_KEY]).rotate()
    assert Vault(engine, [NEW_KEY]).reveal(sealed) == ADDRESS


def test_old_copy_of_a_shredded_key_needs_the_old_master_key(vault: Vault, engine: sa.Engine) -> None:
    sealed = vault.seal("ann", ADDRESS)
    copy = stored_keys(engine)["ann"]
    vault.shred("ann")
    Vault(engine, [NEW_KEY, OLD_KEY]).rotate()
    with engine.begin() as db:
        db.execute(sa.text("UPDATE vault_keys SET key = :key WHERE subject = 'ann'"), {"key": copy})

    assert vault.reveal(sealed) == ADDRESS
    with pytest.raises(CannotRevealError):
        Vault(engine, [NEW_KEY]).reveal(sealed)


def test_missing_dependency_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "journal.contrib.vault")
    monkeypatch.setitem(sys.modules, "cryptography.fernet", None)

    with pytest.raises(ModuleNotFoundError, match=r"with its \[vault\] extra\.$"):
        importlib.import_module("journal.contrib.vault")
