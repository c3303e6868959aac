"""An intent that only asks a question has both `on_permanent_failure` and `on_uncertain="continue"`."""

from datetime import timedelta

import pytest

from journal import Intent
from tests.support.stubs import Crash


class Rejected(Exception):
    pass


BAD_REQUEST = Rejected("400")


class Agent:
    """Asks a model, which gives each of `replies` in turn, and ends the run if that fails."""

    def __init__(self, j, *replies):
        self.j = j
        self.replies = list(replies)
        self.is_cancelled = False
        self.done = []
        j.append("run-1", "hello", op_id="message")

    def ask(self):
        reply = self.replies.pop(0)
        if isinstance(reply, BaseException):
            raise reply
        return reply

    def intents(self, event):
        def end(error):
            return [Intent(event.effect_key("end"), lambda: self.done.append(error.error_type))]

        yield Intent(
            event.effect_key("ask"),
            self.ask,
            idempotent="forever",
            on_uncertain="continue",
            permanent=Rejected,
            give_up_if=lambda: self.is_cancelled,
            on_permanent_failure=end,
            grace=0,
        )
        yield Intent(event.effect_key("answer"), lambda: self.done.append("answered"))

    def recover(self, cursor="agent"):
        return self.j.recover(cursor, intents=self.intents).stopped


def test_question_is_asked_again_after_a_crash(j):
    agent = Agent(j, Crash(), "hi")
    with pytest.raises(Crash):
        agent.recover()

    assert (agent.recover(), agent.done) == (None, ["answered"])


@pytest.mark.parametrize("is_cancelled, cause", [(False, "Rejected"), (True, "Unwanted")])
def test_handler_runs_once_if_a_question_fails_after_a_timeout(j, is_cancelled, cause):
    agent = Agent(j, TimeoutError(), BAD_REQUEST)
    assert agent.recover().reason == "failed"
    agent.is_cancelled = is_cancelled

    assert [agent.recover(), agent.recover(0)] == [None, None]

    assert (agent.done, len(agent.replies)) == ([cause], is_cancelled)
    assert (list(j.unfinished()), j.admin.attention(), j.admin.status().needs_operator) == ([], [], False)
    assert list(j.store.verify(deep=True)) == []
    assert j.admin.erase_stream("run-1", actor="ann", reason="asked to")


@pytest.mark.parametrize("idempotent", [False, timedelta(hours=23)])
def test_effect_that_cannot_always_be_repeated_may_not_have_both_options(j, idempotent):
    j.append("run-1", "hello", op_id="message")
    options = {"on_uncertain": "continue", "permanent": Rejected, "on_permanent_failure": lambda _error: []}

    with pytest.raises(ValueError, match="pass idempotent='forever'"):
        j.recover(0, intents=lambda _: [Intent("ask", list, idempotent=idempotent, **options)])
