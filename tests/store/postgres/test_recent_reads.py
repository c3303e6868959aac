"""The handle's copy of recent reads gives the same answers as the server, and stays small."""

import contextlib
import math
import random
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any
from unittest import mock

import msgspec
import pytest

import journal
from journal import Journal, NotPerformed, Reducer, Transaction
from journal._base.format.records import FAILED, INTENT
from journal._base.format.tables import CURSORS, EPOCHS, OUTBOX, RESTORED_KEY, STREAMS, UNCHECKED
from journal._base.storage import prefix_end
from journal._engine.effects.ledger import phase_prefix
from journal._engine.log.cursors import cursor_key
from journal.errors import JournalError
from tests.support.operators import BY
from tests.support.postgres import connect
from tests.support.postgres_modules import import_postgres
from tests.support.timed_work import NEVER_SECONDS

pytestmark = [pytest.mark.postgres, pytest.mark.slow]

LENGTH = Reducer(int, lambda total, text: total + len(text), int)
LARGE = "x" * 70_000
"""More than the copy keeps in one row or event."""
NAMES = ("mail", "sms")


@pytest.fixture
def recent(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return the module of the copy, which then never expires. No heartbeat tells it of other handles' commits."""
    module = import_postgres("recent")
    monkeypatch.setattr(module, "AGE_SECONDS_MAX", math.inf)
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", NEVER_SECONDS)
    return module


def query(method: str, **fields: Any) -> Any:
    return import_postgres("reader").encode_query(method, **fields)


def scan(method: str, table: bytes, limit: int) -> Any:
    return query(method, low=table, high=prefix_end(table), count=limit)


def double(tx: Transaction, stream: str) -> None:
    tx.append(stream, str(tx.load(stream)))
    tx.append(stream, "again")


class WrongAnswerError(Exception):
    pass


class History:
    """Takes random actions on `j`, and compares its copy with what the server tells `other`."""

    def __init__(self, url: str, j: Journal, other: Journal, seed: int) -> None:
        self.url = url
        self.j = j
        self.other = other
        self.store: Any = j._store
        self.server: Any = other._store
        self.random = random.Random(seed)
        self.streams = ["ann", "bob", "eve"]
        self.answered: Counter[str] = Counter()
        self.asked: Counter[str] = Counter()
        self.number = 0

    def run(self, rounds: int) -> None:
        common = [self.append, self.append_many, self.execute, self.run_effect, self.fail_effect, self.save_cursor]
        rare = [
            *(self.delete_cursor, self.reset, self.compact, self.erase, self.enqueue_and_drain, self.clear_failure),
            *(self.write_elsewhere, self.read_foreign_write, self.append_large_event, self.fail_large_effect),
            *(self.commit_after_foreign_write, self.announce_foreign_event, self.commit_twice),
            *(partial(self.lose_reply, "08006"), partial(self.lose_reply, "XX000")),
        ]
        for _ in range(rounds):
            actions: list[Any] = 2 * common + rare
            self.random.shuffle(actions)
            for action in actions:
                self.take(action)
        self.take(self.mark_restored)
        self.take(self.j.head)
        self.take(partial(self.j.admin.confirm_restored, actor="ann", reason="restored", without_logs=True))
        self.take(self.append)

    def take(self, action: Callable[[], object]) -> None:
        self.refresh()
        action()
        self.compare()

    def refresh(self) -> None:
        """Read what consumers do. The small limits give full pages."""
        self.store._recent.read(
            [
                query("head"),
                query("get", keys=[*map(cursor_key, NAMES), RESTORED_KEY, EPOCHS + b"ann", STREAMS + b"eve"]),
                query("scan", low=UNCHECKED, high=prefix_end(OUTBOX), count=256),
                scan("scan", phase_prefix(INTENT), 8),
                scan("scan", phase_prefix(FAILED), 2),
                scan("scan_back", CURSORS, 1),
                query("events", position=max(self.store.known_head() - 4, 0), count=self.random.choice([2, 9, 9, 9])),
            ]
        )

    def questions(self) -> Iterator[Any]:
        yield query("head")
        for key in (*map(cursor_key, NAMES), RESTORED_KEY, EPOCHS + b"ann", STREAMS + b"eve", STREAMS + b"bob"):
            yield query("get", keys=[key])
        for table in (OUTBOX, CURSORS, phase_prefix(INTENT), phase_prefix(FAILED)):
            for limit in (1, 8):
                yield scan("scan", table, limit)
                yield scan("scan_back", table, limit)
        for distance in (0, 1, 3, 8, 33):
            after = max(self.store.known_head() - distance, 0)
            yield query("events", position=after, count=self.random.choice([1, 256]))
            yield query("stream", stream=self.stream().encode(), position=after, count=self.random.choice([1, 256]))

    def compare(self) -> None:
        copy = self.store._recent
        questions = list(self.questions())
        guesses = copy.guess_cursors()
        for question, result in zip(questions, self.server._reads.read(questions), strict=True):
            self.asked[question.method] += 1
            answers = copy._answer([question], math.inf)
            if answers is None:
                continue
            self.answered[question.method] += 1
            if not is_same(question, answers[0], bytes(result)):
                raise WrongAnswerError(vars(question))
            if guesses.get(question, bytes(result)) != bytes(result):  # The server compares their hashes.
                raise WrongAnswerError(vars(question))

    def stream(self) -> str:
        return self.random.choice(self.streams)

    def new_id(self) -> str:
        self.number += 1
        return f"{self.random.randrange(100)}-{self.number}"

    def append(self) -> None:
        self.j.append(self.stream(), "paid", op_id=self.new_id())

    def append_many(self) -> None:
        count = self.random.choice([2, 3, 40])
        self.j.append_all(self.stream(), [(self.new_id(), "paid") for _ in range(count)])

    def append_large_event(self) -> None:
        self.j.append("bob", LARGE, op_id=self.new_id())

    def execute(self) -> None:
        self.j.execute(double, self.stream(), key=self.new_id())

    def run_effect(self) -> None:
        self.j.run_effect(self.new_id(), self.compare)  # also while its intent is open

    def fail_effect(self, request: str = "small") -> None:
        with contextlib.suppress(NotPerformed, JournalError):
            self.j.run_effect(self.new_id(), mock.Mock(side_effect=NotPerformed(request)), request=request)

    def fail_large_effect(self) -> None:
        with mock.patch.object(import_postgres("recent"), "_BYTES_MAX", 50):
            self.fail_effect()

    def clear_failure(self) -> None:
        for record in list(self.j.effects(phase="failed"))[:3]:
            self.j.run_effect(record.key, str, request="small")

    def save_cursor(self) -> None:
        self.j.save_cursor(self.random.choice(NAMES), self.j.head())

    def catch_up(self) -> None:
        for name in NAMES:
            self.j.save_cursor(name, self.j.head())

    def delete_cursor(self) -> None:
        name = self.random.choice(NAMES)
        self.j.save_cursor(name, self.j.head())
        self.take(partial(self.j.admin.move_cursor, name, None, actor="ann", reason="retired"))

    def reset(self) -> None:
        self.take(partial(self.j.append, "ann", "paid", op_id=self.new_id()))
        self.catch_up()
        self.take(partial(self.j.store.reset, "ann"))
        self.j.append("ann", "paid", op_id=self.new_id())

    def compact(self) -> None:
        event = self.j.append("eve", "paid", op_id=self.new_id())
        self.take(partial(self.j.store.compact, "eve", event.position, past_cursors=NAMES))

    def erase(self) -> None:
        stream = self.new_id()
        self.take(partial(self.j.append, stream, "secret", op_id="1"))
        self.catch_up()
        self.take(partial(self.j.admin.erase_stream, stream, **BY))

    def enqueue_and_drain(self) -> None:
        with connect(self.url) as connection:
            self.other.enqueue(connection, self.stream(), "paid", op_id=self.new_id())
        self.save_cursor()  # Its reply must reveal the entry.
        self.compare()
        self.take(self.j.drain)

    def write_elsewhere(self) -> None:
        self.other.append(self.stream(), "paid", op_id=self.new_id())
        self.other.save_cursor("sms", self.other.head())
        self.j.append(self.new_id(), "paid", op_id="1")  # a commit without a read

    def read_foreign_write(self) -> None:
        self.other.save_cursor("mail", self.other.head())
        self.store.unconfirmed().head()

    def commit_after_foreign_write(self) -> None:
        """Make a commit whose witness is up to date, although the copy isn't."""
        self.other.append(self.stream(), "paid", op_id=self.new_id())
        self.j.head()
        self.j.append(self.new_id(), "paid", op_id="1")

    def announce_foreign_event(self) -> None:
        self.store._recent.note_event(self.other.append(self.stream(), "paid", op_id=self.new_id()).position)

    def commit_twice(self) -> None:
        """Make a commit that the copy could follow, after one that it couldn't."""
        self.write_elsewhere()
        self.j.append(self.new_id(), "paid", op_id="1")

    def lose_reply(self, code: str) -> None:
        """Lose a commit's reply. The handle then sends the commit again or gives up, depending on the error's code."""
        execute = self.store.client.execute
        errors = [import_postgres("client").StatementError(code, "the reply was lost")]

        def lose(sql: str, *arguments: Any) -> Any:
            reply = execute(sql, *arguments)
            if errors and sql is import_postgres("session").COMMIT:
                raise errors.pop()
            return reply

        with mock.patch.object(self.store.client, "execute", lose), contextlib.suppress(JournalError):
            self.j.append(self.new_id(), "paid", op_id="1")
        assert not errors

    def mark_restored(self) -> None:
        self.server.mark_restored()
        self.j.head()


def is_same(question: Any, answer: bytes, result: bytes) -> bool:
    if question.method in ("get", "scan", "scan_back"):
        return answer == result
    ours, theirs = msgspec.msgpack.decode(answer), msgspec.msgpack.decode(result)
    if question.method != "events":
        return bool(ours == theirs)
    # The copy may add the epochs of streams that aren't in the page.
    return ours[0] == theirs[0] and all(epoch in ours[1] for epoch in theirs[1])


def run_history(url: str, seed: int) -> History:
    with journal.open(url, create=True, state=LENGTH) as j, journal.open(url, state=LENGTH) as other:
        history = History(url, j, other, seed)
        history.run(rounds=3)
    return history


@pytest.mark.usefixtures("recent")
@pytest.mark.parametrize("seed", range(2))
def test_copy_answers_as_the_server_does_after_random_actions(postgres_url: str, seed: int) -> None:
    history = run_history(postgres_url, seed)

    shares = {method: history.answered[method] / count for method, count in history.asked.items()}
    assert history.answered.total() > history.asked.total() / 4, shares
    assert min(shares.values()) > 0.1, shares


BUGS: dict[str, tuple[str, Any]] = {
    "ignores lost replies": ("recent.RecentReads.invalidate", lambda _: None),
    "ignores notices": ("recent.RecentReads.note_event", lambda *_: None),
    "ignores resets and erasures": ("recent._only_appends", lambda _: True),
    "ignores epochs": ("recent._has_no_epoch_row", lambda *_: True),
    "takes a full page for all rows": ("recent._covered_range", lambda scan, _: (scan.low, scan.high)),
    "ignores its own writes": ("recent._Copy.with_writes", lambda copy, _: copy),
    "ignores other writers": ("session.Reply.follows_witness", True),
    "ignores newer replies": ("session.ServerSession.latest_version", property(lambda _: (0, 0), lambda *_: None)),
    "packs numbers differently": ("format._pack_bigint", lambda _, number: msgspec.msgpack.encode(number)),
}


@pytest.mark.slow(nightly=True)
@pytest.mark.usefixtures("recent")
@pytest.mark.parametrize("bug", BUGS)
def test_comparison_finds_a_planted_bug(postgres_url: str, monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    name, replacement = BUGS[bug]
    monkeypatch.setattr(f"journal._backends.postgres.{name}", replacement, raising=False)

    with pytest.raises(WrongAnswerError):
        run_history(postgres_url, seed=0)


def size_of(copy: Any) -> int:
    """Return about how many bytes of data a copy holds."""
    return len(msgspec.msgpack.encode(copy, enc_hook=bytes))


def test_copy_stays_small_under_a_backlog_with_many_consumers(postgres_url: str, recent: Any) -> None:
    with journal.open(postgres_url, create=True) as j:
        store: Any = j._store
        reads = store._recent
        sizes = []

        def read_as(name: str, after: int) -> None:
            own_range = query("scan", low=cursor_key(name), high=prefix_end(CURSORS), count=1)
            reads.read([query("get", keys=[cursor_key(name)]), own_range, query("events", position=after, count=256)])
            sizes.append(size_of(reads._copy))

        read_as("mail", 0)
        for batch in range(100):
            j.append_all("orders", [(f"{batch}-{number}", number) for number in range(1_000)])
            sizes.append(size_of(reads._copy))
        assert reads._copy.is_current  # It has followed all those commits.
        for number in range(300):
            read_as(f"consumer-{number}", after=300 * number)

        assert j.head() == 100_000
        assert max(sizes) < 16_000
        assert (len(reads._copy.keys), len(reads._copy.scans)) == (recent._KEYS_MAX, recent._SCANS_MAX)


def test_copy_is_dropped_when_its_ranges_fill_up(
    postgres_url: str, recent: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recent, "_ROWS_MAX", 5)
    with journal.open(postgres_url, create=True) as j:
        store: Any = j._store
        store._recent.read([query("get", keys=[cursor_key("mail")]), scan("scan", CURSORS, 8)])
        row_counts = []

        for number in range(8):
            j.save_cursor(str(number), 0)
            row_counts.append(len(store._recent._copy.rows))

        assert row_counts == [1, 2, 3, 4, 5, 0, 0, 0]
