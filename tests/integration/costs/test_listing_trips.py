"""Round trips of an operator's listings on PostgreSQL."""

from collections import Counter

import journal
from journal import Intent
from tests.support.cli import run

EVENTS = 100


def test_table_of_effects_names_their_events_without_a_round_trip_for_each(
    postgres_url: str, counts: Counter[str]
) -> None:
    with journal.open(postgres_url, create=True) as j:
        j.append_across((f"order-{number}", f"placed-{number}", number) for number in range(EVENTS))
        j.recover(0, intents=lambda event: [Intent(("mail", event.data), str)])
        for event in j.read():
            j.effect(event.effect_key("direct"), str)
        j.effect("without-event", str)
    counts.clear()
    run("effects", postgres_url, "--json")
    json_trips = counts.pop("trips")

    table = run("effects", postgres_url).stdout

    assert counts["trips"] <= json_trips + 4
    _, without_event, *rows = map(str.split, table.splitlines())
    assert without_event[:2] == ["without-event", "accepted"]
    assert without_event[-1].isdigit()
    assert {row[0]: (row[1], row[-1]) for row in rows} == {
        key: ("accepted", f"placed-{number}")
        for number in range(EVENTS)
        for key in (f'["mail",{number}]', f'["order-{number}",1,"placed-{number}","direct"]')
    }
