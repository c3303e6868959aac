"""How a `Committed` or an `Envelope` is stored and hashed when it is an argument, a result or part of a state.

Existing journals contain the literal values below, so they must never change. In particular, the field `data` is
stored under the name "operation".
"""

import dataclasses
from collections import deque
from pathlib import Path
from typing import Annotated, Any

import attrs
import msgspec
import pydantic
import pytest
from msgspec.structs import replace

import journal
from journal import Committed, Envelope, Reducer
from journal._base.codec.payloads import Codec

EVENT = Committed("orders", sequence=1, position=3, op_id="1", actor="ann", at_ns=9, data=5)


class Report(pydantic.BaseModel):
    event: Committed


class History(pydantic.BaseModel):
    events: deque[Committed]  # Only the model's own serializer can convert a deque.


@pytest.mark.parametrize(
    "request_value, fingerprint",
    [
        pytest.param(EVENT, "58214889c590e913edbb4354d56d2262", id="event"),
        pytest.param(Report(event=EVENT), "ef5df56709a6ae6671fa0dc85be52159", id="model"),
        pytest.param(History(events=deque([EVENT])), "fc2f2aa24aa2fa471ff790786eb2164b", id="model-with-deque"),
    ],
)
def test_request_with_an_event_keeps_its_fingerprint(request_value: object, fingerprint: str) -> None:
    """Another fingerprint would make a repeated effect conflict with its own record."""
    assert Codec().fingerprint(request_value).hex() == fingerprint


class Struct(msgspec.Struct):
    posts: list[Envelope[str]]


@dataclasses.dataclass
class Dataclass:
    posts: list[Envelope[str]]


@attrs.define
class Attrs:
    posts: list[Envelope[str]]


def to_envelope(post: Any) -> Any:
    return msgspec.convert(post, Envelope[str]) if isinstance(post, dict) else post


def to_json(post: Any) -> Any:
    return msgspec.to_builtins(post)


class Model(pydantic.BaseModel):
    posts: list[Annotated[Any, pydantic.AfterValidator(to_envelope), pydantic.PlainSerializer(to_json)]]


class Author(pydantic.BaseModel):
    name: str = "ann"


@dataclasses.dataclass
class Mixed:
    """A class that msgspec cannot decode alone."""

    posts: list[Envelope[str]]
    author: Author = dataclasses.field(default_factory=Author)


@pytest.mark.parametrize("cls", [Struct, Dataclass, Attrs, Model, Mixed])
def test_envelopes_in_a_compacted_state_keep_their_stored_form(tmp_path: Path, cls: Any) -> None:
    stored_posts: list[object] = []

    def apply(state: Any, envelope: Envelope[str]) -> Any:
        return cls(posts=[*state.posts, envelope])

    def upgrade(stored: Any) -> Any:
        stored_posts[:] = stored["posts"]
        return stored

    blog = Reducer(lambda: cls(posts=[]), apply, cls, envelope=True)
    with journal.open(tmp_path, create=True, events=str, state=blog, clock=lambda: 9) as j:
        j.store.compact("blog", j.append("blog", "old", op_id="1").position)

    with journal.open(tmp_path, events=str, state=blog) as j:
        assert j.load("blog").state.posts == [Envelope("old", sequence=1, op_id="1", actor="", at_ns=9)]
    with journal.open(tmp_path, events=str, state=replace(blog, version=2, upgrade=upgrade)) as j:
        j.load("blog")
    assert stored_posts == [{"operation": "old", "sequence": 1, "op_id": "1", "actor": "", "at": 9}]


@pytest.mark.parametrize("metadata, extra", [({}, []), ({"tenant": "a"}, [{"tenant": "a"}])])
def test_event_in_a_result_keeps_its_stored_form(metadata: dict[str, str], extra: list[Any]) -> None:
    event = replace(EVENT, metadata=metadata)

    with journal.open(":memory:") as j:
        assert j.step("latest", lambda: event, returns=Committed) == event
        assert j.step("latest", lambda: None) == ["orders", 1, 3, "1", "ann", 9, 5, False, 1, *extra]
