"""`journal audit providers`, against localstripe."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from docs.examples.billing import providers as fakes
from journal import Uncertain
from journal.admin import Admin
from tests.support.invoice_jobs.harness import Billing


@pytest.fixture
def billing(tmp_path: Path) -> Iterator[Billing]:
    with Billing(tmp_path / "journal", f"sqlite:///{tmp_path}/billing.sqlite", workers=1) as billing:
        yield billing


def test_audit_finds_one_planted_case_of_each_kind(billing: Billing) -> None:
    for name in ("ann", "ben"):
        billing.add_customer(name, "good")
    billing.add_invoices([("good", "ann"), ("dropped", "ann"), ("doubled", "ann")])
    billing.start_night()
    billing.wait_until_idle()
    billing.add_invoices([("unanswered", "ben")])
    billing.providers.charge_fault, billing.providers.lookup_fault = "lose-response", "refuse"
    billing.start_night()
    billing.wait_until_idle()
    billing.providers.charge_fault = None
    (unanswered,) = billing.app.journal.effects(phase="intent")
    Admin(billing.app.journal).resolve(unanswered.key, Uncertain(), actor="ann", reason="no answer")
    billing.wait_until_idle()
    billing.providers.lookup_fault = None

    store = vars(fakes)["resources"].store  # Importing localstripe directly would warn.
    charges = {item.metadata["invoice"]: item for item in list(store.values()) if item.object == "charge"}
    del store[f"charge:{charges['dropped'].id}"]
    billing.charge_by_hand("ann", charges["doubled"].metadata["key"])
    billing.charge_by_hand("ann", "from-another-system")

    assert sorted((finding["kind"], finding.get("id")) for finding in billing.audit()) == [
        ("duplicated", "doubled"),
        ("found", "unanswered"),
        ("missing", "dropped"),
        ("unknown", None),
    ]
