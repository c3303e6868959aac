"""Revokes an expired badge on time, even while the insurer is down.

Run `access` and `paperwork` as two consumers, each with `concurrency`.
"""

from collections.abc import Iterator
from typing import Any

from journal import Committed, Intent, Journal
from journal.testing import FakeProvider

doors = FakeProvider(proves_absence=True)
insurer = FakeProvider(proves_absence=True)
mailer = FakeProvider()


def request(
    provider: FakeProvider,
    event: Committed,
    action: str,
    **options: Any,
) -> Intent:
    reference = f"{action} {event.op_id}"
    return Intent(
        event.effect_key(action),
        lambda: provider.deliver(reference),
        reconcile=lambda: provider.find(reference),
        **options,
    )


def until_expiry(
    j: Journal,
    provider: FakeProvider,
    event: Committed,
    action: str,
    **options: Any,
) -> Intent:
    def has_expired() -> bool:
        later = j.read(event.stream, after=event.position)
        return any(each.data == "expired" for each in later)

    return request(provider, event, action, give_up_if=has_expired, **options)


def access(j: Journal, event: Committed) -> Iterator[Intent]:
    if event.data == "issued":
        yield until_expiry(j, doors, event, "grant")
    elif event.data == "expired":
        yield request(doors, event, "revoke")


def paperwork(j: Journal, event: Committed) -> Iterator[Intent]:
    if event.data == "issued":
        yield until_expiry(j, insurer, event, "insure")
        yield until_expiry(j, mailer, event, "welcome", on_uncertain="continue")
