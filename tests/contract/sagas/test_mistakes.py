"""The mistakes that raise when a saga is created."""

import pytest

from journal import Saga, Step, Undo, Wait
from tests.contract.sagas.shop import DAY, Order


def act(saga):
    pass


def undo(saga, result):
    pass


async def applies(order):
    return True


def step(name="bad", **options):
    return Step(name, act, **{"undo": None, **options})


MISTAKES = {
    "doesn't say how to undo it": (TypeError, [Step("bad", act)]),
    "its undo can't be <function": (TypeError, [step(undo=undo)]),
    "its undo can't be 'never'": (TypeError, [step(undo="never")]),
    "the same name": (ValueError, [step(), Wait("bad", timeout=None)]),
    ": run": (TypeError, [Step("bad", lambda: None, undo=None)]),
    ": reconcile": (TypeError, [step(reconcile=undo)]),
    "its undo's run": (TypeError, [step(undo=Undo(act))]),
    "its undo's reconcile": (TypeError, [step(undo=Undo(undo, reconcile=act))]),
    "when": (TypeError, [step(when=applies)]),
    "optional": (TypeError, [step(optional="yes")]),
    "permanent": (TypeError, [step(permanent="Declined")]),
    "give_up_after": (TypeError, [step(give_up_after=60)]),
    "idempotent": (ValueError, [step(reconcile="repeat")]),
    "on_uncertain": (ValueError, [step(on_uncertain="skip")]),
    "'continue' needs undo=None": (ValueError, [step(on_uncertain="continue", undo=Undo(undo))]),
    "needs undo=None": (ValueError, [step(on_uncertain="continue", undo="impossible")]),
    "if it's idempotent='forever'": (ValueError, [step(on_uncertain="continue", optional=True, idempotent=DAY)]),
    "timeout": (TypeError, [Wait("bad", timeout=60)]),
    "every": (ValueError, [Wait("bad", timeout=None, every=0)]),
    "poll": (TypeError, [Wait("bad", timeout=None, poll=undo)]),
    "it follows a step": (
        ValueError,
        [step("ship", undo="impossible"), step("mail"), Wait("bad", timeout=DAY)],
    ),
    "its timeout can't undo": (ValueError, [step("ship", undo="impossible"), Wait("bad", timeout=DAY)]),
}


@pytest.mark.parametrize("message", MISTAKES)
def test_mistake_in_a_step_names_it(message):
    error, steps = MISTAKES[message]

    with pytest.raises(error, match=f"^step 'bad' of saga 'order'.*{message}"):
        Saga("order", Order, steps)


@pytest.mark.parametrize("notice", [step(undo=Undo(undo)), step(optional=True), step("charge")])
def test_mistake_in_a_notification_names_it(notice):
    with pytest.raises(ValueError, match=f"^step {notice.name!r} of saga 'order'"):
        Saga("order", Order, [step("charge")], on_undone=notice)


@pytest.mark.parametrize(
    "changes, error, message",
    [
        ({"name": "shop/order"}, ValueError, "can't contain a slash"),
        ({"steps": []}, TypeError, "at least one Step"),
        ({"steps": iter([step()])}, TypeError, "needs a list"),
        ({"steps": [act]}, TypeError, "must be Step or Wait"),
        ({"on_done": act}, TypeError, "must be Step objects"),
        ({"on_done": False}, TypeError, "must be Step objects"),
        ({"permanent": "Declined"}, TypeError, "permanent"),
    ],
)
def test_mistake_in_the_saga_itself_raises(changes, error, message):
    with pytest.raises(error, match=message):
        Saga(**{"name": "order", "input_type": Order, "steps": [step()], **changes})


def test_wait_has_to_state_its_timeout():
    with pytest.raises(TypeError, match="timeout"):
        Wait("approval")


def test_what_the_messages_advise_is_accepted():
    steps = [
        step("a", undo=Undo(undo), reconcile=act),
        step("b", on_uncertain="continue"),
        step("c", on_uncertain="continue", optional=True, idempotent="forever"),
        step("d", undo="impossible", idempotent=DAY),
        Wait("e", timeout=DAY, optional=True),
        Wait("f", timeout=None),
    ]

    assert Saga("shop-order", Order, steps, on_done=Step("g", act, on_uncertain="continue")).name == "shop-order"
