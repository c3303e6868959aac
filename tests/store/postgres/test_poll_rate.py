"""Polls speed up after they have found another handle's commit, but not after one of their own handle."""

import math
from typing import Any

import pytest

import journal
from journal import Journal
from journal._base.primitives.requests import Watch
from journal._engine.log.waiting import ANY_EVENT

pytestmark = pytest.mark.postgres


def poll_for_first_event(j: Journal) -> None:
    """Poll once for a follower that hasn't been woken yet."""
    watch = Watch(keys=(ANY_EVENT,), after=0, deadline=math.inf)
    j._handle.watcher._poll([watch])
    assert watch.is_due


def polls_faster(j: Journal) -> bool:
    return j._handle.watcher._found_at > -math.inf


def test_only_a_commit_of_another_handle_speeds_up_the_polls(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j, journal.open(postgres_url, create=True) as other:
        j.append("orders", "placed", op_id="1")
        poll_for_first_event(j)
        assert not polls_faster(j)

        other.append("orders", "placed", op_id="2")
        poll_for_first_event(j)
        assert polls_faster(j)


def test_own_commit_that_a_poll_finds_before_it_returns_does_not_speed_up_the_polls(
    postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with journal.open(postgres_url, create=True) as j:
        store: Any = j._store
        send = store.session.send

        def send_and_poll(*arguments: Any) -> Any:
            monkeypatch.setattr(store.session, "send", send)  # The poll sends a request too.
            reply = send(*arguments)
            poll_for_first_event(j)
            return reply

        j.append("orders", "placed", op_id="1")  # The next append then needs no read before its commit.
        monkeypatch.setattr(store.session, "send", send_and_poll)
        j.append("orders", "paid", op_id="2")

        assert store.session.send == send
        assert not polls_faster(j)
