"""The journals of one call of `explore` share their analysis of types, which must not change what they store."""

from dataclasses import dataclass
from typing import Annotated, Any, Literal

import pytest

import journal
from journal import AsyncJournal, Intent, Journal, Reducer
from journal._base.codec.payloads import Codec, sharing_codecs
from journal.testing import AsyncWork, Work, explore

MAIL = Intent("mail", lambda: "sent", idempotent="forever")


@dataclass
class Placed:
    pass


def test_histories_share_a_codec_that_ends_with_the_search() -> None:
    codecs = []

    def plain(j: Journal, work: Work) -> None:
        codecs.append(j._handle.ctx.codec.of(Placed, "events"))
        j.append("order-1", Placed(), op_id="place")
        work(lambda _: [MAIL])

    async def asynchronous(j: AsyncJournal, work: AsyncWork) -> None:
        codecs.append(j.sync._handle.ctx.codec.of(Placed, "events"))
        await j.append("order-1", Placed(), op_id="place")
        await work(lambda _: [MAIL])

    explore(plain, surprises=1, events=Placed)
    explore(asynchronous, surprises=1, events=Placed)

    assert len(codecs) > 2
    assert len(set(codecs)) == 2
    assert Codec().of(Placed, "events") not in codecs


@pytest.mark.parametrize(
    "first, second",
    [(int | str, str | int), (Annotated[int, 1], Annotated[int, []]), (Literal[1, 2], Literal[2, 1])],
    ids=["union", "unhashable", "literal"],
)
def test_similar_annotations_get_their_own_codecs(first: Any, second: Any) -> None:
    with sharing_codecs():
        assert Codec().of(first, "returns").type is first
        assert Codec().of(second, "returns").type is second


def test_journal_with_hooks_uses_them() -> None:
    def scenario(j: Journal, work: Work) -> None:
        j.append("order-1", 1j, op_id="place")
        work(lambda _: [MAIL])
        assert [event.data for event in j.read()] == [1j]

    explore(scenario, surprises=1, events=complex, enc_hook=str, dec_hook=lambda cls, text: cls(text))


def test_each_reducer_is_analyzed_once_and_keeps_its_own_digest() -> None:
    def digest_of(reducer: Reducer) -> bytes:
        with journal.open(":memory:", state=reducer) as j:
            return j._handle.hooks.aggregates[0].code

    counting = Reducer(int, lambda count, _: count + 1, int)
    doubling = Reducer(int, lambda count, _: count * 2, int)

    with sharing_codecs():
        assert digest_of(counting) is digest_of(counting)
        assert digest_of(counting) != digest_of(doubling)
