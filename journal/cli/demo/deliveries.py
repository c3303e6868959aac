"""The demo's input: webhook deliveries, read from a file or generated."""

import random
import uuid
from pathlib import Path
from typing import Any

import msgspec

from journal._codec.payloads import Codec, ValueRejectedError
from journal._support.sizes import VALUE_BYTES_MAX

# These limits make a delivery fit in an operation, and its ID in an effect key.
_ID_BYTES_MAX = 512
_LINE_BYTES_MAX = 16 * 1024 * 1024

_EVENTS = ("order.paid", "order.refunded", "invoice.sent", "parcel.shipped", "account.closed")


class Delivery(msgspec.Struct, frozen=True):
    """A webhook delivery. `delivery` is its ID, which a redelivery repeats."""

    delivery: str
    event: str
    payload: Any


class DeliveryError(ValueError):
    """Raised for an invalid input line. Lines are numbered from 1."""

    def __init__(self, path: Path, line: int, problem: str) -> None:
        super().__init__(f"{path}, line {line}: {problem}; correct or remove the line")
        self.line = line


def read_deliveries(path: Path) -> list[Delivery]:
    """Read deliveries from a JSON Lines file, skipping blank lines.

    Raises:
        DeliveryError: A line is malformed, is too large, or reuses an ID with different content.
        OSError: The file cannot be read.
    """
    seen: dict[str, Delivery] = {}
    deliveries = []
    for number, line in enumerate(path.read_bytes().split(b"\n"), 1):
        if not line.strip():
            continue
        if len(line) > _LINE_BYTES_MAX:
            raise DeliveryError(path, number, f"{len(line)} bytes exceeds the limit of {_LINE_BYTES_MAX}")
        try:
            delivery = msgspec.json.decode(line, type=Delivery)
            msgspec.msgpack.encode(delivery)  # Rejects integers wider than 64 bits.
            Codec().json.dump([delivery.payload], VALUE_BYTES_MAX)  # As deeply nested as in the operation.
        except (msgspec.DecodeError, ValueError, ValueRejectedError, RecursionError, OverflowError) as error:
            raise DeliveryError(path, number, str(error)) from error
        if not 0 < len(delivery.delivery.encode()) <= _ID_BYTES_MAX:
            raise DeliveryError(path, number, f"`delivery` must be 1 to {_ID_BYTES_MAX} bytes long")
        if seen.setdefault(delivery.delivery, delivery) != delivery:
            raise DeliveryError(path, number, f"delivery {delivery.delivery!r} appeared earlier with different content")
        deliveries.append(delivery)
    return deliveries


def generate_deliveries(seed: int, *, unique: int = 162, repeated: int = 18) -> list[Delivery]:
    """Generate a reproducible list of deliveries that includes redeliveries."""
    rng = random.Random(f"deliveries {seed}")
    deliveries = [
        Delivery(str(uuid.UUID(int=rng.getrandbits(128), version=4)), rng.choice(_EVENTS), {"order": number})
        for number in range(unique)
    ]
    deliveries += rng.choices(deliveries, k=repeated)
    rng.shuffle(deliveries)
    return deliveries
