"""Posts that are tagged with their topics."""

from typing import Any

import msgspec

from journal import Journal, Tag


class Posted(msgspec.Struct, tag="posted"):
    topics: list[str]


class Pinned(msgspec.Struct, tag="pinned"):
    topics: list[str]


class Viewed(msgspec.Struct, tag="viewed"):
    topics: list[str]


Event = Posted | Pinned | Viewed
by_topic = Tag("topic", Posted | Pinned, lambda event: event.topics)


def positions(j: Journal, topic: str, tag: Tag[Any] = by_topic) -> list[int]:
    return [each.position for each in j.read(tag(topic))]


def times_behind(j: Journal) -> int:
    return sum(entry.kind == "tags" and entry.fields["state"] == "behind" for entry in j.store.log())
