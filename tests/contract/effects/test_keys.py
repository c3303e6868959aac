"""Validation and uniqueness of keys."""

from collections.abc import Callable
from typing import Any

import pytest

from journal import (
    Accepted,
    Committed,
    EffectFailedError,
    EffectUnresolvedError,
    Intent,
    Journal,
    NotPerformed,
    Uncertain,
)
from journal.errors import EffectConflictError
from tests.support.journals import Key, accept
from tests.support.stubs import Boom, Stub, unused

DISTINCT: list[Key] = [
    "a",
    "A",
    "a ",
    "a\x00",
    "a\x001",
    '["a",1]',
    '["a", 1]',
    "('a', 1)",
    '"a"',
    "1",
    ("a",),
    ("a", 1),
    ("a", "1"),
    ("a", -1),
    ("a", 1, 1),
    ("a1",),
    ("a\x00", 1),
    ("a", "\x00", 1),
    (1,),
    ("1",),
    (1, "a"),
    (0,),
    (-1,),
    (2**31,),
    (2**63 - 1,),
    (-(2**63),),
    (2**53,),
    (2**53 + 1,),
    ('a","b',),
    ("a", "b"),
    ("a,b",),
    "\u00e9",
    "e\u0301",
    "\U0001f600",
    "x" * 510,
    "x" * 511,
    "x" * 512,
    "x" * 600 + "a",
    "x" * 600 + "b",
    ("x" * 600, 1),
    ("x" * 600, 2),
    ("x" * 600, "1"),
    ("x" * 4000,),
    "x" * 4096,
    "\x00",
    "\n",
    " ",
]


@pytest.mark.slow
def test_similar_effect_keys_do_not_collide(j: Journal) -> None:
    for index, key in enumerate(DISTINCT):
        assert accept(j, key, index) == Accepted(index, "run")

    for index, key in enumerate(DISTINCT):
        record = j.get_effect(key)
        assert record is not None
        assert (record.key, record.proof, record.attempts) == (key, index, 1)
        assert type(record.key) is type(key)
        if isinstance(key, tuple):
            assert [type(part) for part in record.key] == [type(part) for part in key]
        assert [e.key for e in j.store.history(key)] == [key, key]
    assert sorted(map(repr, (r.key for r in j.effects()))) == sorted(map(repr, DISTINCT))


def test_similar_step_keys_do_not_collide(j: Journal) -> None:
    for index, key in enumerate(DISTINCT):
        assert j.step(key, Stub(index)) == index

    for index, key in enumerate(DISTINCT):
        assert j.step(key, unused()) == index


@pytest.mark.parametrize("key", ["k", ("k", 1), '["k",1]', "x" * 600, ("x" * 600, 7)], ids=lambda key: repr(key)[:20])
def test_errors_preserve_key_and_its_type(j: Journal, key: Key) -> None:
    with pytest.raises(EffectUnresolvedError) as unresolved:
        j.effect(key, run=Stub(Boom("boom")), reconcile=unused())
    with pytest.raises(EffectConflictError) as conflict:
        j.run_effect(key, unused())
    j.clear_effect(key, reason="r")
    with pytest.raises(EffectFailedError) as failed:
        j.effect(key, run=Stub(NotPerformed("no")), reconcile=unused())

    for caught in (unresolved, conflict, failed):
        error: Any = caught.value
        assert error.key == key
        assert type(error.key) is type(key)


METHODS: dict[str, Callable[[Journal, Any], Any]] = {
    "effect": lambda j, key: j.effect(key, run=unused(), reconcile=unused()),
    "run_effect": lambda j, key: j.run_effect(key, unused()),
    "step": lambda j, key: j.step(key, unused()),
    "get_effect": lambda j, key: j.get_effect(key),
    "history": lambda j, key: j.store.history(key),
    "resolve": lambda j, key: j.admin.resolve(key, Uncertain(), expected_position=0, actor="ann", reason="r"),
    "clear_effect": lambda j, key: j.clear_effect(key, reason="r"),
}

INVALID_VALUES: dict[str, Any] = {
    "empty": "",
    "too long": "x" * 4097,
    "too many bytes": "é" * 2049,
    "surrogate": "a\ud800",
    "surrogate inside": ("a", "\udfff"),
    "empty tuple": (),
    "part too long": ("x" * 5000,),
    "tuple too long": ("x" * 4096,) * 5,
    "tuple of too many": tuple(range(5000)),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", INVALID_VALUES)
@pytest.mark.parametrize("method", METHODS)
def test_invalid_key_raises_value_error(j: Journal, method: str, name: str) -> None:
    with pytest.raises(ValueError):
        METHODS[method](j, INVALID_VALUES[name])

    assert j.head() == 0


WRONG_TYPES: dict[str, Any] = {
    "bool part": ("a", True),
    "only bool": (False,),
    "none": None,
    "bytes": b"k",
    "int": 1,
    "list": ["a", 1],
    "float part": ("a", 1.5),
    "none part": ("a", None),
    "nested": ("a", ("b",)),
    "bytes part": (b"a",),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", WRONG_TYPES)
@pytest.mark.parametrize("method", METHODS)
def test_wrong_key_type_is_rejected(j: Journal, method: str, name: str) -> None:
    with pytest.raises((TypeError, ValueError)):
        METHODS[method](j, WRONG_TYPES[name])

    assert j.head() == 0


@pytest.mark.parametrize("key", ["x" * 4096, "é" * 2048, "😀" * 1024, "x"], ids=["ascii", "two", "four", "one"])
def test_keys_at_length_limits_are_accepted(j: Journal, key: str) -> None:
    accept(j, key)

    assert [r.key for r in j.effects()] == [key]


@pytest.mark.parametrize("character", ["x", "\x00", '"', "😀"], ids=["ascii", "null", "quote", "four"])
def test_effect_key_is_valid_for_longest_op_id(j: Journal, character: str) -> None:
    size = len(character.encode())
    stream, op_id = character * (255 // size), character * (4096 // size)
    j.append(stream, 1, op_id=op_id)

    settled = j.recover(0, intents=lambda c: [Intent(c.effect_key("mail", op_id), Stub("m-1"), reconcile=unused())])

    assert (settled, settled.stopped, settled.ran) == (1, None, 1)
    assert [r.key for r in j.effects(prefix=(stream, 1, op_id))] == [(stream, 1, op_id, "mail", op_id)]
    j.store.compact(stream, 1)


def test_equal_tuples_are_same_key(j: Journal) -> None:
    parts = ["order", 7]
    accept(j, tuple(parts), "m-1")

    assert j.effect(("order", 7), run=unused(), reconcile=unused()) == Accepted("m-1", "run")


def test_effect_key_contains_stream_epoch_op_id_and_parts(j: Journal) -> None:
    c = j.append("orders", 1, op_id="o-1")
    assert isinstance(c, Committed)

    key = c.effect_key("mail", "customer", 7)

    assert (key[0], key[2:]) == ("orders", ("o-1", "mail", "customer", 7))
    assert isinstance(key[1], int)
    assert c.effect_key("mail") == key[:4]
    accept(j, key)
    assert [r.key for r in j.effects(prefix=("orders",))] == [key]


def test_effect_key_is_stable_across_append_resend_and_read(j: Journal) -> None:
    answers = [j.append("s", 1, op_id="1"), j.append("s", 1, op_id="1"), *j.read()]

    assert len({c.effect_key("mail") for c in answers if isinstance(c, Committed)}) == 1


def test_effect_and_run_effect_share_keys(j: Journal) -> None:
    accept(j, "k", "sent")

    assert j.run_effect("k", unused()) == "sent"


@pytest.mark.parametrize("prefix", ["\ud800", ("a", "\ud800"), ("a", True), 1, b"a"], ids=repr)
def test_invalid_prefix_or_after_is_rejected(j: Journal, prefix: Any) -> None:
    accept(j, "k")

    with pytest.raises((TypeError, ValueError)):
        j.unfinished(prefix=prefix)
    with pytest.raises((TypeError, ValueError)):
        list(j.effects(prefix=prefix))
    with pytest.raises((TypeError, ValueError)):
        list(j.effects(after=prefix))
