"""The encodings that row keys and stored records are made of."""

from __future__ import annotations

import struct
from hashlib import sha256
from typing import Final

import msgspec

TIME_MAX: Final = (1 << 64) - 1
DIGEST_BYTES: Final = 16

pack_u64: Final = struct.Struct(">Q").pack


def _as_plain_int(value: object) -> int:
    """Convert a subclass of `int`, which msgspec refuses. Callers pass a `Cursor` or a `Settled` as a position."""
    if not isinstance(value, int):
        raise TypeError(f"a record cannot hold a {type(value).__name__}")
    return int(value)


encode: Final = msgspec.msgpack.Encoder(enc_hook=_as_plain_int).encode


def digest(data: bytes) -> bytes:
    """Return the first 16 bytes of the SHA-256 hash, which PostgreSQL can compute too."""
    return sha256(data).digest()[:DIGEST_BYTES]


def name_key(name: str) -> bytes:
    """Encode a name of up to 255 bytes so that it is not a prefix of another."""
    encoded = name.encode()
    return b"%c%b" % (len(encoded), encoded)
