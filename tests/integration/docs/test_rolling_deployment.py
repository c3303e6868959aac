"""Add the saga guide's step to the production service while it runs, roll the release back, and deploy it again."""

import contextlib
import shutil
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

import journal
from tests.integration.docs.advert_providers import PROVIDERS, UNDOES, Plan, Providers
from tests.integration.docs.listings import apply_diffs, listings
from tests.integration.docs.pages import edit
from tests.integration.docs.processes import python, serve
from tests.support import cli
from tests.support.platforms import needs_signals
from tests.support.threads import wait_until

pytestmark = needs_signals

PAGE = "guides/sagas.md"
OLD, NEW = "old/worker.py", "worker.py"
PLAIN = "reserve translate review charge"
FEATURED = "reserve feature translate review charge"


class Deployment(contextlib.ExitStack):
    """The new release's web process, and workers of either release, which are restarted when a provider kills them."""

    def __init__(self, url: str, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.url = url
        self.providers = Providers(self.withdraw, self.send_webhook)
        self.workers: dict[str, subprocess.Popen[str]] = {}
        self._monkeypatch = monkeypatch

    def start_web(self) -> None:
        _, self.client = self.enter_context(serve("web:api"))

    def start(self, release: str) -> None:
        for name, url in self.providers.urls_for_next_worker().items():
            self._monkeypatch.setenv(name, url)
        self.workers[release] = self.enter_context(python(release))
        self.providers.workers.append(self.workers[release])

    def kill(self, release: str) -> None:
        worker = self.workers.pop(release)
        worker.kill()
        worker.wait()

    def submit(self, route: str, plan: Plan) -> int:
        number = len(self.providers.plans) + 1
        self.providers.plans[number] = plan
        self.client.put(f"/{route}/{number}", json={"text": "Piano", "cents": number}).raise_for_status()
        return number

    def withdraw(self, number: int) -> None:
        self.client.delete(f"/adverts/{number}").raise_for_status()

    def send_webhook(self, number: int, is_approved: bool) -> None:
        params: dict[str, str | bool] = {"ad": f"advert-{number}", "is_approved": is_approved}
        self.client.post("/webhooks/reviews", params=params).raise_for_status()

    def wait_until(self, condition: Callable[[], object]) -> None:
        def restart_and_check() -> object:
            for release, worker in self.workers.items():
                if worker.poll() is not None:
                    assert worker in self.providers.killed, "a worker has ended by itself"
                    self.start(release)
            return condition()

        wait_until(restart_and_check, is_expensive=True)

    def check_books(self, *numbers: int) -> None:
        """Wait until the adverts have ended, and compare what the providers have done with their plans."""
        for number in numbers:
            plan = self.providers.plans[number]
            self.wait_until(partial(self._has_status, number, "published" if plan.ending == "published" else "undone"))
            assert plan.done == plan.actions.split(), f"advert {number}"
            assert not plan.faults
        assert not self.providers.mistakes

    def wait_for_advice(self, number: int, error: str) -> str:
        """Return what `journal status` prints about an advert's steps, once they have failed with the given error."""

        def read_advice() -> str:
            output = cli.run("status", self.url, "--stream", f"advert-{number}").stdout
            return output.partition("Consumer 'steps'")[2]

        self.wait_until(lambda: error in read_advice())
        return read_advice()

    def follow(self, advice: str, command: str) -> None:
        result = cli.run(*cli.printed_command(advice, command))
        assert result.exit_code == 0, result.output

    def _has_status(self, number: int, status: str) -> bool:
        return bool(self.client.get(f"/adverts/{number}").json()["status"] == status)


@pytest.fixture
def deployment(postgres_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Deployment]:
    """Write the old release to `old`, and the new one to the working directory."""
    monkeypatch.setenv("DATABASE_URL", postgres_url)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setitem(PROVIDERS, "feature", "board")
    monkeypatch.setitem(PROVIDERS, "unfeature", "board")
    monkeypatch.setitem(UNDOES, "unfeature", "feature")
    journal.open(postgres_url, create=True).close()
    with listings(PAGE, tmp_path):
        # The providers answer in order of arrival, so a lookup never overtakes the request that it asks about.
        edit("database.py", "grace=60,", "grace=0.1,")
        edit("worker.py", "concurrency=64", "concurrency=64, retry=Retry(initial=0.05, maximum=0.2)")
        edit("worker.py", "import httpx\n", "import httpx\nfrom journal import Retry\n")
        shutil.copytree(".", "old")
        apply_diffs(PAGE)
        for name in ("process.py", "web.py"):
            edit(name, "from adverts import", "from adverts import SubmittedAsFeatured\nfrom adverts import")
        created = Deployment(postgres_url, monkeypatch)
        with created.providers, created.providers.running(), created:
            yield created


def test_no_step_or_undo_is_lost_in_a_rolling_deployment_or_a_rollback(deployment: Deployment) -> None:
    deployment.start(OLD)
    deployment.start_web()

    roll_out(deployment)
    roll_back_and_deploy_again(deployment)

    deployment.check_books(*deployment.providers.plans)
    assert len(deployment.providers.killed) == 3


def roll_out(deployment: Deployment) -> None:
    plain, featured = partial(deployment.submit, "adverts"), partial(deployment.submit, "featured-adverts")
    undone = f"{FEATURED} refund discard unfeature release"
    waiting = [
        featured(Plan(FEATURED, "published", faults={"feature": "kill after"})),
        featured(Plan(undone, "withdrawn", withdraws_during="charge", faults={"unfeature": "kill after"})),
        featured(Plan("reserve feature unfeature release", "withdrawn", withdraws_during="feature")),
        featured(Plan("", "withdrawn")),
    ]
    deployment.withdraw(waiting[-1])
    refunded = f"{PLAIN} refund discard release"

    deployment.check_books(
        plain(Plan(refunded, "withdrawn", withdraws_during="charge", faults={"refund": "kill after"}))
    )
    assert [deployment.providers.plans[number].done for number in waiting] == [[]] * 4

    deployment.start(NEW)  # It has to take over from the old worker, which keeps running.
    deployment.wait_until(lambda: len(deployment.providers.killed) >= 2)
    # The old worker may have taken the consumer back after that kill. It won't hand it over for an event that it can
    # decode, even if its `steps` fails there.
    deployment.kill(OLD)
    deployment.check_books(*waiting)


def roll_back_and_deploy_again(deployment: Deployment) -> None:
    plain, featured = partial(deployment.submit, "adverts"), partial(deployment.submit, "featured-adverts")
    in_review = ["reserve", "feature", "translate", "review"]
    begun = featured(Plan(f"{' '.join(in_review)} discard unfeature release", "withdrawn", verdict="pending"))
    deployment.wait_until(lambda: deployment.providers.plans[begun].done == in_review)

    deployment.start(OLD)
    deployment.kill(NEW)
    deployment.withdraw(begun)
    fresh = featured(Plan(FEATURED, "published"))
    deployment.check_books(plain(Plan(PLAIN, "published")))

    advice = deployment.wait_for_advice(fresh, "stored name 'SubmittedAsFeatured'")
    deployment.follow(advice, "park")
    assert [deployment.providers.plans[number].done for number in (begun, fresh)] == [in_review, []]

    assert "a process that can decode the event" in cli.run("status", deployment.url).stdout
    deployment.start(NEW)
    deployment.kill(OLD)
    deployment.check_books(begun)
    parked = cli.run("status", deployment.url, "--stream", f"advert-{fresh}").stdout
    deployment.follow(parked.partition("An event is parked")[2], "retry")
    deployment.check_books(fresh)
