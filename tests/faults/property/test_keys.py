"""Ordering, identity and round-tripping of arbitrary keys."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from hypothesis import given, settings, strategies as st

from journal import Journal
from journal.testing.memory import temporary_directory
from tests.support.journals import leave_failed
from tests.support.stubs import unused

from .model import Key, order, starts_with
from .scripts import open_quietly

# Prefixes that make keys collide in, or end close to, LMDB's limit of 511 bytes.
PREFIXES = ["", "a", *("x" * length for length in range(488, 516)), "x" * 1000, "é" * 300, "\x00" * 100]
texts = st.one_of(
    st.text(max_size=6),
    st.builds(
        lambda beginning, end: beginning + end, st.sampled_from(PREFIXES), st.text("\x00ax\uffff😀é", max_size=3)
    ),
)
numbers = st.one_of(st.integers(-3, 3), st.integers(-(2**63), 2**63 - 1), st.integers(-(2**200), 2**200))
parts: st.SearchStrategy[str | int] = st.one_of(texts.filter(bool), numbers)
# All of these are within the limit of 4,096 encoded bytes.
keys: st.SearchStrategy[Key] = st.one_of(
    texts.filter(bool),
    st.lists(parts, min_size=1, max_size=3).map(tuple).filter(lambda key: len(json.dumps(key)) < 4_000),
    st.tuples(st.sampled_from(["a", "x" * 511]), numbers),
)
key_lists = st.lists(keys, min_size=1, max_size=12, unique_by=lambda key: (type(key), key))


@contextmanager
def journal_with(found: list[Key]) -> Iterator[Journal]:
    """Yield a journal with an unfinished effect for each key."""
    with temporary_directory() as directory, open_quietly(directory / "journal") as j:
        for key in found:
            leave_failed(j, key)
        yield j


def listed(records: Any) -> list[Key]:
    return [record.key for record in records]


def assert_same_keys(actual: list[Key], expected: list[Key]) -> None:
    assert actual == expected
    assert list(map(type, actual)) == list(map(type, expected))


@given(key_lists)
@settings(max_examples=25)
def test_effects_are_sorted_by_key(found: list[Key]) -> None:
    """Strings sort by code point, then tuples by element, with integers before strings."""
    with journal_with(found) as j:
        assert_same_keys(listed(j.effects()), sorted(found, key=order))
        assert_same_keys(listed(j.unfinished()), sorted(found, key=order))


@given(key_lists)
@settings(max_examples=25)
def test_keys_are_distinct_and_round_trip(found: list[Key]) -> None:
    with journal_with(found) as j:
        for key in found:
            record = j.get_effect(key)
            assert record is not None
            event = j.store.history(key)[-1]
            for returned in (record.key, event.key):
                assert returned == key
                assert type(returned) is type(key)
                assert isinstance(returned, str) or list(map(type, returned)) == list(map(type, key))


@given(key_lists, st.integers(1, 5), keys)
@settings(max_examples=25)
def test_paging_returns_each_key_once(found: list[Key], size: int, start: Key) -> None:
    """A page can start after any key, including an unknown one."""
    with journal_with(found) as j:
        pages: list[Key] = []
        after: Key | None = None
        while page := listed(j.effects(after=after, limit=size)):
            pages += page
            after = page[-1]

        assert_same_keys(pages, sorted(found, key=order))
        rest = [key for key in sorted(found, key=order) if order(key) > order(start)]
        assert_same_keys(listed(j.effects(after=start)), rest)
        assert_same_keys(listed(j.effects(after=start, limit=size)), rest[:size])


@given(key_lists, st.data())
@settings(max_examples=25)
def test_prefix_matches_leading_characters_or_elements(found: list[Key], data: st.DataObject) -> None:
    key = data.draw(st.sampled_from(found))
    length = data.draw(st.integers(1, len(key)))
    prefix: Key = key[:length]
    with journal_with(found) as j:
        expected = [key for key in sorted(found, key=order) if starts_with(key, prefix)]

        assert_same_keys(listed(j.effects(prefix=prefix)), expected)
        assert_same_keys(listed(j.unfinished(prefix=prefix)), expected)
        assert_same_keys(listed(j.effects(prefix=prefix, after=key)), expected[expected.index(key) + 1 :])


@given(key_lists)
@settings(max_examples=25)
def test_clearing_a_key_does_not_affect_other_keys(found: list[Key]) -> None:
    gone, rest = found[0], found[1:]
    with journal_with(found) as j:
        j.clear_effect(gone, reason="gone")

        assert j.get_effect(gone) is None
        assert_same_keys(listed(j.effects()), sorted(rest, key=order))
        assert_same_keys(listed(j.unfinished()), sorted(rest, key=order))
        assert [event.phase for event in j.store.history(gone)] == ["intent", "failed", "cleared"]


@given(key_lists)
@settings(max_examples=25)
def test_steps_with_different_keys_are_independent(found: list[Key]) -> None:
    with journal_with([]) as j:
        for index, key in enumerate(found):
            assert j.step(key, lambda index=index: index) == index

        for index, key in enumerate(found):
            assert j.step(key, unused()) == index
