"""A subscription service's first year, operated by the documentation and judged by its customers' bills.

Each step names the page that it follows. `year.check()` compares the charges at localstripe, the mails at aiosmtpd and
the service's table with `model.py`. Pass `-n0 -s` to watch the operator's commands.
"""

import json
import re
import shlex
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import httpx
import pytest

from journal.admin import Admin
from journal.contrib.vault import ShreddedError
from tests.faults.year.harness import APP, RESTORE_DAY, Year
from tests.faults.year.model import address_of
from tests.faults.year.releases import Release
from tests.support import postgres

NewCluster = Callable[..., postgres.Cluster]

EXPECTED_WARNINGS = {
    "effect_failed",
    "effect_raised",
    "effect_uncertain",
    "effect_unresolved",
    "job_parked",
    "job_queued",
    "job_suspended",
    "journal_restored",
    "read_model_reset",
}
"""These report the incidents. A correct service gets no warning about its own code."""


def test_customers_get_exactly_what_they_asked_for(tmp_path: Path, new_cluster: NewCluster) -> None:
    with Year(tmp_path) as year:
        live_through(year, new_cluster)

    logs = "".join(file.read_text() for file in tmp_path.rglob("*.log"))
    warnings = set(re.findall(r"^(?:WARNING|ERROR):journal:(\w+)", logs, re.MULTILINE))
    assert "journal_restored" in warnings
    assert warnings <= EXPECTED_WARNINGS


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "bug, wrong_charge",
    [("no-check-in-the-effect", ("bob", 4, 2500)), ("time-ignores-a-restore", ("ann", 12, 2500))],
)
def test_year_finds_a_planted_bug(tmp_path: Path, new_cluster: NewCluster, bug: str, wrong_charge: object) -> None:
    message = re.escape(f"extra charges [{wrong_charge}]")
    with Year(tmp_path, bug) as year, pytest.raises(AssertionError, match=message):
        live_through(year, new_cluster)


def live_through(year: Year, new_cluster: NewCluster) -> None:
    first_server = new_cluster()

    open_for_business(year)
    survive_kills_during_sign_ups(year)
    move_to_postgres(year, first_server)
    with year.queries():
        survive_a_kill_during_renewals(year)
        replace_an_expired_key(year)
        repair_a_reaction_that_returned_early(year)
    with year.queries():
        add_a_field_an_event_type_and_a_table(year)
        deploy_and_roll_back(year)
        remove_the_old_table(year)
    erase_a_customer(year)
    restore_a_dump(year, first_server, new_cluster())

    year.go_to(365)
    year.check()
    assert_address_is_taken(year, "ann")
    assert places_with(year, address_of("bob")) == set()
    year.run("journal store verify $JOURNAL_URL")


def open_for_business(year: Year) -> None:
    """Start with a local journal: operate/deploy.md."""
    year.subscribe("ann", "basic")
    year.subscribe("bob", "pro")
    assert_address_is_taken(year, "ann")
    year.check()


def survive_kills_during_sign_ups(year: Year) -> None:
    """Lose a process during a charge, and another before a mail: operate/incidents.md, "Check the provider"."""
    year.go_to(30)
    year.check()
    for moment, names in [("charge-received", ["cat", "dan", "eve"]), ("mail-started", ["fay", "gus", "hal"])]:
        with year.kill_at(moment):
            for name in names:
                year.subscribe(name, "basic")
        resolve_uncertain_mails(year)
        year.check()


def move_to_postgres(year: Year, server: postgres.Cluster) -> None:
    """Follow operate/postgres.md, "Move a journal"."""
    year.go_to(45)
    move = f"journal store move $JOURNAL_URL {server.url}"
    year.run(move, exit_code=2)  # It copies, and then finds the journal in use.
    year.stop()
    year.run(move)
    year.use_database(server.url)
    year.migrate(Release.FIRST)
    year.start(server.url)
    year.post("/staff/wait-for-tables")
    year.check()


def survive_a_kill_during_renewals(year: Year) -> None:
    """Lose a process just after a receipt was sent, while all eight renewals are due."""
    with year.kill_at("mail-stored"):
        year.go_to(60)
    resolve_uncertain_mails(year)
    year.check()
    for name in ("dan", "eve", "fay", "gus", "hal"):
        year.cancel(name)
    year.check()


def replace_an_expired_key(year: Year) -> None:
    """Let Bob cancel while his renewal is parked: guides/effects.md, "Do not charge a customer who has left"."""
    year.providers.valid_key = "sk_test_second"
    year.go_to(90)
    year.settle()
    assert {job.id for job in year.app.jobs(status="parked")} == {"ann/4", "bob/4", "cat/3"}
    year.go_to(91)
    year.cancel("bob")

    year.environment["STRIPE_KEY"] = "sk_test_second"
    year.replace_oldest_process()
    year.replace_oldest_process()
    year.run(year.advice("journal retry"))
    year.check()


def repair_a_reaction_that_returned_early(year: Year) -> None:
    """Follow jobs/operate.md, "Redo the work of a reaction"."""
    year.go_to(135)
    year.deploy(Release.BUGGY)
    year.subscribe("ida", "pro")
    year.settle()
    assert (address_of("ida"), "Welcome") not in year.providers.delivered

    year.deploy(Release.REPAIRED)
    year.post("/staff/welcome-again")  # for all customers, even those who have left
    year.check()


def add_a_field_an_event_type_and_a_table(year: Year) -> None:
    """Follow guides/changing-code.md, and jobs/read-models.md, "Change it while it is being queried"."""
    year.migrate(Release.PREPARING)
    with year.rolling_out(Release.PREPARING):
        year.go_to(180)
    year.subscribe("jon", "basic", referrer="ann")
    year.post("/staff/wait-for-tables")
    year.check()
    referred = postgres.sql(year.url, "SELECT customer, referrer FROM public.accounts WHERE referrer IS NOT NULL")
    assert referred == [("jon", "ann")]


def deploy_and_roll_back(year: Year) -> None:
    """Use the new event type and table: jobs/changing-code.md, "React to one more event type"."""
    with year.rolling_out(Release.PLANS):
        year.go_to(210)
        year.check()
    year.change_plan("ann", "pro")
    year.check()

    with year.rolling_out(Release.PREPARING, missing_handler="notify_of_plan"):
        year.cancel("jon")
    year.check()
    year.go_to(240)  # The old release must charge Ann's new price.
    year.check()

    year.deploy(Release.PLANS)
    year.check()


def remove_the_old_table(year: Year) -> None:
    """Finish jobs/read-models.md, "Change it while it is being queried"."""
    year.go_to(270)
    year.deploy(Release.TIDY)
    year.run("journal cursor $JOURNAL_URL customers --delete --reason replaced")
    year.migrate(Release.TIDY)
    year.check()


def erase_a_customer(year: Year) -> None:
    """Follow operate/erase.md, "Run the erasure" and "Forget a person"."""
    year.go_to(300)
    sealed = year.vault.seal("bob", address_of("bob"))
    assert places_with(year, sealed.token) >= {"schema journal", "schema public"}

    year.request("/forget", customer="bob")
    year.check()

    assert places_with(year, address_of("bob")) == set()
    # The files from before the move are like a backup. They keep the sealed value, which nobody can read any more.
    assert places_with(year, sealed.token) == {"journal", "tables.db"}
    with pytest.raises(ShreddedError):
        year.vault.reveal(sealed)


def restore_a_dump(year: Year, old_server: postgres.Cluster, new_server: postgres.Cluster) -> None:
    """Lose a renewal and three requests, and follow the checklist of operate/back-up.md."""
    dump = new_server.directory / "dump"
    postgres.run("pg_dump", "-Fc", "-f", dump, old_server.url)
    year.go_to(325)  # Ida's renewal is due.
    year.subscribe("kim", "basic")
    year.cancel("cat")
    year.change_plan("ann", "basic")  # The check inside `charge` protects Cat, but does not notice an old price.
    year.check()

    year.stop()
    old_server.stop()
    old_logs = (year.directory / "logs").rename(year.directory / "old-logs")
    (year.directory / "logs").mkdir()
    year.go_to(RESTORE_DAY)  # The renewals of Ann and Cat are now overdue.

    postgres.run("pg_restore", "-d", new_server.url, dump)
    year.use_database(new_server.url)
    confirm = f"journal store confirm-restored $JOURNAL_URL --logs {shlex.join(map(str, old_logs.iterdir()))}"
    losses = year.run(f"{confirm} --dry-run")
    year.run(f"journal rebuild {APP} accounts")
    year.start(new_server.url)
    year.wait_until_idle()  # The workers are faster than an operator.

    lost_keys = re.findall(r"lost command: .*(request-\d+)", losses)
    assert len(lost_keys) == 3
    for key in lost_keys:
        year.send(key)
    year.wait_until_idle()
    year.run(f"{confirm} --reason 'disk failure'")

    # Kim's receipt becomes uncertain only after her welcome has been resolved.
    for _ in range(2):
        year.settle()
        year.run(year.advice("journal resolve").replace("RESULT", "null"))
    year.check()
    assert "Not redone" not in year.run("journal status $JOURNAL_URL --full")


def resolve_uncertain_mails(year: Year) -> None:
    """Wait for the grace period, search the mail server's records, and give the journal each answer."""
    year.advance(timedelta(minutes=5))
    year.settle()
    for effect in Admin(year.app.journal).attention():
        assert effect.arguments is not None
        mail = (address_of(effect.arguments["customer"]), effect.arguments["subject"])
        answer = "--accepted null" if mail in year.providers.delivered else "--not-performed 'no record'"
        year.run(f"journal resolve $JOURNAL_URL {shlex.quote(json.dumps(effect.record.key))} {answer} --reason checked")


def assert_address_is_taken(year: Year, name: str) -> None:
    with pytest.raises(httpx.HTTPStatusError, match="409"):
        year.subscribe(f"impostor{year.day}", "basic", address=address_of(name).upper())


def places_with(year: Year, text: str) -> set[str]:
    """Return the schemas that contain a text, and the entries of the service's directory, which has the logs too."""
    places = set()
    for file in year.directory.rglob("*"):
        if file.is_file() and text.encode() in file.read_bytes():
            places.add(file.relative_to(year.directory).parts[0])
    for schema in ("journal", "public"):
        dump = postgres.run("pg_dump", "--data-only", "--schema", schema, year.url)
        if text in dump or text.encode().hex() in dump:  # pg_dump prints bytes in hexadecimal.
            places.add(f"schema {schema}")
    return places
