"""A callback's signature is only inspected once, although each intent brings a new callable."""

import sys
from functools import partial, wraps

import pytest

import journal
from journal import Intent

EVENTS = 20


def send(order, *, urgent=False):
    return "sent"


class Client:
    def send(self, order, *, urgent=False):
        return "sent"


def retried(function):
    @wraps(function)
    def wrapper(*arguments, **keywords):
        return function(*arguments, **keywords)

    return wrapper


@pytest.fixture
def j(tmp_path, no_timed_work):
    with journal.open(tmp_path / "journal", create=True) as opened:
        yield opened


def count_replay(j, new_run, new_lookup=lambda: None):
    """Return the Python calls in a replay of finished effects."""

    def intents(event):
        return [Intent(event.effect_key("mail"), new_run(), idempotent=False, reconcile=new_lookup())]

    j.recover(0, intents=intents)
    events = []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    try:
        j.recover(0, intents=intents)
    finally:
        sys.setprofile(None)
    return events.count("call")


@pytest.mark.parametrize(
    "new_callback",
    [
        pytest.param(lambda: partial(send, order=1), id="keyword"),
        pytest.param(lambda: partial(Client().send, 1, urgent=True), id="method"),
        pytest.param(lambda: partial(retried(send), order=1), id="decorated"),
        pytest.param(lambda: lambda *, urgent=False: "sent", id="keyword-only"),
        pytest.param(lambda: partial(["sent"].count, "sent"), id="builtin"),
        pytest.param(lambda: str, id="builtin class"),
    ],
)
def test_replay_takes_about_as_many_calls_as_with_a_lambda(j, new_callback):
    j.append_all("ann", [(str(number), number) for number in range(EVENTS)])

    with_lambda = count_replay(j, lambda: lambda: "sent")

    assert count_replay(j, new_callback) <= 1.2 * with_lambda
    assert count_replay(j, new_callback, new_callback) <= 1.5 * with_lambda


@pytest.mark.parametrize(
    "right, wrong",
    [
        (partial(send, order=1), partial(send, ordre=1)),
        (partial(send, 1, urgent=True), partial(send, 1, 2, urgent=True)),
        (partial(Client().send, order=1), partial(Client.send, order=1)),
        (partial(retried(send), order=1), partial(retried(Client.send), order=1)),
        (lambda *, urgent=False: 0, lambda *, urgent: 0),
        (partial(len, ""), partial(divmod, 1)),
    ],
)
def test_wrong_signature_is_refused_after_a_similar_one_has_passed(j, right, wrong):
    j.effect("right", str, reconcile=right)

    for _ in range(2):
        with pytest.raises(TypeError, match="reconcile must accept no arguments"):
            j.effect("wrong", str, reconcile=wrong)
