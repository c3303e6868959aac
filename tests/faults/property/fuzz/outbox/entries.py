"""Generates outbox entries. Each starts as a valid one, and most then get hostile values or damaged bytes."""

import time
from random import Random
from typing import Any

from journal._base.support.sizes import VALUE_BYTES_MAX
from tests.support.outbox import call_function, insert_stored, stored_entry

_NUMBERS = [-(2**63), -2, -1, 0, 1, 2**31, 2**61, 2**62, 2**63 - 1]
_TEXTS = ["", " ", "\0", "a\nb", "\x1b[2J", "<script>", "%s", "../..", "é" * 127, "é" * 128, "x" * 4096, "x" * 4097]
_NAMES = ["order-1", "order-", "other", *_TEXTS]
_TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
_PAYLOADS = [
    *(b"", b" ", b"1\n", b"\t\r\n 1 ", b"1\x0c", b"1 2", b"{", b"null", b"NaN", b"-0", b"1e999", b"\xef\xbb\xbf1"),
    *(b'"\xff"', b'"\\ud800"', b'"\\u0000"', b'"\0"', b"9" * 30, b"9" * 5000, b"[1,\n2]", b'"2020-01-01T00:00:00Z"'),
    *(b"[" * depth + b"]" * depth for depth in (128, 129, 100_000)),
    b'{"$type":"Refund","cents":-5}',
    b'{"$type":"Refund","cents":1,"cents":999999}',
    b'{"$type":"Note","$type":"Refund","cents":999999}',
    b'{"\\u0024type":"Refund","cents":999999}',
    b'{"$type":"Unknown"}',
    b'{"$type":[]}',
    b' { "$type" : "Refund", "cents" : 3, "more" : ' + b"[" * 127 + b"]" * 127 + b" } ",
]
_HOSTILE: dict[str, list[Any]] = {
    "stream": _NAMES,
    "op_id": ["same", "expiry#timer", "sales#timer@2999-01-01", *_TEXTS],
    "actor": ["admin", *_TEXTS],
    "at": _NUMBERS,
    "payload": _PAYLOADS,
    "metadata": [
        *(b"{}", b"[]", b'{"a":1}', b'{"a":"b"}\n', b'{"a":"1","a":"2"}', b'{"$imported":"1"}', b'{"a":"\xff"}'),
        *(b'{"a":"\\u0000"}', b'{"traceparent":"\\n"}', b'{"a":"%b"}' % (b"x" * 16_384), b"[" * 100_000),
    ],
    # The other fields are reserved, but a role could fill them through the functions of earlier releases.
    "not_before": _NUMBERS,
    "handler": _NAMES,
    "labels": [
        *([(text, "1")] for text in _TEXTS),
        *([("name", text)] for text in _TEXTS),
        [("a", "1"), ("a", "2")],
        [("b", "1"), ("a", "2")],
        [(str(number), "x" * 4096) for number in range(8)],
        [(str(number), "") for number in range(9)],
    ],
    "event": ["approval", *_TEXTS],
    "event_id": _TEXTS,
    "trace": [_TRACE, _TRACE + "\n", *_TEXTS],
    "root": _NUMBERS,
    "in_reaction": [True],
    "family": ["0" * 32, "0" * 32 + "\n", *_TEXTS],
}
_PARAMETERS = {"stream", "op_id", "actor", "at", "payload", "metadata"}
_WRONG_TYPES = [None, True, 1.5, 2**64 - 1, "text", b"\xff", [], [[1]], {"a": 1}]
_UNKNOWN_FIELDS = [b"\xc0", b"\x91" * 1000 + b"\xc0", b"\x81\x01" * 1000 + b"\xc0", b"\xdd\xff\xff\xff\xff", b"\xc1"]
_REASONS = ["", "FORGED", "the entry is malformed: FORGED", "FORGED" * 1000]


def valid_fields(number: int) -> dict[str, Any]:
    """Return the fields of an event that the service admits."""
    return {
        "stream": f"order-{number % 3}",
        "op_id": f"entry-{number}",
        "at": time.time_ns(),
        "actor": "admin",
        "payload": b'{"$type":"Refund","cents":%d}' % number,
    }


def insert_hostile(connection: Any, journal_id: str, random: Random, valid: dict[str, Any]) -> None:
    """Insert a variation of a valid entry, through a SQL function or directly as a row."""
    fields = valid | {name: random.choice(_HOSTILE[name]) for name in random.sample([*_HOSTILE], random.randint(1, 3))}
    if random.random() < 0.2:
        del fields["actor"]  # An entry without an actor can use the other SQL function.
    if random.random() < 0.1:
        fields["payload"] = _damaged(random, fields["payload"])
    if random.random() < 0.0005:
        fields["payload"] = b'"%b"' % (b"x" * (VALUE_BYTES_MAX - random.choice([1, 2])))
    has_reserved_fields = not fields.keys() <= _PARAMETERS
    if has_reserved_fields or random.random() < 0.2:
        insert_stored(connection, _raw_row(random, fields))
        return
    arguments = _arguments(fields)
    if random.random() < 0.1:
        name = random.choice(list(arguments))
        arguments[name] = random.choice([None, b"\xff"]) if isinstance(arguments[name], bytes) else None
    _call(connection, journal_id, arguments)


def insert_valid(connection: Any, journal_id: str, fields: dict[str, Any]) -> int:
    """Insert an entry through a SQL function, and return its ID."""
    return _call(connection, journal_id, _arguments(fields))


def _call(connection: Any, journal_id: str, arguments: dict[str, Any]) -> int:
    function = "send_v11" if "actor" in arguments else "enqueue_v11"
    return call_function(connection, function, journal_id, **arguments)


def _arguments(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value.encode() if isinstance(value, str) else value for name, value in fields.items()}


def _raw_row(random: Random, fields: dict[str, Any]) -> bytes:
    match random.choice(["plain"] * 5 + ["reason", "type", "field", "damage", "junk"]):
        case "reason":
            return stored_entry(**fields, reason=random.choice(_REASONS))
        case "type":
            return stored_entry(**fields | {random.choice([*_HOSTILE]): random.choice(_WRONG_TYPES)})
        case "field":
            return stored_entry(**fields, extra=random.choice(_UNKNOWN_FIELDS))
        case "damage":
            return _damaged(random, stored_entry(**fields))
        case "junk":
            return random.randbytes(random.randrange(40))
    return stored_entry(**fields)


def _damaged(random: Random, data: bytes) -> bytes:
    """Replace up to three bytes with up to three others, or cut off the end."""
    start = random.randint(0, len(data))
    if random.random() < 0.2:
        return data[:start]
    return data[:start] + random.randbytes(random.randint(0, 3)) + data[start + random.randint(0, 3) :]
