"""Round trips and received bytes of tags on PostgreSQL."""

from collections import Counter
from dataclasses import dataclass

import pytest

import journal
from journal import Tag, Transaction
from tests.integration.costs.calls import opened


@dataclass
class Enrolled:
    course: str


by_course = Tag("course", Enrolled, lambda event: event.course)


def enrol(tx: Transaction, course: str) -> None:
    if len(tx.read(by_course(course))) < 20:
        tx.append("enrolments", Enrolled(course))


@pytest.mark.parametrize("is_async", [False, True])
def test_read_of_ten_events_takes_one_round_trip_and_fetches_no_others(
    postgres_url: str, counts: Counter[str], is_async: bool
) -> None:
    with opened(postgres_url, is_async, events=Enrolled, tags=[by_course]) as call:
        call("read", by_course("0"))
        call("append_all", "enrolments", [(str(number), Enrolled(str(number % 100))) for number in range(1_000)])

        for options in ({}, {"backwards": True}, {"limit": 10}):
            counts.clear()
            assert len(call("read", by_course("7"), **options)) == 10
            assert counts["trips"] == 1
            assert counts["received_bytes"] < 2_500


def test_append_takes_one_round_trip_and_a_command_two(postgres_url: str, counts: Counter[str]) -> None:
    with journal.open(postgres_url, create=True, events=Enrolled, tags=[by_course]) as j:
        j.execute(enrol, "art", key="first")
        counts.clear()

        j.append("enrolments", Enrolled("art"), op_id="plain")
        assert counts.pop("trips") == 1
        j.execute(enrol, "art", key="second")
        assert counts.pop("trips") == 2


def test_writer_without_a_tag_pays_only_for_its_first_append(postgres_url: str, counts: Counter[str]) -> None:
    with journal.open(postgres_url, create=True, events=Enrolled, tags=[by_course]) as j:
        list(j.read(by_course("art")))
    with journal.open(postgres_url, events=Enrolled) as j:
        j.append("enrolments", Enrolled("art"), op_id="first")
        counts.clear()

        j.append("enrolments", Enrolled("art"), op_id="second")

        assert counts["trips"] == 1
