"""Tags: their declarations, their rows, reads, commands and builds."""

import contextlib
import itertools
import sys
import uuid
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest

import journal
from journal import Journal, Reducer, Refused, SequenceConflictError, Tag, Transaction
from journal._engine.log.tags import building, marks, reading
from journal.errors import InvalidCursorError, InvalidOperationError
from tests.contract.log.posts import Event, Pinned, Posted, Viewed, by_topic, positions, times_behind
from tests.support.postgres import connect, sql
from tests.support.races import Races
from tests.support.threads import BackgroundCall

Open = Callable[..., Journal]


class Shipped(msgspec.Struct, tag="shipped"):
    pass


posts_by_topic = Tag("topic", Posted, lambda event: event.topics)
constant = Tag("all", Posted, lambda _: "")


def post(j: Journal, *topics: str, stream: str = "posts", kind: Any = Posted) -> int:
    return j.append(stream, kind(list(topics)), op_id=uuid.uuid4()).position


def add_post(tx: Transaction, topic: str) -> None:
    tx.append("posts", Viewed([topic]))
    tx.append("posts", Posted([topic]))


def claim(tx: Transaction, topic: str) -> None:
    if tx.read(by_topic(topic), limit=1):
        raise Refused
    tx.append("claims", Posted([topic]))


@pytest.fixture
def open_posts(open_journal: Open) -> Open:
    return lambda **options: open_journal(**{"events": Event, "tags": [by_topic], "check_types": "off", **options})


@pytest.fixture
def j(open_posts: Open) -> Journal:
    """Return a journal whose tag is complete, so that no later build can make up for a missing row."""
    handle = open_posts()
    assert positions(handle, "a") == []
    return handle


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(building, "_BUILD_EVENTS", 3)
    monkeypatch.setattr(reading, "PAGE_RECORDS", 2)


@pytest.fixture
def open_other(postgres_url: str) -> Iterator[Open]:
    """Return a function that opens one more handle of a PostgreSQL journal, as another process would."""
    with contextlib.ExitStack() as stack:

        def open_one(failover: str = "detect", **options: Any) -> Journal:
            return stack.enter_context(
                journal.open(f"{postgres_url}&failover={failover}", create=True, events=Event, **options)
            )

        yield open_one


class TestDeclarations:
    @pytest.mark.parametrize(
        "declare, error, message",
        [
            (lambda: [by_topic, posts_by_topic], ValueError, "two tags are named 'topic'"),
            (lambda: ["topic"], TypeError, "list of journal.Tag"),
            (lambda: by_topic, TypeError, "tags must be a list"),
            (lambda: [Tag("order", Shipped, str)], TypeError, "Shipped, which is not a type"),
            (lambda: [Tag("", Posted, str)], ValueError, "name must not be empty"),
            (lambda: [Tag("topic", Posted, str, past_compacted="post")], TypeError, "past_compacted must be a list"),
        ],
    )
    def test_invalid_tags_are_refused(self, declare: Any, error: type[Exception], message: str) -> None:
        with pytest.raises(error, match=message):
            journal.open(":memory:", events=Event, tags=declare())

    @pytest.mark.parametrize("tag", [constant, posts_by_topic])
    def test_reading_a_tag_that_was_not_passed_raises(self, j: Journal, tag: Tag[Any]) -> None:
        with pytest.raises(ValueError, match="is not one of this journal's tags"):
            positions(j, "a", tag)

    def test_only_reads_accept_a_tags_value(self) -> None:
        def read_stream(tx: Any) -> None:
            tx.read("posts")

        selected: Any = by_topic("a")
        with journal.open(":memory:", events=Event, tags=[by_topic]) as j:
            with pytest.raises(TypeError, match="must be a str"):
                j.append(selected, Posted([]), op_id="1")
            with pytest.raises(TypeError, match="takes a value of a tag"):
                j.execute(read_stream, key="1")
        with pytest.raises(TypeError, match="must be a str or a UUID, not int"):
            by_topic(7)


class TestAppends:
    ID = uuid.UUID(int=7)

    @pytest.mark.parametrize(
        "result, count", [(ID, 1), (str(ID), 1), ({ID, "b"}, 1), ((ID, str(ID)), 1), ([], 0), (None, 0)]
    )
    def test_each_kind_of_result_is_indexed(self, open_posts: Open, result: Any, count: int) -> None:
        tag = Tag("id", Posted, lambda _: result)
        j = open_posts(tags=[tag])
        post(j)
        assert len(list(j.read(tag(self.ID)))) == count
        post(j)
        assert len(list(j.read(tag(str(self.ID))))) == 2 * count

    @pytest.mark.parametrize(
        "values", [lambda _: 7, lambda _: b"", lambda _: {"a": 1}, lambda _: ["a", None], lambda event: event.missing]
    )
    @pytest.mark.invalid_input
    def test_failing_function_stores_nothing(self, open_posts: Open, values: Any) -> None:
        j = open_posts(tags=[Tag("topic", Posted, values)])
        with pytest.raises(InvalidOperationError, match="tag 'topic' raised"):
            j.append_all("posts", [("1", Viewed([])), ("2", Posted([]))])
        assert j.head() == 0

    def test_failing_function_does_not_fail_a_repeat(self, open_posts: Open) -> None:
        with contextlib.closing(open_posts(tags=[])) as j:
            j.append("posts", Posted([]), op_id="1")
        j = open_posts(tags=[Tag("topic", Posted, lambda event: event.topics[0])])
        assert j.append("posts", Posted([]), op_id="1").repeated

    def test_function_cannot_call_a_journal(self, open_posts: Open) -> None:
        with journal.open(":memory:") as other:
            j = open_posts(tags=[Tag("head", Posted, lambda _: str(other.head()))])
            with pytest.raises(InvalidOperationError, match="may not call a journal"):
                post(j)

    @pytest.mark.parametrize("state", [None, Reducer(int, lambda count, _: count + 1, int)], ids=["plain", "reducer"])
    def test_every_way_of_appending_writes_the_rows(self, open_posts: Open, state: Reducer | None) -> None:
        event = Posted(["a"])
        j = open_posts(state=state)
        assert positions(j, "a") == []
        j.append("posts", event, op_id="append")
        j.append("posts", event, op_id="replica", replica="phone")
        j.append_all("posts", [("append", event), ("viewed", Viewed(["a"])), ("all", event)])
        j.append_across([("other", "viewed", Viewed(["a"])), ("posts", "across", event)])
        j.store.import_events([{"stream": "posts", "op_id": "import", "at": 10**18, "data": event}])
        j.execute(add_post, "a", key="command")

        found = [each.op_id for each in j.read(by_topic("a"))]
        assert found == ["append", "replica", "all", "across", "import", "command#2"]
        assert times_behind(j) == 0


@pytest.mark.usefixtures("small_pages")
class TestReads:
    @pytest.mark.slow
    @pytest.mark.parametrize("source", ["appended", "built", "scanned", "partly scanned"])
    def test_read_equals_a_filter_over_all_events(self, open_posts: Open, source: str) -> None:
        def fill(j: Journal) -> None:
            for topics, kind in itertools.product([("a",), ("b",), ("b", "a")], [Posted, Viewed, Pinned]):
                post(j, *topics, stream=kind.__name__, kind=kind)

        has_tag_at_first = source in ("appended", "partly scanned")
        with contextlib.closing(open_posts(tags=[by_topic] if has_tag_at_first else [])) as j:
            if has_tag_at_first:
                positions(j, "a")
            fill(j)
        with contextlib.closing(open_posts(tags=[by_topic] if source == "appended" else [])) as j:
            fill(j)
        j = open_posts(readonly=source.endswith("scanned"))
        tagged = [each for each in j.read(types=Posted | Pinned) if "a" in each.data.topics]
        assert len(tagged) == 8

        ranges = [(0, None), (0, 0), (tagged[1].position, tagged[6].position), (tagged[5].position, 2**70)]
        options = itertools.product(ranges, [None, 1, 3], [False, True], [None, Pinned])
        for (after, before), limit, backwards, types in options:
            end = sys.maxsize if before is None else before
            expected = [
                each for each in tagged if after < each.position < end and isinstance(each.data, types or object)
            ]
            if backwards:
                expected.reverse()
            found = j.read(by_topic("a"), after=after, before=before, limit=limit, backwards=backwards, types=types)
            assert list(found) == expected[:limit], (after, before, limit, backwards, types)

    @pytest.mark.parametrize("after", [-1, 1_000])
    def test_cursor_outside_the_log_raises(self, j: Journal, after: int) -> None:
        with pytest.raises(InvalidCursorError):
            list(j.read(by_topic("a"), after=after))

    def test_event_that_no_longer_has_the_value_is_dropped(self, j: Journal, open_posts: Open) -> None:
        post(j, "b", "a")
        kept = post(j, "a", "b")
        j.close()
        first_topic = Tag("topic", Posted | Pinned, lambda event: event.topics[0])
        j = open_posts(tags=[first_topic])
        assert [each.position for each in j.read(first_topic("a"), limit=1)] == [kept]

    @pytest.mark.lmdb
    def test_reindex_during_a_read_hides_no_event(self, j: Journal) -> None:
        stored = [post(j, "a") for _ in range(5)]
        events = j.read(by_topic("a"))
        first = next(events)
        j.store.reindex()
        assert [each.position for each in (first, *events)] == stored


@pytest.mark.usefixtures("small_pages")
class TestBuilds:
    @pytest.mark.parametrize(
        "options, kind, is_lacking",
        [
            ({"tags": []}, Posted, True),
            ({"tags": [constant]}, Posted, True),
            ({"tags": [posts_by_topic]}, Pinned, True),
            ({"tags": [posts_by_topic], "events": Posted | Viewed}, Posted, False),
            ({"tags": [by_topic, constant], "events": Event | Shipped}, Pinned, False),
        ],
    )
    def test_only_a_writer_that_lacks_the_tag_marks_it_as_behind(
        self, j: Journal, open_posts: Open, options: dict[str, Any], kind: type, is_lacking: bool
    ) -> None:
        stored = [post(j, "a")]
        j.close()
        with contextlib.closing(open_posts(**options)) as other:
            stored += [post(other, "a", kind=kind), post(other, "a", kind=kind)]
        j = open_posts()
        assert positions(j, "a") == stored
        assert times_behind(j) == is_lacking

    def test_repeat_by_a_writer_that_lacks_the_tag_writes_nothing(self, j: Journal, open_posts: Open) -> None:
        j.append("posts", Posted(["a"]), op_id="1")
        j.close()
        other = open_posts(tags=[])
        head = other.head()
        for _ in range(2):
            assert other.append("posts", Posted(["a"]), op_id="1").repeated
        assert other.head() == head

    def test_new_class_or_upcast_causes_a_new_build(self, open_posts: Open) -> None:
        with contextlib.closing(open_posts(tags=[posts_by_topic])) as j:
            stored = [post(j, "a", kind=kind) for kind in (Posted, Pinned, Viewed)]
            assert positions(j, "a", posts_by_topic) == stored[:1]
        with contextlib.closing(open_posts()) as j:
            assert positions(j, "a") == stored[:2]
        j = open_posts(events=Posted | Pinned, upcast={"viewed": lambda old: Posted(old["topics"])})
        assert positions(j, "a") == stored

    def test_event_that_an_upcast_takes_out_of_a_tag_is_not_hidden(self, j: Journal, open_posts: Open) -> None:
        j.close()
        with contextlib.closing(open_posts(upcast={"posted": lambda old: {**old, "topics": []}})) as other:
            position = post(other, "a")
        assert positions(open_posts(), "a") == [position]

    def test_tag_of_plain_json_covers_every_stored_name(self, open_posts: Open) -> None:
        untyped: Tag[Any] = Tag("topic", object, lambda event: event["topics"])
        with contextlib.closing(open_posts(events=Any, tags=[untyped])) as j:
            assert positions(j, "a", untyped) == []
        with contextlib.closing(open_posts()) as j:
            position = post(j, "a", kind=Viewed)
        assert positions(open_posts(events=Any, tags=[untyped]), "a", untyped) == [position]

    def test_build_skips_an_unknown_name_and_raises_for_an_invalid_event(self, open_posts: Open) -> None:
        with contextlib.closing(open_posts(events=Any, tags=[])) as other:
            other.append("orders", {"type": "shipped"}, op_id="1")
        with contextlib.closing(open_posts()) as j:
            assert positions(j, "a") == []
        with contextlib.closing(open_posts(events=Any, tags=[])) as other:
            invalid = other.append("posts", {"type": "posted"}, op_id="2")
        with pytest.raises(InvalidOperationError) as raised:
            positions(open_posts(), "a")
        assert raised.value.position == invalid.position

    def test_failed_build_resumes_at_its_last_page(self, open_posts: Open) -> None:
        with contextlib.closing(open_posts(tags=[])) as j:
            stored = [post(j, str(number)) for number in range(8)]
        seen = []

        def fail_once(event: Posted) -> list[str]:
            seen.append(int(event.topics[0]))
            if seen == [0, 1, 2, 3, 4]:
                raise MemoryError
            return event.topics

        tag = Tag("topic", Posted, fail_once)
        j = open_posts(tags=[tag])
        with pytest.raises(InvalidOperationError, match="MemoryError"):
            positions(j, "7", tag)
        assert positions(j, "none", tag) == []
        assert seen[5:] == [3, 4, 5, 6, 7]
        assert [positions(j, str(number), tag) for number in range(8)] == [[position] for position in stored]

    @pytest.mark.lmdb
    def test_reindex_during_a_build_hides_no_event(self, open_posts: Open, races: Races) -> None:
        with contextlib.closing(open_posts(tags=[])) as j:
            stored = [post(j, "a") for _ in range(5)]
        j = open_posts()
        # The rows of the first page are dropped while the second page is being read.
        races.after(marks, "add_rows", lambda: races.after(building, "_next_backfill", j.store.reindex))
        assert positions(j, "a") == stored

    def test_build_ends_and_blocks_no_writer_while_events_arrive_faster(self, open_posts: Open, path: Any) -> None:
        with contextlib.closing(open_posts(tags=[])) as j:
            stored = [post(j, "a") for _ in range(4)]

        def append_meanwhile(event: Any) -> list[str]:
            if is_building and "new" not in event.topics:
                stored.extend(BackgroundCall(lambda: post(j, "a", "new")).result() for _ in range(3))
            return list(event.topics)

        tag = Tag("topic", Posted, append_meanwhile)
        with journal.open(path, events=Event, tags=[tag], check_types="off") as j:
            is_building = True
            assert positions(j, "none", tag) == []
            is_building = False
            assert len(stored) == 16
            assert positions(j, "a", tag) == stored


class Interruption:
    """Runs an action in another thread, after the first read of a command's first run."""

    def __init__(self) -> None:
        self.action: Callable[[], object] = lambda: None
        self.runs = 0

    def __call__(self) -> None:
        self.runs += 1
        if self.runs == 1:
            BackgroundCall(self.action).result()


interruption = Interruption()


@pytest.fixture(autouse=True)
def new_interruption(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "interruption", Interruption())


def count_posts(tx: Transaction, needed: int, reads_again: bool) -> None:
    """Append the number of events with topic "a"."""
    count = len(tx.read(by_topic("a")))
    interruption()
    if reads_again:
        tx.read(by_topic("a"))
    if count < needed:
        raise Refused
    tx.append("counts", Viewed([str(count)]))


def run_count(j: Journal, needed: int = 0, *, reads_again: bool = False) -> int:
    (result,) = j.execute(count_posts, needed, reads_again, key="count")
    assert isinstance(result, journal.Committed)
    return int(result.data.topics[0])


def check_own_events(tx: Transaction) -> None:
    def read(**options: Any) -> list[tuple[str, bool]]:
        return [(each.data.topics[1], each.position == 0) for each in tx.read(by_topic("a"), **options)]

    for event in (Posted(["a", "2"]), Viewed(["a", "x"]), Posted(["b", "x"]), Pinned(["a", "3"])):
        tx.append("posts", event)
    tx.read(by_topic("a"))[-1].data.topics.clear()
    assert read() == [("1", False), ("2", True), ("3", True)]
    assert read(limit=2) == [("1", False), ("2", True)]
    assert read(backwards=True) == [("3", True), ("2", True), ("1", False)]
    assert read(backwards=True, limit=1) == [("3", True)]


class TestCommands:
    def test_read_includes_copies_of_the_commands_own_events(self, j: Journal) -> None:
        post(j, "a", "1")
        assert len(j.execute(check_own_events, key="1")) == 4

    def test_retry_is_not_refused_because_of_its_own_event(self, j: Journal) -> None:
        j.execute(claim, "a", key="1")
        assert j.execute(claim, "a", key="1")[0].repeated
        with pytest.raises(Refused):
            j.execute(claim, "a", key="2")

    @pytest.mark.parametrize("needed", [0, 1], ids=["returns", "raises"])
    def test_new_event_with_the_value_runs_it_again(self, j: Journal, needed: int) -> None:
        interruption.action = lambda: post(j, "a")
        assert run_count(j, needed) == 1

    def test_second_read_does_not_renew_the_guards_of_the_first(self, j: Journal) -> None:
        interruption.action = lambda: post(j, "a")
        assert run_count(j, reads_again=True) == 1

    def test_reset_runs_it_again(self, j: Journal) -> None:
        post(j, "a")
        interruption.action = lambda: j.store.reset("posts")
        assert run_count(j) == 0

    def test_other_values_and_classes_do_not_run_it_again(self, j: Journal) -> None:
        interruption.action = lambda: (post(j, "b"), post(j, "a", kind=Viewed))
        assert run_count(j) == 0
        assert interruption.runs == 1

    def test_timeout_names_the_tag_but_not_the_value(self, open_posts: Open) -> None:
        j = open_posts(wait_timeout=0)
        interruption.action = lambda: post(j, "a")
        with pytest.raises(SequenceConflictError, match="tag 'topic'") as raised:
            run_count(j)
        assert raised.value.tag == "topic"
        assert "'a'" not in f"{raised.value} {raised.value!r}"


def lose_all_commits(url: str) -> None:
    """Empty a journal, as a failover to a standby that is far behind would."""
    schema = url.rpartition("schema=")[2]
    sql(url, f"DELETE FROM {schema}.log; DELETE FROM {schema}.map WHERE position > 0")


@pytest.mark.postgres
@pytest.mark.slow
class TestOtherHandles:
    def test_append_without_the_tag_runs_a_command_again(self, open_other: Open) -> None:
        j, other = open_other(tags=[by_topic]), open_other()
        interruption.action = lambda: post(other, "a")
        assert run_count(j) == 1

    def test_command_runs_again_if_the_tag_fell_behind_during_its_build(self, open_other: Open, races: Races) -> None:
        j, other = open_other(tags=[by_topic]), open_other()
        races.after(building.TagScan, "next_page", lambda: post(other, "b"))
        interruption.action = lambda: post(other, "a")  # The tag is already behind, so this changes none of its rows.
        assert run_count(j) == 1

    def test_read_ends_although_a_writer_without_the_tag_appends_during_each_page(self, open_other: Open) -> None:
        def append_meanwhile(event: Posted) -> list[str]:
            BackgroundCall(lambda: post(other, "b")).result()
            return event.topics

        tag = Tag("topic", Posted, append_meanwhile)
        j, other = open_other(tags=[tag]), open_other()
        stored = [post(other, "a"), post(other, "a")]
        assert positions(j, "a", tag) == stored

    def test_drained_entry_has_its_rows(self, open_other: Open, postgres_url: str) -> None:
        j = open_other(tags=[by_topic])
        assert positions(j, "a") == []
        with connect(postgres_url) as connection:
            open_other().enqueue(connection, "posts", Posted(["a"]), op_id="1")
        assert j.drain() == 1
        assert len(positions(j, "a")) == 1
        assert times_behind(j) == 0

    def test_writer_does_not_trust_what_it_saw_before_commits_were_lost(
        self, open_other: Open, postgres_url: str
    ) -> None:
        writer = open_other(tags=[constant], failover="lossless")
        positions(writer, "", constant)
        post(writer, "lost")
        lose_all_commits(postgres_url)

        # Another tag now becomes complete at the same positions.
        j = open_other(tags=[by_topic], failover="lossless")
        assert positions(j, "a") == []
        position = post(writer, "a")
        assert positions(j, "a") == [position]

    def test_build_discards_the_rows_of_events_that_were_lost(
        self, open_other: Open, postgres_url: str, races: Races
    ) -> None:
        def replace_events() -> None:
            lose_all_commits(postgres_url)
            other = open_other(failover="lossless")
            stored.extend(post(other, "a") for _ in range(3))

        stored: list[int] = []
        j = open_other(tags=[by_topic], failover="lossless")
        post(j, "lost")
        races.after(building, "_next_backfill", replace_events)
        assert positions(j, "a") == stored
