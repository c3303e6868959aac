"""Run the adverts' own test, and check that it notices the mistakes that the guide to a service warns of."""

import asyncio
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from importlib import import_module
from pathlib import Path

import httpx
import pytest

import journal
from journal.testing import explore
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import ROOT, edit
from tests.support.threads import wait_until

EXAMPLE = ROOT / "docs/examples/adverts"


@pytest.fixture(autouse=True)
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    for name in ("BOARD", "AGENCY", "MODEL", "BANK", "MAILER"):
        monkeypatch.setenv(f"{name}_URL", "http://provider.test")
    with listings("guides/service.md", tmp_path):
        yield


def test_page_and_process_are_short() -> None:
    lines = (EXAMPLE / "adverts.py").read_text(encoding="utf-8").splitlines()

    assert len((ROOT / "docs/guides/service.md").read_text(encoding="utf-8").split()) <= 1600
    assert len(list(filter(None, lines))) <= 45


@pytest.mark.parametrize(
    "verdict", ["spam", *(pytest.param(each, marks=pytest.mark.slow(nightly=True)) for each in ("quick", "slow"))]
)
def test_copy_of_the_example_passes_its_own_test(verdict: str) -> None:
    shutil.copytree(EXAMPLE, "copy")
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "--disable-plugin-autoload", "-k", verdict]

    done = subprocess.run(command, cwd="copy", capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    "file, right, wrong, report",
    [
        ("adverts.py", "undo=Undo(refund, **BANK)", "undo=None", "{'charge'}"),
        ("adverts.py", "Undo(release, **BOARD)", 'Undo(release, provider="board")', "'undo', 'reserve'"),
        ("adverts.py", "permanent=Declined,", "", "a consumer is stuck"),
        ("providers.py", 'raise NotPerformed("not found")', "return None", "'step', 'reserve'"),
    ],
    ids=["no undo", "an undo without options", "no declines", "a lookup that returns None"],
)
def test_examples_test_notices_a_mistake(file: str, right: str, wrong: str, report: str) -> None:
    edit(file, right, wrong)
    scenario = partial(import_module("test_adverts").scenario, [], "spam" if "release" in right else "quick")

    with pytest.raises(AssertionError) as caught:
        explore(scenario, surprises=1, state=import_module("adverts").adverts.reducer)

    assert report in str(caught.value)


def test_banks_402_with_an_unlisted_code_is_a_decline(monkeypatch: pytest.MonkeyPatch) -> None:
    def answer(request: httpx.Request) -> httpx.Response:
        if request.url.path == "/charge":
            return httpx.Response(402, json={"error": "stolen_card"})
        return httpx.Response(200, json={"id": "fine"})

    monkeypatch.setattr("providers.client", httpx.Client(transport=httpx.MockTransport(answer)))
    guide = import_module("adverts")
    with journal.open(":memory:", state=guide.adverts.reducer) as j:
        guide.adverts.run(j, "1", guide.Advert("Piano", 900))
        guide.adverts.answer(j, "1", "approval")
        advert = guide.adverts.run(j, "1", guide.Advert("Piano", 900))

    assert (advert.status, advert.step) == ("undone", "charge")


def convert_to_asyncio() -> None:
    """Make the changes that the page lists for asyncio."""
    edit("providers.py", "def post(", "async def post(")
    edit("providers.py", "def find(", "async def find(")
    edit("providers.py", "http.send(client, request)", "(await http.send_async(client, request))")
    edit("providers.py", "client.get(", "await client.get(")
    edit("adverts.py", " post(", " await post(")
    process = Path("adverts.py")
    process.write_text(re.sub(r"(?m)^def ", "async def ", process.read_text(encoding="utf-8")), encoding="utf-8")


def test_withdrawn_advert_is_undone_with_asyncio(monkeypatch: pytest.MonkeyPatch) -> None:
    convert_to_asyncio()
    guide = import_module("adverts")
    adverts, paths = guide.adverts, []

    def answer(request: httpx.Request) -> httpx.Response:
        paths.append(request.url.path)
        if request.url.path == "/reserve":
            raise httpx.ReadTimeout("Only the lookup can tell that this has arrived.")
        return httpx.Response(200, json={"id": "fine"})

    async def wait_for(j: journal.AsyncJournal, status: str) -> None:
        await asyncio.to_thread(wait_until, lambda: adverts.get(j.sync, "1").status == status)

    async def serve() -> None:
        async with journal.open_async(":memory:", state=adverts.reducer, run_timeout=30) as j, adverts.consumer(j):
            await adverts.start(j, "1", guide.Advert("Piano", 900))
            await wait_for(j, "waiting")
            await adverts.cancel(j, "1")
            await wait_for(j, "undone")

    monkeypatch.setattr("providers.client", httpx.AsyncClient(transport=httpx.MockTransport(answer)))
    asyncio.run(serve())

    actions = [path for path in paths if not path.startswith(("/requests/", "/mail/"))]
    assert actions == ["/reserve", "/translate", "/screen", "/review", "/discard", "/release"]
