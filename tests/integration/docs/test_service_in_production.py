"""Run the web process and the worker of the adverts service through kills, an outage and a lossy restore."""

import contextlib
import importlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Self

import pytest

import journal
from tests.integration.docs.advert_providers import Plan, Providers
from tests.integration.docs.listings import extend, listings
from tests.integration.docs.pages import ROOT, edit, read_blocks
from tests.integration.docs.processes import python, serve
from tests.integration.docs.ticket_restore import CLOCK_IN_THE_PAST, fill_in, has_event, read_checklist_commands
from tests.support import cli
from tests.support.platforms import needs_signals
from tests.support.threads import TIMEOUT_SECONDS, wait_until

pytestmark = needs_signals

ANNOUNCE_CLOSE = """
def announce_and_close(j, close=journal.Journal.close):
    pathlib.Path("closing").touch()
    close(j)

journal.Journal.close = announce_and_close
"""
STEPS = "reserve translate review charge"
UNPAID = "reserve translate review discard release"

publishes = partial(Plan, STEPS, "done")
expires = partial(Plan, UNPAID, "approval", verdict="pending")
is_rejected = partial(Plan, UNPAID, "rejected", verdict="rejected")
is_spam = partial(Plan, "reserve translate discard release", "screen", verdict="spam")
card_is_declined = partial(Plan, UNPAID, "charge", declines="charge")
withdraws_during_charge = partial(Plan, f"{STEPS} refund discard release", "withdrawn", withdraws_during="charge")


def clock() -> int:
    """Return the time in all processes of the service. It starts in the past, so that the test can skip ahead."""
    hours_ago = int(Path("hours_ago").read_text(encoding="utf-8"))
    return time.time_ns() - hours_ago * 3600 * 10**9


class Service(contextlib.ExitStack):
    """The guide's web process, and its worker, which is restarted whenever it has been killed.

    Attributes:
        j: The operator's view of the journal.
        requests: The requests to the web process by command key, for resubmitting them.
    """

    j: journal.Journal
    worker: subprocess.Popen[str]

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.providers = Providers(self.withdraw, self.send_webhook)
        self.requests: dict[str, Callable[[], None]] = {}
        self._monkeypatch = monkeypatch

    def start(self, location: str) -> Self:
        self._monkeypatch.setenv("DATABASE_URL", location)
        state = importlib.import_module("adverts").adverts.reducer
        logger = cli.json_logger(Path("operator.log"))
        self.j = self.enter_context(journal.open(location, state=state, clock=clock, logger=logger))
        with Path("web.log").open("ab") as log:
            _, self.client = self.enter_context(serve("web:api", stderr=log))
        self._start_worker()
        return self

    def submit(self, *plans: Plan) -> list[int]:
        """Submit an advert for each plan, and return their numbers."""
        numbers = []
        for plan in plans:
            number = len(self.providers.plans) + 1
            self.providers.plans[number] = plan
            body = {"text": "Piano", "cents": number}
            self._request(f"advert/{number} started", "PUT", f"/adverts/{number}", json=body)
            numbers.append(number)
        return numbers

    def withdraw(self, number: int) -> None:
        self._request(f"advert/{number} cancelled", "DELETE", f"/adverts/{number}")

    def send_webhook(self, number: int, is_approved: bool) -> None:
        params = {"ad": number, "is_approved": is_approved}
        decision = "answered approval" if is_approved else "cancelled"
        self._request(f"advert/{number} {decision}", "POST", "/webhooks/reviews", params=params)

    def set_hours_ago(self, hours: int) -> None:
        draft = Path("hours_ago.new")  # The service must never read a half-written file.
        draft.write_text(str(hours), encoding="utf-8")
        draft.replace("hours_ago")

    def wait_until(self, condition: Callable[[], object]) -> None:
        def restart_and_check() -> object:
            if self.worker.poll() is not None:
                assert self.worker in self.providers.killed, "the worker has ended by itself"
                self._start_worker()
            return condition()

        wait_until(restart_and_check, is_expensive=True)

    def wait_for(self, action: str, numbers: list[int]) -> None:
        """Wait until the journal has the outcome of one action for each of the adverts."""
        for number in numbers:
            self.wait_until(partial(self._has_outcome, action, number))

    def wait_for_consumer(self) -> None:
        self.j.wait_for_cursor("advert", self.j.head(), timeout=TIMEOUT_SECONDS)

    def mail_key(self, number: int) -> journal.Key:
        is_done = self.providers.plans[number].ending == "done"
        return f"advert/{number}", "step", "confirmation" if is_done else "apology"

    def phase(self, action: str, number: int) -> str | None:
        key = self.mail_key(number) if action == "mail" else (f"advert/{number}", "step", action)
        record = self.j.get_effect(key)
        return None if record is None else record.phase

    def ending(self, number: int) -> str:
        """Return the reason or the step for which the advert was undone, or else its status."""
        advert = self.client.get(f"/adverts/{number}").json()
        return str(advert["step"] or advert["reason"] if advert["status"] == "undone" else advert["status"])

    def _has_outcome(self, action: str, number: int) -> bool:
        return self.phase(action, number) in ("accepted", "uncertain")

    def _request(self, key: str, method: str, path: str, **options: Any) -> None:
        def send() -> None:
            self.client.request(method, path, **options).raise_for_status()

        self.requests[key] = send
        send()

    def _start_worker(self) -> None:
        for name, url in self.providers.urls_for_next_worker().items():
            self._monkeypatch.setenv(name, url)
        with Path("worker.log").open("ab") as log:
            self.worker = self.enter_context(python("worker.py", stderr=log))
        self.providers.workers.append(self.worker)


@pytest.fixture
def service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Service]:
    """Provide the guide's service with shorter waits, and with a clock that the test can set."""
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    with listings("guides/service.md", tmp_path):
        # The providers answer in order of arrival, so a lookup never overtakes the request that it asks about.
        edit("database.py", "run_timeout=30", "run_timeout=30, grace=0.1, clock=clock")
        extend("database.py", CLOCK_IN_THE_PAST + ANNOUNCE_CLOSE)
        edit("adverts.py", "days=2", "hours=2")  # Skipping past the deadline mustn't let the providers' keys expire.
        edit("worker.py", "consumer(j)", "consumer(j, retry=Retry(initial=0.05, maximum=0.2))")
        edit("worker.py", "import sys\n", "import sys\nfrom journal import Retry\n")
        service = Service(monkeypatch)
        service.set_hours_ago(12)
        with service.providers, service.providers.running():
            yield service


@pytest.mark.postgres
def test_adverts_are_published_or_undone_once_despite_kills_and_an_outage(
    service: Service, new_cluster: Callable[[], Any]
) -> None:
    url = new_cluster().url
    run_printed_command("journal init", url)
    service.set_hours_ago(3)

    with service.start(url):
        serve_with_faults(service)
        serve_while_the_bank_is_down(service)
        serve_late_webhooks(service)
        run_in_another_process(["status", url])
        assert service.client.get("/adverts/999").status_code == 404
        assert service.client.post("/webhooks/reviews", params={"ad": 999, "is_approved": True}).status_code == 404
        assert service.client.delete("/adverts/1").status_code == 409
        assert service.client.put("/adverts/1", json={"text": "Harp", "cents": 1}).status_code == 409

        [last] = service.submit(publishes(faults={"mail": "terminate"}))
        assert service.worker.wait(TIMEOUT_SECONDS) == 0
        assert service.phase("mail", last) == "accepted"

        check_adverts(service)
        check_mails_are_sent_once_or_uncertain(service)
    assert len(service.providers.killed) == 4
    assert service.providers.found >= {"reserve", "release"}
    assert service.providers.repeated >= {"charge", "refund"}


def test_sigterm_interrupts_an_effect_without_the_workers_handler(service: Service) -> None:
    edit("worker.py", "signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit())\n", "")
    journal.open("adverts.journal", create=True).close()

    with service.start("adverts.journal"):
        service.submit(publishes(faults={"reserve": "terminate"}))

        assert service.worker.wait(TIMEOUT_SECONDS) == -signal.SIGTERM
        assert len(service.j.unfinished()) == 1


def test_adverts_are_published_or_undone_once_despite_a_lossy_restore(
    service: Service, new_journal_location: Callable[[], str]
) -> None:
    original, restored = new_journal_location(), new_journal_location()
    journal.open(original, create=True, clock=clock).close()
    with service.start(original):
        waiting = service.submit(publishes(verdict="pending"), Plan(UNPAID, "withdrawn", verdict="pending"), expires())
        service.wait_for("review", waiting)
        run_in_another_process(["store", "backup", original, "backup"])
        serve_until_disaster(service, *waiting)

    # The operator's commands use the real time. By now, the deadlines in the backup are long overdue.
    service.set_hours_ago(0)
    restore_and_finish(service, restored)


def serve_with_faults(service: Service) -> None:
    """Take adverts that end in every way, while the worker is killed and the network loses messages."""
    untranslated = partial(Plan, declines="translate")
    numbers = service.submit(
        publishes(),
        publishes(faults={"reserve": "kill after", "translate": "lose request", "charge": "lose response"}),
        publishes(faults={"reserve": "lose request", "screen": "lose response", "charge": "kill after"}),
        publishes(faults={"translate": "lose response", "review": "lose response", "mail": "lose response"}),
        untranslated("reserve review charge", "done"),
        untranslated("reserve review charge refund release", "withdrawn", withdraws_during="charge"),
        Plan("", "reserve", declines="reserve", faults={"reserve": "lose response"}),
        card_is_declined(faults={"charge": "lose response", "release": "lose response"}),
        Plan("", "withdrawn", withdraws_during="reserve", faults={"reserve": "lose request"}),
        Plan("reserve release", "withdrawn", withdraws_during="reserve", faults={"reserve": "lose response"}),
        withdraws_during_charge(faults={"charge": "kill before", "refund": "kill after"}),  # The repeat charges.
        is_rejected(faults={"discard": "lose response", "release": "lose request"}),
        is_spam(),
    )
    service.wait_for("mail", numbers)


def serve_while_the_bank_is_down(service: Service) -> None:
    service.providers.down.add("bank")
    unpaid = service.submit(publishes(), publishes(), publishes())
    service.wait_until(lambda: len(service.providers.turned_away) >= 2)

    service.wait_for("mail", service.submit(is_rejected()))
    assert "done" not in map(service.ending, unpaid)

    service.providers.down.clear()
    service.wait_for("mail", unpaid)


def serve_late_webhooks(service: Service) -> None:
    """Send one webhook twice after the response, and another after the deadline."""
    approved, overdue = service.submit(publishes(verdict="pending"), expires())
    service.wait_for("review", [approved, overdue])
    service.send_webhook(approved, True)
    service.send_webhook(approved, True)
    service.wait_for("mail", [approved])

    service.set_hours_ago(0)
    service.wait_for("mail", [overdue])
    service.send_webhook(overdue, True)
    service.wait_for_consumer()


def serve_until_disaster(service: Service, approved: int, withdrawn: int, overdue: int) -> None:
    """End the three adverts that are in review in the backup, take new ones, and die in the middle of a charge."""
    service.send_webhook(approved, True)
    service.withdraw(withdrawn)
    new = service.submit(
        publishes(faults={"charge": "lose response", "mail": "lose request"}),
        card_is_declined(),
        withdraws_during_charge(faults={"refund": "lose response"}),
        is_rejected(),
        is_spam(),
    )
    service.wait_for("mail", [approved, withdrawn, *new])
    service.set_hours_ago(9)
    service.wait_for("mail", [overdue])

    # Nothing else is running now. Otherwise, the kill could come between a commit and its line in the log.
    service.wait_for_consumer()
    service.submit(publishes(faults={"charge": "kill after"}))
    assert service.worker.wait(TIMEOUT_SECONDS) == -signal.SIGKILL


def restore_and_finish(service: Service, location: str) -> None:
    """Follow the checklist, with the commands that it prints."""
    collect_logs()
    commands = [list(fill_in(command, location)) for command in read_checklist_commands()]
    restore, confirm, full_status, release, status, _acknowledge = commands
    run(restore)
    if location.startswith("postgresql:"):
        run(["store", "migrate", location])
    run(confirm)
    (report,) = cli.run_json(*full_status)
    check_losses(report)

    with service.start(location):
        resubmit(service, report["lost"])
        run_in_another_process(release)
        service.submit(publishes(), withdraws_during_charge())
        service.wait_for("mail", list(service.providers.plans))
        service.wait_for_consumer()

        check_mails_are_sent_once_or_uncertain(service)
        resolve_mails(service)
        check_adverts(service)
    for plan in service.providers.plans.values():
        assert plan.mails == [template_of(plan)], plan
    (report,) = cli.run_json(*full_status)
    assert report["not_redone"] == []
    run(status)


def collect_logs() -> None:
    Path("old").mkdir()
    for log in list(Path().glob("*.log")):
        log.rename("old" / log)


def run(command: list[str]) -> None:
    result = cli.run(*command)
    assert result.exit_code == 0, result.output


def run_in_another_process(command: list[str]) -> None:
    """Run an operator's command while this process has the journal open."""
    subprocess.run([sys.executable, "-m", "journal", *command], check=True)


def run_printed_command(start: str, url: str) -> None:
    scripts = [block.text for block in read_blocks(ROOT / "docs/guides/service.md") if block.language == "bash"]
    [command] = [line for script in scripts for line in script.splitlines() if line.startswith(start)]
    subprocess.run(["bash", "-c", command], env=os.environ | {"DATABASE_URL": url}, check=True)


def resubmit(service: Service, losses: list[Any]) -> None:
    """Go through the list of lost requests once, oldest first."""
    for loss in losses:
        ad, op_id = loss["name"], loss["op_id"]
        if loss["kind"] == "timer event":
            service.j.admin.fire_timer(ad, op_id, actor="operator", reason="lost in the restore")
        elif (key := f"{ad} started" if op_id == "started" else op_id) in service.requests:
            service.requests[key]()
        else:  # The consumer stores this event again.
            service.wait_until(partial(has_event, service.j, ad, op_id))


def resolve_mails(service: Service) -> None:
    """Decide each uncertain mail by the mail server's records, and resend those that it never got."""
    resolve = partial(service.j.admin.resolve, actor="operator", reason="checked")
    for number, plan in service.providers.plans.items():
        if not plan.mails:
            resolve(service.mail_key(number), journal.NotPerformed("not in the records"), resend=True)
        elif service.phase("mail", number) == "uncertain":
            resolve(service.mail_key(number), journal.Accepted(None))
    service.wait_for("mail", list(service.providers.plans))
    service.wait_until(lambda: not any(cursor.parked for cursor in service.j.admin.consumers()))


def check_losses(report: Any) -> None:
    """Check that the backup lacks each kind of request and effect."""
    op_ids = [loss["op_id"] for loss in report["lost"]]
    for part in ("started", "cancelled", "answered approval", "waiting@", "ended@", "done@", "undone@"):
        assert any(part in op_id for op_id in op_ids), part
    assert any(loss["kind"] == "timer event" for loss in report["lost"])
    key_parts = {part for effect in report["not_redone"] for part in json.loads(effect["key"])}
    assert key_parts >= {*STEPS.split(), "screen", "undo", "confirmation", "apology"}


def check_adverts(service: Service) -> None:
    assert service.providers.mistakes == []
    for number, plan in service.providers.plans.items():
        assert plan.done == plan.actions.split(), plan
        assert service.ending(number) == plan.ending, plan
        assert set(plan.faults) <= {"mail"}, "a planned fault hasn't happened"  # A kill can lose any mail.


def check_mails_are_sent_once_or_uncertain(service: Service) -> None:
    for number, plan in service.providers.plans.items():
        if plan.mails:
            assert plan.mails == [template_of(plan)], plan
        else:
            assert service.phase("mail", number) == "uncertain", plan


def template_of(plan: Plan) -> str:
    return "done" if plan.ending == "done" else "undone"
