"""Generated keys round-trip and sort in the documented order, and other objects are rejected."""

from __future__ import annotations

import json
from typing import Any, Final

import pytest
from hypothesis import example, given, strategies as st

from journal._base.codec.keys import decode_key, encode_key, encode_prefix, encoded_key_text, has_prefix, key_text
from journal._base.support.sizes import KEY_BYTES_MAX, TUPLE_BYTES_MAX
from tests.faults.property.model import Key, order, starts_with

# Characters near the encoding's marker bytes, and on both sides of the surrogate range.
texts = st.one_of(
    st.text(max_size=8), st.text("\x00\x01\x10\x20\x7f\x80a\xff\u07ff\ud7ff\ue000\uffff\U00010000", max_size=4)
)
integers = st.one_of(st.integers(-300, 300), st.integers(), st.integers(-(2**3_000), 2**3_000))
tuples = st.lists(st.one_of(texts, integers), min_size=1, max_size=4).map(tuple)
keys: st.SearchStrategy[Key] = st.one_of(
    texts.filter(bool), tuples.filter(lambda key: len(json.dumps(key)) < KEY_BYTES_MAX)
)
TEXT_MAX: Final = 3 * KEY_BYTES_MAX
"""An error message must not repeat an oversized key."""


def types_of(key: Key) -> Any:
    return type(key), [type(part) for part in key]


@given(keys)
def test_key_round_trips(key: Key) -> None:
    again = decode_key(encode_key(key))

    assert (again, types_of(again)) == (key, types_of(key))


@given(keys)
@example(("".join(map(chr, range(160))), "\u2028", -(2**70)))
def test_key_has_the_same_text_when_encoded(key: Key) -> None:
    """A restore looks for `key_text` in the lines, which are written from encoded keys."""
    assert encoded_key_text(encode_key(key)) == key_text(key)


@given(keys, keys)
@example("a", ("a",))
@example(("a",), ("a", ""))
@example(("a", "b"), ("a\x00b",))
def test_encoding_preserves_order_and_is_injective(one: Key, other: Key) -> None:
    encoded = encode_key(one), encode_key(other)

    assert (encoded[0] < encoded[1]) == (order(one) < order(other))
    assert (encoded[0] == encoded[1]) == ((one, types_of(one)) == (other, types_of(other)))


@given(keys, st.integers(0, 8), keys)
@example(("a\x00",), 1, ("a",))
def test_prefix_is_whole_parts_or_characters(key: Key, length: int, other: Key) -> None:
    for prefix in (key[:length], other):
        expected = starts_with(key, prefix) if prefix else True

        assert has_prefix(encode_key(key), encode_prefix(prefix)) == expected


@given(st.one_of(st.binary(max_size=60), st.binary(max_size=60).map(lambda data: b"\x02" + data)))
@example(b"\x02\x10\x00\x00")
@example(b"\x02\x20a\x00\xff")
def test_decoding_raises_only_value_error(data: bytes) -> None:
    try:
        key = decode_key(data)
    except ValueError:
        return

    assert isinstance(key, str | tuple)
    assert isinstance(key_text(key), str)


anything = st.recursive(
    st.one_of(
        st.none(),
        st.booleans(),
        st.floats(),
        st.binary(),
        st.text(st.characters(), max_size=5),
        st.integers(),
        st.integers(0, 40_000).map(lambda bits: 1 << bits),
        st.integers(0, 10_000).map(lambda length: "k" * length),
    ),
    lambda inner: st.one_of(st.lists(inner, max_size=4), st.lists(inner, max_size=4).map(tuple)),
    max_leaves=8,
)


@given(anything)
@example((None, 1 << 40_000))
@example((1 << 40_000, None))
@example(("\ud800", 1.5))
@example((True, "k" * 100_000))
@example(["k" * 100_000])
@example(("\ud800", "k" * 100_000))
def test_invalid_key_is_rejected_with_a_short_message(key: Any) -> None:
    is_of_key_type = isinstance(key, str) or (
        isinstance(key, tuple) and all(isinstance(part, str | int) and not isinstance(part, bool) for part in key)
    )
    if not is_of_key_type:
        # The first invalid part determines the error.
        with pytest.raises((TypeError, ValueError)) as caught:
            encode_key(key)
        assert len(str(caught.value)) <= TEXT_MAX
        return
    try:
        encoded = encode_key(key)
    except ValueError as error:
        assert len(str(error)) <= TEXT_MAX
        return

    assert decode_key(encoded) == key
    assert sum(len(str(part).encode()) for part in key) <= TUPLE_BYTES_MAX
