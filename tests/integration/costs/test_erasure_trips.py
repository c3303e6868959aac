"""Round trips of an erasure on PostgreSQL."""

from collections import Counter

import journal
from journal import Committed, Intent
from tests.support.operators import BY

EVENTS = 50
OTHER_EFFECTS = 1_000


def mail(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("mail"), lambda: "sent")]


def test_erasure_of_a_stream_has_no_round_trip_for_each_event(postgres_url: str, counts: Counter[str]) -> None:
    with journal.open(postgres_url, create=True) as j:
        j.append_all("ann", [(str(number), number) for number in range(EVENTS)])
        j.append_across((f"other-{number}", "placed", number) for number in range(OTHER_EFFECTS))
        j.recover("mailer", intents=mail, start="beginning", concurrency=32)
        counts.clear()

        erased = j.admin.erase_stream("ann", **BY)

        assert erased == 2 * EVENTS  # each event, and the result of its effect
        assert counts["trips"] <= 70
