"""An operator's actions keep why an event has stopped, so that a preview promises nothing that the stop prevents."""

import contextlib

import pytest

import journal
from journal import Intent, NotPerformed
from tests.support.cli import run
from tests.support.stubs import Stub

BY = {"actor": "ana", "reason": "ticket 47"}
DECISIONS = {
    "dismissed and resent": lambda admin: (
        admin.dismiss_stream("charges", "orders", **BY),
        admin.retry_consumer("charges", position=1, **BY),
    ),
    "parked and retried": lambda admin: (
        admin.park_event("charges", 1, **BY),
        admin.retry_consumer("charges", position=1, **BY),
    ),
    "moved past": lambda admin: admin.move_cursor("charges", 1, force=True, **BY),
}


def charge(cents):
    return lambda _: [Intent("charge", Stub(NotPerformed("503")), request=cents)]


@pytest.mark.parametrize(
    "intents, decision, obstacle",
    [
        (charge(2), "dismissed and resent", "a conflicting key"),
        (charge(2), "parked and retried", "a conflicting key"),
        (charge(2), "moved past", "whatever stopped it before"),
        (Stub(KeyError("cents")), "parked and retried", "an error"),
    ],
)
def test_preview_names_what_may_still_block_the_event(tmp_path, intents, decision, obstacle):
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("orders", 1, op_id="a")
        j.recover("charges", intents=charge(1))
        with contextlib.suppress(KeyError):
            j.recover("charges", intents=intents)
        DECISIONS[decision](j.admin)

    preview = run("resolve", tmp_path / "journal", "charge", "--not-performed", "--resend", "--dry-run")

    assert f"unless its event is still blocked by {obstacle}" in " ".join(preview.output.split())
