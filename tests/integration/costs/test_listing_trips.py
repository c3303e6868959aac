"""Round trips of an operator's listings on PostgreSQL."""

from collections import Counter

import journal
from journal import Intent
from tests.support.cli import run

EVENTS = 100


def decline() -> None:
    raise ValueError("declined")


def test_table_of_effects_names_their_events_without_a_round_trip_for_each(
    postgres_url: str, counts: Counter[str]
) -> None:
    with journal.open(postgres_url, create=True) as j:
        j.append_across((f"order-{number}", f"placed-{number}", number) for number in range(EVENTS))
        j.recover(0, intents=lambda event: [Intent(("mail", event.data), str)])
        j.recover(0, intents=lambda event: [Intent(("charge", event.data), decline, permanent=ValueError)])
        for event in j.read():
            j.effect(event.effect_key("direct"), str)
        j.effect("without-event", str)
    counts.clear()
    run("effects", postgres_url, "--json")
    json_trips = counts.pop("trips")

    table = run("effects", postgres_url).stdout

    assert counts["trips"] <= json_trips + 8
    _, without_event, *rows = map(str.split, table.splitlines())
    assert without_event[:2] == ["without-event", "accepted"]
    assert without_event[-1].isdigit()
    assert {row[0]: (row[1], row[-1]) for row in rows} == {
        key: (state, f"placed-{number}")
        for number in range(EVENTS)
        for key, state in (
            (f'["mail",{number}]', "accepted"),
            (f'["charge",{number}]', "failed-permanently"),
            (f'["order-{number}",1,"placed-{number}","direct"]', "accepted"),
        )
    }
