"""The demo's input: webhook deliveries, read from a file or generated."""

import random
import uuid
from pathlib import Path
from typing import Any

import msgspec

from journal._base.codec.errors import ValueRejectedError
from journal._base.codec.payloads import Codec
from journal._base.support.sizes import VALUE_BYTES_MAX

# These limits make a delivery fit in an event, and its ID in an effect key.
_ID_BYTES_MAX = 512
_LINE_BYTES_MAX = 16 * 1024 * 1024

_EVENTS = ("order.paid", "order.refunded", "invoice.sent", "parcel.shipped", "account.closed")


class Delivery(msgspec.Struct, frozen=True):
    """A webhook delivery. `delivery` is its ID, which a redelivery repeats."""

    delivery: str
    event: str
    payload: Any


def read_deliveries(path: Path) -> list[Delivery]:
    """Read deliveries from a JSON Lines file in UTF-8, skipping blank lines.

    Raises:
        ValueError: A line is malformed, is too large, or reuses an ID with different content.
        OSError: The file cannot be read.
    """
    seen: dict[str, Delivery] = {}
    deliveries = []
    for number, line in enumerate(path.read_bytes().splitlines(), 1):
        try:
            if text := line.decode("utf-8-sig").strip():
                deliveries.append(_parse(text.encode(), seen))
        except UnicodeDecodeError as error:
            raise ValueError(f"{path}, line {number}: this is not UTF-8 text. Save the file as UTF-8.") from error
        except msgspec.DecodeError as error:
            raise ValueError(
                f"{path}, line {number}: {error}. Each line must be one JSON object with `delivery`, `event` and "
                "`payload`. Correct or remove the line."
            ) from error
        except (ValueError, ValueRejectedError, RecursionError, OverflowError) as error:
            raise ValueError(f"{path}, line {number}: {error}. Correct or remove the line.") from error
    return deliveries


def _parse(line: bytes, seen: dict[str, Delivery]) -> Delivery:
    if len(line) > _LINE_BYTES_MAX:
        raise ValueError(f"{len(line)} bytes exceeds the limit of {_LINE_BYTES_MAX}")
    delivery = msgspec.json.decode(line, type=Delivery)
    msgspec.msgpack.encode(delivery)  # Rejects integers wider than 64 bits.
    Codec().json.dump([delivery.payload], VALUE_BYTES_MAX)  # As deeply nested as in the event.
    if not 0 < len(delivery.delivery.encode()) <= _ID_BYTES_MAX:
        raise ValueError(f"`delivery` must be 1 to {_ID_BYTES_MAX} bytes long")
    if seen.setdefault(delivery.delivery, delivery) != delivery:
        raise ValueError(f"delivery {delivery.delivery!r} appeared earlier with different content")
    return delivery


def generate_deliveries(seed: int, *, unique: int = 54, repeated: int = 6) -> list[Delivery]:
    """Generate a reproducible list of deliveries that includes redeliveries."""
    rng = random.Random(f"deliveries {seed}")
    deliveries = [
        Delivery(str(uuid.UUID(int=rng.getrandbits(128), version=4)), rng.choice(_EVENTS), {"order": number})
        for number in range(unique)
    ]
    deliveries += rng.choices(deliveries, k=repeated)
    rng.shuffle(deliveries)
    return deliveries
