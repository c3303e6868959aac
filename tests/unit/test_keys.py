"""The stored layout of keys, and the validation of keys and names."""

from http import HTTPMethod, HTTPStatus
from typing import Any
from uuid import UUID

import pytest

from journal._base.codec.keys import check_name, decode_key, encode_key, encode_prefix, has_prefix, key_text

ID = UUID(int=1)


@pytest.mark.parametrize(
    "key, stored",
    [("é\0", "01 c3a9 00"), (("a\0", ""), "02 206100ff00 2000"), ((0, 256, -256), "02 108000 1080020100 107ffefeff")],
)
def test_layout_is_stable(key: Any, stored: str) -> None:
    assert encode_key(key) == bytes.fromhex(stored)
    assert decode_key(bytes.fromhex(stored)) == key


def test_encoded_keys_sort_in_the_documented_order() -> None:
    keys = ["a", "\uffff", "😀", (-256,), (-255,), (-1,), (0,), (255,), (256,), ("",), ("a",), ("a", 1), ("a\0",)]

    assert sorted(keys, key=encode_key) == keys


@pytest.mark.parametrize("key, plain", [(ID, str(ID)), ((ID, HTTPMethod.GET, HTTPStatus.OK), (str(ID), "GET", 200))])
def test_uuid_and_enum_mean_their_plain_value(key: Any, plain: Any) -> None:
    assert (encode_key(key), key_text(key)) == (encode_key(plain), key_text(plain))


@pytest.mark.parametrize("key", [None, 1, b"a", ["a"], (True,), (1.0,), (("a",),)])
def test_key_of_another_type_raises_type_error(key: Any) -> None:
    with pytest.raises(TypeError, match="must be a str"):
        encode_key(key)


@pytest.mark.parametrize("key", ["", (), "\ud800", ("\ud800",)], ids=ascii)
def test_empty_or_malformed_key_raises_value_error(key: Any) -> None:
    with pytest.raises(ValueError, match=r"empty|surrogate"):
        encode_key(key)


def test_size_limits_are_exact() -> None:
    part = "é" * 2_048
    for key in (part, (part,) * 4, (10**4_096 - 1,)):
        assert decode_key(encode_key(key)) == key
    for too_long in (part + "a", (part + "a",), (part,) * 4 + ("",), (10**4_096,)):
        with pytest.raises(ValueError, match="too long"):
            encode_key(too_long)


@pytest.mark.parametrize("stored", ["", "03", "02 10", "02 108001", "02 2061", "02 206100ff", "02 30"])
def test_invalid_encoding_raises_value_error(stored: str) -> None:
    with pytest.raises(ValueError, match="invalid encoded key"):
        decode_key(bytes.fromhex(stored))


@pytest.mark.parametrize(
    "prefix, expected", [("", ["ab"]), ("a", ["ab"]), ((), [("a", 1), ("ab",), ("a\0",)]), (("a",), [("a", 1)])]
)
def test_prefix_matches_characters_or_whole_parts(prefix: Any, expected: list[Any]) -> None:
    keys = ["ab", ("a", 1), ("ab",), ("a\0",)]

    assert [key for key in keys if has_prefix(encode_key(key), encode_prefix(prefix))] == expected


@pytest.mark.parametrize(
    "name, error", [(1, TypeError), ("", ValueError), ("éé", ValueError), ("\ud800", ValueError)], ids=ascii
)
def test_invalid_name_is_reported_with_its_argument(name: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match=r"^stream "):
        check_name(name, "stream", 3)
