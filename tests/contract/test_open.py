"""Opening and closing a journal."""

import asyncio
import contextlib
import copy
import functools
import gc
import os
import pickle
import stat
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
import recovery
from journal import Accepted, EffectFailedError, Intent, Journal, JournalError, NotPerformed
from journal.errors import JournalClosedError, JournalUsageError, UnsupportedFormatError
from tests.support.journals import accept, leave_open
from tests.support.peer import Peer
from tests.support.platforms import needs_modes, needs_symlinks
from tests.support.stubs import Boom, unused
from tests.support.threads import BackgroundCall, BlockingStub, start_together


def test_intent_is_the_same_class_in_both_packages() -> None:
    assert journal.Intent is recovery.Intent


def test_fresh_journal_is_empty(j: Journal) -> None:
    assert j.head() == 0
    assert j.streams() == []
    assert list(j.read()) == []
    assert list(j.effects()) == []
    assert j.unfinished() == []
    assert j.get_effect("k") is None
    assert j.store.history("k") == []
    assert j.cursor("c") == 0


def test_journal_is_a_context_manager(path: Path) -> None:
    with journal.open(path, create=True) as j:
        j.append("s", 1, op_id="1")

    with pytest.raises(JournalClosedError):
        j.head()
    with pytest.raises(JournalClosedError), j:
        pytest.fail("a closed journal was entered")


@pytest.mark.lmdb
@pytest.mark.parametrize("spelling", ["{}\r", "{}\n", "{} ", " {}", "{}\r/journal"])
def test_path_with_stray_whitespace_creates_no_journal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spelling: str
) -> None:
    monkeypatch.chdir(tmp_path)

    with pytest.raises(ValueError, match="carriage return, or starts or ends with whitespace"):
        journal.open(spelling.format("shop"), create=True)

    assert list(tmp_path.iterdir()) == []


@pytest.mark.lmdb
def test_options_are_keyword_only(path: Path) -> None:
    with pytest.raises(TypeError):
        journal.open(path, int)

    assert not path.exists()


def test_all_data_survives_reopening(open_journal: Callable[..., Journal]) -> None:
    first = open_journal()
    first.append("s", {"a": [1, None, "x"]}, op_id="1", actor="me")
    accept(first, "k", {"id": 7})
    first.step("k", lambda: "computed")
    first.save_cursor("c", 1)
    before = (list(first.read()), list(first.effects()), first.store.history("k"), first.head(), first.cursor("c"))
    first.close()

    again = open_journal()

    assert (
        list(again.read()),
        list(again.effects()),
        again.store.history("k"),
        again.head(),
        again.cursor("c"),
    ) == before
    assert again.step("k", unused()) == "computed"


SPELLINGS: dict[str, Callable[[Path], Any]] = {
    "same": lambda path: path,
    "text": str,
    "slash": lambda path: f"{path}/",
    "dots": lambda path: path.parent / "x" / ".." / path.name,
    "relative": os.path.relpath,
    "link": lambda path: path.with_name("link"),
}


@pytest.mark.lmdb
@pytest.mark.parametrize(
    "spelling", [pytest.param(name, marks=needs_symlinks if name == "link" else ()) for name in SPELLINGS]
)
def test_second_open_in_one_process_is_rejected(j: Journal, path: Path, spelling: str) -> None:
    path.with_name("x").mkdir()
    if spelling == "link":
        path.with_name("link").symlink_to(path)

    with pytest.raises(JournalUsageError) as caught:
        journal.open(SPELLINGS[spelling](path))

    assert path.samefile(caught.value.path)
    assert j.append("s", 1, op_id="1").position == 1


@pytest.mark.lmdb
def test_second_open_is_rejected_even_if_readonly(j: Journal, path: Path) -> None:
    with pytest.raises(JournalUsageError):
        journal.open(path, readonly=True)


@pytest.mark.lmdb
def test_two_open_journals_are_independent(open_journal: Callable[..., Journal], path: Path) -> None:
    one, two = open_journal(), open_journal(path.with_name("other"))

    one.append("s", 1, op_id="1")

    assert (one.head(), two.head()) == (1, 0)


def test_closed_journal_can_be_opened_again(open_journal: Callable[..., Journal]) -> None:
    for expected in range(3):
        j = open_journal()
        assert j.head() == expected
        j.append("s", expected, op_id=str(expected))
        j.close()


@pytest.mark.lmdb
def test_failed_open_releases_path(open_journal: Callable[..., Journal], path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        journal.open(path)

    assert open_journal().head() == 0


def test_close_is_idempotent(j: Journal) -> None:
    j.close()
    j.close()


def do_nothing(tx: object) -> None:
    pass


METHODS: dict[str, Callable[[Journal], Any]] = {
    "append": lambda j: j.append("s", 1, op_id="1"),
    "append_all": lambda j: j.append_all("s", [("1", 1)]),
    "import_events": lambda j: j.store.import_events([{"stream": "s", "op_id": "new", "at": 10**18, "data": 1}]),
    "append_across": lambda j: j.append_across([("s", "1", 1)]),
    "execute": lambda j: j.execute(do_nothing, key="1"),
    "find": lambda j: j.find("s", "1"),
    "append nothing": lambda j: j.append_all("s", []),
    "read": lambda j: list(j.read()),
    "streams": lambda j: j.streams(),
    "head": lambda j: j.head(),
    "stats": lambda j: j.store.stats(),
    "effect": lambda j: j.effect("k", run=unused(), reconcile=unused()),
    "run_effect": lambda j: j.run_effect("k", unused()),
    "step": lambda j: j.step("k", unused()),
    "get_effect": lambda j: j.get_effect("k"),
    "unfinished": lambda j: j.unfinished(),
    "effects": lambda j: list(j.effects()),
    "history": lambda j: j.store.history("k"),
    "resolve": lambda j: j.admin.resolve("k", journal.Uncertain(), expected_position=1, actor="ann", reason="r"),
    "clear_effect": lambda j: j.clear_effect("k", reason="r"),
    "prune_effects": lambda j: j.store.prune_effects(older_than=timedelta(days=1), keep=unused()),
    "recover": lambda j: j.recover(0, intents=unused()),
    "save_cursor": lambda j: j.save_cursor("c", 0),
    "cursor": lambda j: j.cursor("c"),
}


@pytest.mark.parametrize("name", METHODS)
@pytest.mark.invalid_input
def test_methods_raise_after_close(j: Journal, name: str) -> None:
    j.append("s", 1, op_id="1")
    accept(j, "k")
    j.step("k", lambda: 1)
    j.close()

    with pytest.raises(JournalClosedError):
        METHODS[name](j)


def test_close_waits_for_a_run_in_flight(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    blocker = BlockingStub("late proof")
    effect = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    closing = BackgroundCall(j.close)
    closing.wait_until_blocked()
    waited = not closing.is_done
    blocker.open()
    outcome = effect.result()
    closing.result()

    assert waited
    assert outcome == Accepted("late proof", "run")
    assert open_journal().effect("k", run=unused(), reconcile=unused()) == Accepted("late proof", "run")


@pytest.mark.lmdb
def test_missing_journal_is_not_created(path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        journal.open(path)

    assert not path.exists()


@pytest.mark.lmdb
def test_empty_directory_does_not_become_a_journal(path: Path) -> None:
    path.mkdir()

    with pytest.raises(FileNotFoundError):
        journal.open(path)

    assert list(path.iterdir()) == []


@pytest.mark.lmdb
def test_create_turns_an_empty_directory_into_a_journal(open_journal: Callable[..., Journal], path: Path) -> None:
    path.mkdir()

    assert open_journal().append("s", 1, op_id="1").position == 1


@pytest.mark.lmdb
def test_existing_journal_opens_without_create(open_journal: Callable[..., Journal], path: Path) -> None:
    j = open_journal()
    j.append("s", 1, op_id="1")
    j.close()

    with journal.open(path) as reopened:
        assert reopened.head() == 1


@pytest.mark.lmdb
def test_missing_parent_error_names_directory(path: Path) -> None:
    with pytest.raises(FileNotFoundError, match=r"parent directory does not exist.*below"):
        journal.open(path / "below" / "deeper", create=True)

    assert not path.exists()


@pytest.mark.lmdb
def test_regular_file_path_is_rejected(path: Path) -> None:
    path.write_bytes(b"something else")

    with pytest.raises((OSError, UnsupportedFormatError)):
        journal.open(path, create=True)

    assert path.read_bytes() == b"something else"


@pytest.mark.lmdb
@needs_modes
def test_files_are_private_to_the_user(j: Journal, path: Path) -> None:
    accept(j, "k")

    modes = {file.name: stat.S_IMODE(file.stat().st_mode) for file in path.rglob("*") if file.is_file()}

    assert modes
    assert {name: mode for name, mode in modes.items() if mode & 0o077} == {}


@pytest.mark.lmdb
@needs_modes
@needs_modes
def test_files_are_private_regardless_of_umask(open_journal: Callable[..., Journal], path: Path) -> None:
    before = os.umask(0)
    try:
        j = open_journal()
        accept(j, "k")
        modes = {file.name: stat.S_IMODE(file.stat().st_mode) for file in path.rglob("*") if file.is_file()}
    finally:
        os.umask(before)

    assert {name: mode for name, mode in modes.items() if mode & 0o077} == {}


@pytest.mark.lmdb
def test_relative_path_is_resolved_at_open(
    open_journal: Callable[..., Journal], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path)
    j = open_journal(Path("journal"))
    j.append("s", 1, op_id="1")
    monkeypatch.chdir(tmp_path / "elsewhere")

    assert j.append("s", 2, op_id="2").position == 2
    assert accept(j, "k") == Accepted("proof", "run")
    with pytest.raises(JournalUsageError):
        journal.open(tmp_path / "journal")
    j.close()
    assert list((tmp_path / "elsewhere").iterdir()) == []
    assert open_journal(tmp_path / "journal").head() == 4


@pytest.mark.lmdb
def test_only_one_concurrent_open_succeeds(open_journal: Callable[..., Journal], path: Path) -> None:

    def work() -> Journal | None:
        try:
            return journal.open(path, create=True)
        except JournalUsageError:
            return None

    handles = [handle for handle in (call.result() for call in start_together(8, work)) if handle is not None]

    assert len(handles) == 1
    assert handles[0].append("s", 1, op_id="1").position == 1
    handles[0].close()
    assert open_journal().head() == 1


@pytest.mark.slow
def test_open_iterators_do_not_block_writes(j: Journal) -> None:
    j.append_all("s", [(str(index), index) for index in range(3)])
    readers = [iter(j.read()) for _ in range(500)]
    first = [next(reader).data for reader in readers]
    j.append("s", 3, op_id="3")

    assert first == [0] * 500
    assert all(next(reader).data == 1 for reader in readers)
    assert accept(j, "k") == Accepted("proof", "run")


async def _coroutine(*_: object) -> None:
    raise AssertionError("a coroutine function must not be called")


@pytest.mark.parametrize("function", [_coroutine, functools.partial(_coroutine, 1)], ids=["plain", "partial"])
@pytest.mark.parametrize("given", ["run", "reconcile", "run_effect", "step", "recover"])
@pytest.mark.invalid_input
def test_coroutine_function_is_rejected_before_anything_is_written(
    path: Path, given: str, function: Callable[..., Any]
) -> None:
    j = journal.open(path, create=True)
    j.append("s", 1, op_id="1")
    run = unused()
    calls: dict[str, Callable[[], Any]] = {
        "run": lambda: j.effect("k", run=function, reconcile=run),
        "reconcile": lambda: j.effect("k", run=run, reconcile=function),
        "run_effect": lambda: j.run_effect("k", function),
        "step": lambda: j.step("k", function),
        "recover": lambda: j.recover(0, intents=lambda _: [Intent("k", function)]),
    }

    with pytest.raises(TypeError):
        calls[given]()

    assert run.count == 0
    assert j.head() == 1
    assert j.get_effect("k") is None


@pytest.mark.parametrize("given", ["run", "reconcile", "run_effect", "step", "recover", "recover several"])
@pytest.mark.parametrize("style", ["threads", "tasks"])
@pytest.mark.invalid_input
def test_callback_with_wrong_signature_is_rejected_before_writing(path: Path, style: str, given: str) -> None:
    """Otherwise an invalid `reconcile` would go unnoticed until after a crash."""
    run = unused()
    takes_one_argument: Callable[..., Any] = lambda order: order  # noqa: E731 - tests the signature of a lambda
    wrong = Intent("k", run, reconcile=takes_one_argument)
    calls: dict[str, Callable[[Any], Any]] = {
        "run": lambda j: j.effect("k", run=takes_one_argument, reconcile=unused()),
        "reconcile": lambda j: j.effect("k", run=run, reconcile=takes_one_argument),
        "run_effect": lambda j: j.run_effect("k", takes_one_argument),
        "step": lambda j: j.step("k", takes_one_argument),
        "recover": lambda j: j.recover(0, intents=lambda _: [wrong]),
        "recover several": lambda j: j.recover(0, intents=lambda _: [Intent("first", run), wrong]),
    }

    async def in_tasks() -> None:
        async with journal.open_async(path) as a:
            await calls[given](a)

    with journal.open(path, create=True) as j:
        j.append("s", 1, op_id="1")
        if style == "threads":
            with pytest.raises(TypeError):
                calls[given](j)
    if style == "tasks":
        with pytest.raises(TypeError):
            asyncio.run(in_tasks())

    with journal.open(path) as j:
        assert (run.count, j.head()) == (0, 1)


@pytest.mark.parametrize("duplicate", [pickle.dumps, copy.copy, copy.deepcopy])
def test_journal_cannot_be_pickled_or_copied(path: Path, duplicate: Callable[[Any], Any]) -> None:

    async def open_async() -> None:
        async with journal.open_async(path) as a:
            with pytest.raises(TypeError):
                duplicate(a)

    with journal.open(path, create=True) as j, pytest.raises(TypeError):
        duplicate(j)
    asyncio.run(open_async())


def test_results_are_immutable(j: Journal) -> None:
    c = j.append("s", 1, op_id="1")
    outcome = accept(j, "k")
    values = [c, outcome, j.get_effect("k"), j.store.history("k")[0], j.store.stats()]

    for value in values:
        name = type(value).__struct_fields__[0] if hasattr(type(value), "__struct_fields__") else "position"
        with pytest.raises(AttributeError):
            setattr(value, name, None)


def test_wait_timeout_does_not_apply_within_process(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(wait_timeout=0.05)
    blocker = BlockingStub()
    first = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    second = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=unused()))
    second.wait_until_blocked()
    joined = not second.is_done
    blocker.open()

    assert joined
    assert first.result() == second.result() == Accepted("proof", "run")


@pytest.mark.slow
def test_journal_is_shared_with_other_processes(j: Journal, start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("write")
    peer.expect("opened")
    peer.send("theirs")
    theirs = peer.expect("written")["position"]
    mine = j.append("mine", "mine", op_id="1").position

    assert (theirs, mine) == (1, 2)
    assert [c.data for c in j.read()] == ["theirs", "mine"]
    assert j.cursor("theirs") == 1
    peer.finish()


def test_effect_failed_error_is_distinct_from_not_performed(j: Journal) -> None:
    with pytest.raises(EffectFailedError) as caught:
        j.effect("k", run=lambda: (_ for _ in ()).throw(NotPerformed("why")), reconcile=unused())

    assert not isinstance(caught.value, NotPerformed)


def test_open_intent_survives_closing(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    leave_open(j, "k")
    j.close()
    again = open_journal()

    outcome = again.effect("k", run=unused(), reconcile=lambda: "found")

    assert outcome == Accepted("found", "reconcile")


@pytest.mark.lmdb
@pytest.mark.parametrize("error", [Boom("500"), NotPerformed("refused")])
@pytest.mark.parametrize("method", ["effect", "run_effect", "step", "append"])
def test_unreferenced_handle_closes_without_gc_after_error(path: Path, method: str, error: Exception) -> None:
    """The traceback must not form a reference cycle that keeps the handle alive."""

    def run() -> Any:
        raise error

    def use() -> None:
        j = journal.open(path, create=True)
        calls: dict[str, Callable[[], Any]] = {
            "effect": lambda: j.effect("k", run=run, reconcile=unused()),
            "run_effect": lambda: j.run_effect("k", run),
            "step": lambda: j.step("k", run),
            "append": lambda: j.append("s", 1, op_id="1", expected=5),
        }
        with contextlib.suppress(Boom, NotPerformed, JournalError):
            calls[method]()

    gc.collect()
    gc.disable()
    try:
        use()
        error.__traceback__ = None
        journal.open(path).close()
    finally:
        gc.enable()
