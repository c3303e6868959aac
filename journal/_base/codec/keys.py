"""Order-preserving encoding of keys, and validation of names.

Encoded keys sort bytewise in the documented order: strings by code point, then tuples by part, with integers before
strings. The layout follows FoundationDB's tuple layer (bytes are in hexadecimal):

    string key      01, UTF-8
    tuple key       02, the parts
    integer part    10, 8000 + length (2 bytes), magnitude; if negative, 8000 - length and the one's complement
    string part     20, UTF-8 with 00 escaped as 00 ff, 00
"""

from __future__ import annotations

import contextlib
import json
import re
import reprlib
from functools import lru_cache
from typing import Final
from uuid import UUID

import msgspec

from journal._base.support.sizes import KEY_BYTES_MAX, TUPLE_BYTES_MAX
from journal.errors import Key, StoredKey

_STRING: Final = b"\x01"
_TUPLE: Final = b"\x02"
_INTEGER_PART: Final = b"\x10"
_STRING_PART: Final = b"\x20"
_LENGTH_BIAS: Final = 0x8000
_INTEGER_LIMIT: Final = 10**KEY_BYTES_MAX
# The tag, text in which NUL is escaped as 00 ff, and a closing NUL.
_match_string_part: Final = re.compile(rb"\x20([^\x00]*(?:\x00\xff[^\x00]*)*)\x00(?!\xff)").match
_encode_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), default=str).encode


def encode_key(key: object) -> bytes:
    """Validate and encode a key. A `UUID` is encoded as its string.

    Raises:
        TypeError: The key or one of its parts has an unsupported type.
        ValueError: The key is empty, is too long or contains a lone surrogate.
    """
    if isinstance(key, UUID):
        key = str(key)
    if isinstance(key, str):
        return _STRING + check_name(key, "key", KEY_BYTES_MAX).encode()
    if not isinstance(key, tuple):
        raise TypeError(f"key must be a str, a UUID or a tuple of str, int and UUID, not {type(key).__name__}")
    if not key:
        raise ValueError("key must not be empty")
    try:
        encoded = _TUPLE + b"".join(map(_encode_part, key))
    except UnicodeEncodeError as error:
        raise ValueError(f"key contains a lone surrogate: {reprlib.repr(error.object)}") from None
    if len(encoded) > KEY_BYTES_MAX:  # a shorter key cannot exceed either limit
        _check_tuple_size(key)
    return encoded


def _encode_part(part: object) -> bytes:
    if isinstance(part, str):  # Most parts are strings, and `recover` encodes a key for each settled effect.
        if len(part) > KEY_BYTES_MAX:  # Refuse it now, because copies of many such parts could exhaust the memory.
            check_name(part, "key part", KEY_BYTES_MAX)
        return _STRING_PART + part.encode().replace(b"\x00", b"\x00\xff") + b"\x00"
    if isinstance(part, UUID):
        return _encode_part(str(part))
    if not isinstance(part, int) or type(part) is bool:
        raise TypeError(f"key part must be a str, an int or a UUID, not {type(part).__name__}. Convert it to one.")
    if abs(part) >= _INTEGER_LIMIT:
        raise ValueError(f"integer key part is too long: the limit is {KEY_BYTES_MAX} digits")
    size = (part.bit_length() + 7) // 8
    length, magnitude = (size, part) if part >= 0 else (-size, part + 256**size - 1)
    return _INTEGER_PART + (_LENGTH_BIAS + length).to_bytes(2) + magnitude.to_bytes(size)


def _check_tuple_size(key: tuple[object, ...]) -> None:
    size = 0
    for part in key:
        text = check_name(part, "key part", KEY_BYTES_MAX, empty=True) if isinstance(part, str) else str(part)
        size += len(text.encode()) or 1  # counting empty parts bounds their number
    if size > TUPLE_BYTES_MAX:
        raise ValueError(f"key is too long: its parts total {size} bytes, and the limit is {TUPLE_BYTES_MAX}")


def decode_key(encoded: bytes) -> StoredKey:
    """Decode the result of `encode_key`.

    Raises:
        ValueError: The bytes are not an encoded key.
    """
    tag = encoded[:1]
    if tag == _STRING:
        return encoded[1:].decode()
    if tag != _TUPLE:
        raise ValueError(f"invalid encoded key: {encoded[:40]!r}")
    parts: list[str | int] = []
    start = 1
    while start < len(encoded):
        if string := _match_string_part(encoded, start):
            parts.append(string[1].replace(b"\x00\xff", b"\x00").decode())
            start = string.end()
        else:
            number, start = _decode_integer_part(encoded, start)
            parts.append(number)
    return tuple(parts)


def _decode_integer_part(encoded: bytes, start: int) -> tuple[int, int]:
    """Return the integer at an index, and the index of the next part."""
    length = int.from_bytes(encoded[start + 1 : start + 3]) - _LENGTH_BIAS
    end = start + 3 + abs(length)
    if encoded[start] != _INTEGER_PART[0] or end > len(encoded):
        raise ValueError(f"invalid encoded key part: {encoded[start : start + 40]!r}")
    magnitude = int.from_bytes(encoded[start + 3 : end])
    return (magnitude if length >= 0 else magnitude + 1 - 256**-length), end


def encode_prefix(prefix: object) -> bytes:
    """Encode a prefix like a key, except that `""` matches all string keys and `()` matches all tuple keys."""
    if isinstance(prefix, str | tuple) and not prefix:
        return _STRING if isinstance(prefix, str) else _TUPLE
    return encode_key(prefix)


def has_prefix(encoded: bytes, prefix: bytes) -> bool:
    """Return whether an encoded key starts with an encoded prefix. Tuples match by whole parts."""
    # If ff follows, the prefix's final 00 matched an escaped character instead of the end of a part.
    return encoded.startswith(prefix) and not encoded.startswith(b"\xff", len(prefix))


def key_text(key: Key) -> str:
    """Format a key for logs and the command line. A tuple becomes a JSON array."""
    if isinstance(key, tuple):
        return _encode_json(key)
    return key if isinstance(key, str) else str(key)


@lru_cache(256)  # Each record of an effect needs it for its log line, and on PostgreSQL for a column.
def encoded_key_text(encoded: bytes) -> str:
    """Return the `key_text` of an encoded key. Its parts are known to be valid, so a faster encoder can be used."""
    key = decode_key(encoded)
    return key if isinstance(key, str) else msgspec.json.encode(key).decode()


def keys_with_text(text: str) -> list[bytes]:
    """Return the encoded keys whose `key_text` is `text`: a string, and then any tuple that looks like it."""
    keys = []
    with contextlib.suppress(TypeError, ValueError):
        keys.append(encode_key(text))
    with contextlib.suppress(TypeError, ValueError, RecursionError):
        parsed = json.loads(text)
        if isinstance(parsed, list) and key_text(tuple(parsed)) == text:
            keys.append(encode_key(tuple(parsed)))
    return keys


def check_name(name: object, what: str, max_bytes: int, *, empty: bool = False) -> str:
    """Validate a name and return it as a plain `str`. `what` identifies the argument in error messages.

    Raises:
        TypeError: The name is not a string. An `id` or `op_id` may also be a `UUID`.
        ValueError: The name is too long, contains a lone surrogate, or is empty and `empty` is false.
    """
    if not isinstance(name, str):
        if what in ("id", "op_id"):
            if isinstance(name, UUID):
                return str(name)
            raise TypeError(f"{what} must be a str or a UUID, not {type(name).__name__}. Use str().")
        raise TypeError(f"{what} must be a str, not {type(name).__name__}")
    if not name and not empty:
        raise ValueError(f"{what} must not be empty")
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise ValueError(f"{what} contains a lone surrogate: {reprlib.repr(name)}") from None
    if size > max_bytes:
        raise ValueError(
            f"{what} {reprlib.repr(name)} is too long: {size} bytes of UTF-8, and the limit is {max_bytes}"
        )
    return name if type(name) is str else str.__str__(name)
