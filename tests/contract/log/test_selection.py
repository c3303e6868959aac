"""The options of `read`: `after`, `before`, `limit`, `backwards` and `types`."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import msgspec
import pytest

import journal
from journal import Journal
from journal._base.storage import PAGE_BYTES_MAX, PAGE_RECORDS
from journal.errors import CompactedCursorError, InvalidCursorError, InvalidOperationError

Open = Callable[..., Journal]


class Entry(msgspec.Struct, tag=True):
    cents: int


class Paid(Entry): ...


class PaidBack(Entry): ...


class Voided(Entry): ...


@dataclass
class Billed:
    cents: int


@dataclass
class BilledAgain(Billed): ...


@dataclass
class Waived:
    cents: int


@dataclass
class Lent:
    kind: Literal["lent"] = "lent"
    cents: int = 0


@dataclass
class Repaid:
    cents: int
    kind: Literal["repaid"] = "repaid"


@dataclass
class Lost:
    kind: Literal["lost"] = "lost"
    cents: int = 0


FAMILIES: dict[str, tuple[Any, Any, Any, str]] = {
    "tags": (Paid, PaidBack, Voided, "Voided"),
    "class names": (Billed, BilledAgain, Waived, "Waived"),
    "discriminators": (Lent, Repaid, Lost, "lost"),
    "mixed": (Billed, Lent, Voided, "Voided"),
}
"""Three classes, and the stored name of the last."""


def write_history(location: Path, classes: list[Any], rng: random.Random, name: str) -> None:
    """Append runs of random events, between other records, a reset and an erasure."""
    with journal.open(location, create=True, events=classes[0] | classes[1] | classes[2]) as j:
        for run in range(6):
            streams = rng.choices(["long", "reset", name], [6, 1, 1], k=PAGE_RECORDS // 7)
            j.append_across([(s, f"{name}{run}-{n}", rng.choice(classes)(cents=n)) for n, s in enumerate(streams)])
            j.step(f"{name}{run}", lambda: 1)
            if run == 2:
                j.store.reset("reset")
                j.admin.erase_stream(name, actor="ann", reason="requested")


@pytest.mark.slow
@pytest.mark.parametrize("has_upcast", [False, True])
@pytest.mark.parametrize("family", FAMILIES)
def test_any_options_equal_a_filter_over_all_events(
    open_journal: Open, path: Path, tmp_path: Path, family: str, has_upcast: bool
) -> None:
    rng = random.Random(f"{family} {has_upcast}")
    first, second, third, name = FAMILIES[family]
    write_history(tmp_path / "backup", [first, second, third], rng, "old")
    journal.restore(tmp_path / "backup", path)
    write_history(path, [first, second, third], rng, "new")
    upcast = {name: lambda old: (first if old["cents"] % 2 else third)(cents=old["cents"])}
    j = open_journal(events=first | second | third, upcast=upcast if has_upcast else None)
    events = list(j.read())
    positions = [event.position for event in events]
    assert max(positions) > 10**15

    for _ in range(100):
        stream = rng.choice([None, None, "long", "long", "reset", "old", "missing"])
        after = rng.choice([0, rng.choice(positions)])
        before = rng.choice([None, rng.choice(positions), rng.choice(positions) + 1, rng.choice([0, 10**9, 2**70])])
        limit = rng.choice([None, 1, 7, PAGE_RECORDS + 1])
        backwards = stream is not None and rng.random() < 0.5
        types = rng.choice([None, None, first, second, third, first | third, (second, third), first.__base__])
        expected = [event for event in events if event.stream == stream] if stream else events
        expected = [event for event in expected if after < event.position < (2**70 if before is None else before)]
        expected = [event for event in expected if isinstance(event.data, types or object)]
        expected.sort(key=lambda event: event.position, reverse=backwards)

        found = j.read(stream, after=after, before=before, limit=limit, backwards=backwards, types=types)

        assert list(found) == expected[:limit], (stream, after, before, limit, backwards, types)


@pytest.mark.slow
def test_rare_type_is_found_beyond_pages_without_a_match(open_journal: Open) -> None:
    j = open_journal(events=Paid | Voided)
    for start in range(0, 4500, 500):
        j.append_all("s", [(str(n), Paid(n) if n in (0, 4400) else Voided(n)) for n in range(start, start + 500)])

    assert [event.data.cents for event in j.read(types=Paid)] == [0, 4400]
    assert [event.data.cents for event in j.read("s", types=Paid, backwards=True)] == [4400, 0]


@pytest.mark.parametrize("backwards", [False, True])
@pytest.mark.parametrize(
    "wanted, other, field, names",
    [
        (Paid, Voided, "type", ["Voided", "Paid"]),
        (Billed, Waived, "$type", ["Waived", "Billed"]),
        (Lent, Lost, "kind", ["lost", "lent"]),
    ],
)
def test_other_type_is_skipped_but_unknown_type_raises_when_reached(
    open_journal: Open, *, wanted: Any, other: Any, field: str, names: list[str], backwards: bool
) -> None:
    invalid = [{field: names[0], "cents": "?"}, {"cents": "?", field: names[0]}]
    events = [*invalid, {field: names[1], "cents": 5}, {field: "unknown", "cents": 1}]
    j = open_journal()
    j.append_all("s", [(str(n), event) for n, event in enumerate(events[::-1] if backwards else events)])
    j.close()
    j = open_journal(events=wanted | other)

    found = j.read("s", types=wanted, backwards=backwards)

    assert [next(found)] == list(j.read("s", types=wanted, backwards=backwards, limit=1))
    with pytest.raises(InvalidOperationError, match="unknown"):
        next(found)


def test_backward_read_raises_only_on_reaching_compacted_events(j: Journal) -> None:
    j.append_all("s", [(str(n), n) for n in (1, 2, 3, 4)])
    j.store.compact("s", 2)

    found = j.read("s", backwards=True)
    kept = [next(found), next(found)]

    assert [event.data for event in kept] == [4, 3]
    assert (
        list(j.read("s", backwards=True, limit=2))
        == list(j.read("s", backwards=True, after=j.store.floor("s")))
        == kept
    )
    with pytest.raises(CompactedCursorError):
        next(found)


@pytest.mark.slow
def test_backward_read_returns_events_that_exceed_a_page(j: Journal) -> None:
    for n in range(5):
        j.append("s", "x" * (PAGE_BYTES_MAX // 2), op_id=str(n))

    assert [event.sequence for event in j.read("s", backwards=True)] == [5, 4, 3, 2, 1]


@pytest.mark.parametrize(
    "options, error, message",
    [
        ({"types": Paid | Billed}, TypeError, "types has Billed"),
        ({"types": "Paid"}, TypeError, "types must be a class"),
        ({"types": ()}, TypeError, "types must be a class"),
        ({"before": -1}, ValueError, "before"),
        ({"backwards": True}, ValueError, "needs a stream"),
        ({"stream": "s", "backwards": True, "after": 9}, InvalidCursorError, "9"),
    ],
)
@pytest.mark.invalid_input
def test_invalid_option_is_rejected(open_journal: Open, options: Any, error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        list(open_journal(events=Paid | Voided).read(**options))


@pytest.mark.parametrize("stream", [None, "s"])
def test_remote_store_does_not_send_skipped_events(open_journal: Open, stream: str | None) -> None:
    j = open_journal()
    j.append_all("s", [(str(size), {"type": "Voided", "note": "x" * size}) for size in (1, 300, 70_000, 2)])
    j.close()
    j = open_journal(events=Paid | Voided)
    skipped = j._handle.hooks.schema.type_filter(Paid, "types").skipped

    page = j._store.read_operations(stream, 0, 10, may_skip=skipped)

    assert (len(page.operations), page.through) == (1 if j._store.is_remote else 4, 4)
