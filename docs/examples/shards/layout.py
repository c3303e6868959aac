"""Says which shard each customer is in, and which server each shard is on."""

import hashlib
import os
from dataclasses import dataclass

import journal

FIRST = os.environ["DATABASE_URL"]
SECOND = os.environ["SECOND_DATABASE_URL"]
SERVERS = [FIRST, FIRST, SECOND, SECOND]  # one entry for each shard
NUMBERS = range(len(SERVERS))


@dataclass
class ShardCreated:
    pass


@dataclass
class Placed:
    cents: int


def shard_of(customer: str) -> int:
    digest = hashlib.sha256(customer.encode()).digest()
    return int.from_bytes(digest[:8], "big") % len(SERVERS)


def label(number: int) -> str:
    return f"shard {number} of {len(SERVERS)}"


def open_shard(number: int, *, create: bool = False) -> journal.Journal:
    server = SERVERS[number]
    separator = "&" if "?" in server else "?"
    return journal.open(
        f"{server}{separator}schema=shard_{number}",
        events=ShardCreated | Placed,
        create=create,
        wait_timeout=3,
    )
