"""Tests for `step`."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, Journal, NotPerformed
from journal.errors import EffectInFlightError
from tests.support.journals import accept, wait_for_waiters
from tests.support.peer import Peer
from tests.support.provider import FileProvider
from tests.support.stubs import Boom, Crash, Stub, raising, unused
from tests.support.threads import BackgroundCall, BlockingStub, start_together


def test_body_runs_once_and_its_result_is_recorded(j: Journal) -> None:
    body = Stub({"n": 1})

    assert j.step("k", body) == {"n": 1}
    assert j.step("k", unused()) == {"n": 1}
    assert body.calls == [()]


def test_step_writes_one_record_after_body(j: Journal) -> None:
    heads: list[int] = []

    j.step("k", lambda: heads.append(j.head()))
    heads.append(j.head())
    j.step("k", unused())
    heads.append(j.head())

    assert heads == [0, 1, 1]


@pytest.mark.parametrize("error", [Boom("boom"), NotPerformed("no"), KeyboardInterrupt(), SystemExit(1)], ids=repr)
def test_body_that_raises_records_nothing(j: Journal, error: BaseException) -> None:
    with pytest.raises(type(error)) as caught:
        j.step("k", Stub(error))

    assert caught.value is error
    assert j.head() == 0
    assert j.step("k", lambda: "done") == "done"


@pytest.mark.parametrize(
    "result",
    [float("nan"), (1, 2), {1}, {1: 2}, object(), "x" * (16 * 1024 * 1024 + 1), "\udcff"],
    ids=["nan", "tuple", "set", "int key", "object", "too large", "surrogate"],
)
@pytest.mark.invalid_input
def test_unserializable_result_raises_type_error(j: Journal, result: Any) -> None:
    with pytest.raises(TypeError):
        j.step("k", lambda: result)

    assert j.head() == 0
    assert j.step("k", lambda: "done") == "done"


def test_type_error_names_the_path(j: Journal) -> None:
    with pytest.raises(TypeError, match="amounts"):
        j.step("k", lambda: {"fine": 1, "amounts": [1, (2, 3)]})


def test_none_result_is_recorded(j: Journal) -> None:
    assert j.step("k", lambda: None) is None
    assert j.step("k", unused()) is None


def test_steps_survive_reopening(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    j.step(("a", 1), lambda: [1, 2])
    j.close()

    assert open_journal().step(("a", 1), unused()) == [1, 2]


def test_steps_and_effects_have_separate_keys(j: Journal) -> None:
    j.step("k", lambda: "step")

    assert j.get_effect("k") is None
    assert list(j.effects()) == []
    assert accept(j, "k", "effect") == Accepted("effect", "run")
    assert j.step("k", unused()) == "step"


def test_step_and_effect_with_same_key_can_nest(j: Journal) -> None:
    assert j.step("k", lambda: accept(j, "k", "inside").proof) == "inside"
    assert j.effect("e", run=lambda: j.step("e", lambda: 1), reconcile=unused()) == Accepted(1, "run")


def test_steps_nest(j: Journal) -> None:
    assert j.step("outer", lambda: [j.step("inner", lambda: 1), 2]) == [1, 2]
    assert j.step("inner", unused()) == 1


def test_reentrant_step_raises_in_flight_error(j: Journal) -> None:
    with pytest.raises(EffectInFlightError):
        j.step("k", lambda: j.step("k", unused()))

    assert j.head() == 0


def test_concurrent_calls_share_one_body(j: Journal) -> None:
    body = BlockingStub(lambda: {"list": [1]})
    calls = start_together(8, lambda: j.step("k", body))
    body.wait_until_entered()
    body.open()
    results = [call.result() for call in calls]

    assert body.count == 1
    assert results == [{"list": [1]}] * 8
    results[0]["list"].append(2)
    assert results[1:] == [{"list": [1]}] * 7


def test_concurrent_calls_share_the_error_of_the_body(j: Journal) -> None:
    body = BlockingStub(Stub(Boom("boom")))
    calls = start_together(3, lambda: j.step("k", body))
    body.wait_until_entered()
    wait_for_waiters(j, 2)
    body.open()

    for call in calls:
        with pytest.raises(Boom):
            call.result()
    assert body.count == 1


@pytest.mark.slow
def test_result_under_16_mib_is_stored(j: Journal) -> None:
    large = "x" * (16 * 1024 * 1024 - 1024)

    assert j.step("k", lambda: large) == large
    assert j.step("k", unused()) == large


@pytest.mark.slow
def test_first_recorded_result_wins(j: Journal, start_peer: Callable[..., Peer], provider: FileProvider) -> None:
    peer = start_peer("call", method="step", key="k", run=["running", "listen"])
    peer.expect("opened")
    peer.expect("running")
    mine = j.step("k", lambda: "mine")
    peer.send("return")
    theirs = peer.expect("accepted")["proof"]

    assert mine == theirs == j.step("k", unused()) == "mine"
    assert j.head() == 1
    peer.finish()


def test_waiting_caller_runs_the_step_if_the_first_is_interrupted(j: Journal) -> None:
    interrupted = BlockingStub(Crash())
    first = BackgroundCall(lambda: j.step("k", interrupted))
    interrupted.wait_until_entered()
    second = BackgroundCall(lambda: j.step("k", lambda: "second"))
    wait_for_waiters(j, 1)
    interrupted.open()

    assert isinstance(first.error(), Crash)
    assert second.result() == "second"


@pytest.mark.parametrize("hook", [None, raising(NotImplementedError())], ids=["no hooks", "hooks"])
def test_path_is_stored_although_the_hooks_do_not_support_it(open_journal: Callable[..., Journal], hook: Any) -> None:
    j = open_journal(enc_hook=hook, dec_hook=hook)

    j.step("convert", lambda: Path("a.pdf"), returns=Path)

    assert j.step("convert", unused(), returns=Path) == Path("a.pdf")
