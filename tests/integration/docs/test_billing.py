"""The billing example, judged by the records of localstripe, aiosmtpd and its own database."""

import itertools
import os
import random
import re
import shlex
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

import httpx
import pytest

from docs.examples.billing import providers as fakes
from journal import Uncertain
from journal.admin import Admin
from tests.conftest import ROOT
from tests.integration.docs.pages import check_no_mistakes, checked_lines
from tests.support.billing import BERLIN, Billing
from tests.support.examples import uncertain_arguments
from tests.support.postgres import Cluster, free_port
from tests.support.workers import EVENTS, Kill

EXAMPLE = ROOT / "docs" / "examples" / "billing"
INVOICES, KILLS = (300, 20) if os.environ.get("JOURNAL_TEST_FULL_SIZE") else (39, 4)


@pytest.fixture
def billing(tmp_path: Path) -> Iterator[Billing]:
    with Billing(tmp_path / "journal", f"sqlite:///{tmp_path}/billing.sqlite", workers=1) as billing:
        yield billing


def test_service_has_at_most_129_lines() -> None:
    assert sum(map(bool, (EXAMPLE / "billing.py").read_text().splitlines())) <= 129


def test_repeated_webhook_cuts_one_wait_short(billing: Billing) -> None:
    billing.add_customer("ben", "declined")
    billing.add_invoices([("1", "ben")])
    billing.start_night()

    tries = []
    for _ in range(3):
        billing.wait_until_idle()
        tries.append(len(billing.providers.charges(paid=False)))
        billing.send_webhook("ben", "evt_1")
    for hours in (71, 2, 167, 2):
        billing.advance(timedelta(hours=hours))
        billing.wait_until_idle()
        tries.append(len(billing.providers.charges(paid=False)))

    assert tries == [1, 2, 2, 2, 3, 3, 4]
    assert billing.payments() == {"1": 0}


def test_failing_providers_cause_no_duplicate(billing: Billing) -> None:
    providers = billing.providers
    billing.add_customer("ann", "good")
    billing.add_invoices([("1", "ann")])
    providers.charge_fault, providers.lookup_fault, providers.mail_fault = "lose-response", "refuse", "refuse"
    billing.start_night()
    billing.advance(timedelta(minutes=5))
    billing.wait_until_idle()
    assert (providers.charges(), billing.payments()) == (["1"], {"1": 0})

    providers.lookup_fault = None
    billing.advance(timedelta(minutes=5))
    billing.wait_until_idle()
    assert (billing.payments(), providers.mails) == ({"1": 1}, [])

    providers.mail_fault = "lose-response"
    billing.advance(timedelta(minutes=5))
    billing.wait_until_idle()
    receipt, summary = providers.mails
    assert (receipt, summary[10:]) == ("Invoice 1 is paid", ": 1 of 1 invoices were paid at once")
    assert providers.charges() == ["1"]
    assert {job.status for job in billing.app.jobs()} == {"completed"}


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


def test_invoices_survive_kills(new_cluster: Callable[..., Cluster]) -> None:
    rng, url = random.Random(27), new_cluster().url
    # Each customer has three invoices. A "late" customer gets a good card after the first try.
    kinds = itertools.cycle(["declined", "late", *["good"] * 8])
    customers = {f"c{number}": next(kinds) for number in range(INVOICES // 3)}
    invoices = dict(zip(map(str, range(INVOICES)), itertools.cycle(customers)))

    with Billing(url, url.replace("postgresql:", "postgresql+psycopg:")) as billing:
        for name, kind in customers.items():
            billing.add_customer(name, "good" if kind == "good" else "declined")
        billing.add_invoices(invoices.items())
        # After a kill during a declined charge, the lookup would have nothing to find.
        declined = {id_ for id_, name in invoices.items() if customers[name] != "good"}
        for event in itertools.islice(itertools.cycle(EVENTS), KILLS - 1):
            billing.planned.append(Kill(event, skip=rng.randrange(INVOICES // KILLS // 2), spared=declined))
        billing.planned.append(Kill("mail-started", "finance@example.org"))

        billing.start_night()
        night = datetime.fromtimestamp(billing.clock() / 1e9, BERLIN)
        for _ in range(3):  # Interrupted charges wait for their grace period.
            billing.advance(timedelta(minutes=2))
        billing.wait_until_idle()
        for name in (name for name, kind in customers.items() if kind == "late"):
            billing.change_card(name, "good")
            billing.send_webhook(name, f"evt_{name}")
            billing.send_webhook(name, f"evt_{name}")
        billing.wait_until_idle()
        paid_before_any_timeout = billing.payments()
        billing.finish()

        by_kind = {
            kind: [id_ for id_, name in invoices.items() if customers[name] == kind] for kind in customers.values()
        }
        payable = by_kind["good"] + by_kind["late"]
        summary = f"{night:%F}: {len(by_kind['good'])} of {INVOICES} invoices were paid at once"
        expected = {summary, *(f"Invoice {id_} is paid" for id_ in payable)}
        expected |= {f"Try 1 for invoice {id_} was declined" for id_ in by_kind["late"]}
        expected |= {f"Try {n} for invoice {id_} was declined" for id_ in by_kind["declined"] for n in (1, 2, 3, 4)}
        charges, mails, j = billing.providers.charges(), billing.providers.mails, billing.app.journal
        mails = [subject for subject in mails if not subject.endswith(" 0 of 0 invoices were paid at once")]
        missing = expected - set(mails)
        uncertain = {mail["subject"] for mail in uncertain_arguments(j)}
        found = sum(record.via == "reconcile" for record in j.effects(phase="accepted"))
        print(
            f"{billing.kills} kills, {len(charges)} charges ({found} found by lookup), "
            f"{len(mails)} of {len(expected)} mails, {len(uncertain)} uncertain"
        )

        assert billing.kills == KILLS
        assert Counter(charges) == Counter(payable)
        assert paid_before_any_timeout == billing.payments() == {id_: int(id_ in payable) for id_ in invoices}
        assert sorted(mails) == sorted(expected - missing)
        assert {summary} < missing < uncertain <= expected
        assert found > 0
        assert {job.status for job in billing.app.jobs()} == {"completed"}
        assert billing.audit() == []


def test_one_command_starts_the_service(tmp_path: Path) -> None:
    command = [sys.executable, str(EXAMPLE / "run.py"), str(free_port())]
    environment = {name: value for name, value in os.environ.items() if name not in ("DATABASE_URL", "JOURNAL_URL")}
    with subprocess.Popen(
        command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            assert process.stdout is not None
            lines = checked_lines(process.stdout)
            export = next(found[1] for line in lines if (found := re.match(r"export (.*)", line)))
            exported = dict(pair.split("=", 1) for pair in shlex.split(export))
            url = exported["STRIPE_URL"]
            assert any("2 of 3 invoices were paid at once" in line for line in lines)
            update = {"default_source": "card_ben_good"}
            httpx.post(f"{url}/v1/customers/cus_ben", data=update, auth=("sk_test_billing", "")).raise_for_status()
            assert any("mail-stored Invoice 3 is paid" in line for line in lines)
            audit = [sys.executable, "-m", "journal", "audit", "providers", "audit:app", "--since", "25h"]
            environment |= exported | {"PYTHONPATH": os.pathsep.join([str(EXAMPLE), environment["PYTHONPATH"]])}
            assert subprocess.check_output(audit, cwd=tmp_path, env=environment) == b"no differences found\n"
        finally:
            process.terminate()
            shutdown, _ = process.communicate()
    check_no_mistakes(shutdown)
