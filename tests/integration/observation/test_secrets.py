"""Plants a marker in each kind of secret, provokes failures, and searches everything that the library writes."""

import asyncio
import json
import logging
import smtplib
from collections.abc import Callable
from email.message import EmailMessage
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote, quote_plus

import httpx
import psycopg
import pytest
import sqlalchemy as sa
from prometheus_client import CollectorRegistry, generate_latest

import journal
from journal import Committed, EffectUnresolvedError, Intent, NotPerformed, Retry
from journal.contrib import http, smtp
from journal.contrib.prometheus import JournalCollector
from journal.contrib.vault import Vault
from tests.integration.observation.telemetry import Telemetry
from tests.integration.ui.support import mounted
from tests.support import cli
from tests.support.postgres import free_port
from tests.support.threads import wait_until
from tests.support.vaults import NEW_KEY

MARKER = "7319508642731"  # Digits survive every escape. So many do not appear in a time or an ID by chance.
SECRET = f"hush-{MARKER}"
AWKWARD = f"it's \"é\\ \n/{MARKER}"
URL = f"https://{SECRET}:{SECRET}@api.example/hooks/it's/{SECRET}?code={SECRET}#{SECRET}"
PAGES = ("", "effects?all=1", 'effect?key="notify"')
ONCE = Retry(stuck_after=1, initial=3_600)


class Site:
    """A journal with all of its outputs turned on."""

    def __init__(self, path: Path, caplog: pytest.LogCaptureFixture) -> None:
        self.path, self._caplog, self._telemetry = path, caplog, Telemetry()
        self.options: dict[str, Any] = {
            "logger": self._telemetry.logger(),
            "redact": lambda text: text.replace(f"Ada {MARKER}", "a user"),
        }

    def run(self, function: Callable[[], object], lookup: Callable[[], object] | None = None) -> None:
        """Run a failing effect under `recover` and then in a consumer, which repeats it unless it has a lookup."""

        def intents(_: Committed) -> list[Intent]:
            return [Intent("notify", function, reconcile=lookup, idempotent=False if lookup else "forever")]

        with journal.open(self.path, create=True, **self.options) as j:
            j.append("orders", 1, op_id="a")
            assert MARKER not in str(j.recover(0, intents=intents).stopped)
            with j.consumer("work", intents=intents, start="beginning", retry=ONCE):
                wait_until(lambda: "consumer_stuck" in self._caplog.text)

    def check(self, kept: str) -> None:
        """Check that no output has the marker, and that the failure is still reported with `kept`."""
        registry = CollectorRegistry()
        with journal.open(self.path, create=True) as j, mounted(j) as client:
            registry.register(JournalCollector(j))
            pages = [client.get(page).raise_for_status().text for page in PAGES]
            metrics = generate_latest(registry).decode()
        commands = [("status",), ("effects",), ("log", "--json"), ("show", "notify"), ("show", "notify", "--json")]
        reports = {
            "log": "".join(repr(vars(record)) + record.getMessage() for record in self._caplog.records),
            "commands": "".join(cli.run(name, self.path, *rest).output for name, *rest in commands),
            "pages": "".join(pages),
            "files": (self.path / "data.mdb").read_bytes().decode("latin-1"),
        }
        others = {
            "spans": "".join(str(span.status.description) for span in self._telemetry.spans),
            "attributes": "".join(repr(span.attributes) + repr(span.events) for span in self._telemetry.spans),
            "metrics": metrics,
        }
        assert [name for name, text in (reports | others).items() if MARKER in text] == []
        assert [name for name, text in reports.items() if kept not in text] == []


@pytest.fixture
def site(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> Site:
    caplog.set_level(logging.INFO)
    return Site(tmp_path / "journal", caplog)


@pytest.fixture
def vault(tmp_path: Path) -> Vault:
    vault = Vault(sa.create_engine(f"sqlite:///{tmp_path}/keys.db", poolclass=sa.NullPool), [NEW_KEY])
    vault.install()
    vault.create("ann")
    return vault


def answering(status: int, location: str = "") -> httpx.Client:
    def answer(request: httpx.Request) -> httpx.Response:
        text = f"no route {request.url.path}, and no code {request.url.params.get('code')}"
        return httpx.Response(status, headers={"Location": location}, text=text)

    return httpx.Client(transport=httpx.MockTransport(answer), headers={"Authorization": f"Token {SECRET}"})


@pytest.mark.parametrize(
    "status, location",
    [(500, ""), (404, ""), (302, URL), (303, f"next {SECRET}"), (307, f"/next?code={SECRET}")],
    ids=["500", "404", "302", "303", "307"],
)
@pytest.mark.parametrize("uses_helper", [True, False])
def test_url_of_a_failed_request_is_masked(site: Site, status: int, location: str, uses_helper: bool) -> None:
    def notify() -> None:
        with answering(status, location) as client:
            if uses_helper:
                http.send(client, client.build_request("POST", URL))
            client.post(URL).raise_for_status()

    site.run(notify)
    site.check("api.example")


@pytest.mark.parametrize("status", [302, 404, 500])
def test_exception_from_send_names_only_the_host(status: int) -> None:
    def notify() -> None:
        with answering(status, URL) as client:
            http.send(client, client.build_request("POST", URL))

    with journal.open(":memory:") as j, pytest.raises(EffectUnresolvedError) as caught:
        j.effect("notify", run=notify)

    error = caught.value.__cause__
    assert isinstance(error, httpx.HTTPStatusError)
    assert error.response.status_code == status
    assert "from api.example" in str(error)
    assert MARKER not in str(error)


@pytest.mark.parametrize(
    "text",
    [
        f"cannot connect to {URL}",
        f"wss://api.example?{SECRET}",
        f"https://{MARKER}:pa#ss@api.example/",
        json.dumps({"url": URL}).replace("/", "\\/"),
        f"Max retries exceeded with url: /hooks/{SECRET} (Caused by a timeout)",
        f"Cannot POST /hooks/{SECRET}",
        f"no route to hooks?code={SECRET}",
        f"Illegal header value b'{SECRET}\\n'",
        f"{{'Authorization': 'Token {SECRET}', 'Cookie': 'session={SECRET}'}}",
    ],
)
def test_url_or_header_in_a_chained_exception_is_masked(
    site: Site, caplog: pytest.LogCaptureFixture, text: str
) -> None:
    def notify() -> None:
        raise NotPerformed("no connection") from ExceptionGroup("all failed", [httpx.ConnectError(text)])

    site.run(notify)
    site.check("no connection")
    assert "ConnectError" in caplog.text


@pytest.mark.parametrize("credential", [f"Bearer {SECRET}", f"ann:{SECRET}", f"session={SECRET}; theme=dark"])
def test_token_within_a_revealed_text_is_masked(site: Site, vault: Vault, credential: str) -> None:
    sealed = vault.seal("ann", credential)

    def notify() -> None:
        vault.reveal(sealed)
        raise NotPerformed(f"{SECRET} has expired")

    site.run(notify)
    site.check("has expired")


def test_smtp_password_is_masked(site: Site, vault: Vault) -> None:
    password = vault.seal("ann", SECRET)

    def connect() -> smtplib.SMTP:
        raise smtplib.SMTPAuthenticationError(535, vault.reveal(password).encode() + b" is wrong for shop")

    message = EmailMessage()
    message["From"], message["To"] = "shop@example.org", "ann@example.org"
    site.run(lambda: smtp.send(connect, message))
    site.check("is wrong for")


def test_postgresql_password_is_masked(site: Site) -> None:
    url = f"postgresql://shop:{SECRET}@127.0.0.1:{free_port()}/shop"

    def count() -> None:
        try:
            psycopg.connect(url)
        except psycopg.Error as error:
            raise RuntimeError(f"cannot read {url}") from error

    site.run(count)
    site.check("cannot read postgresql://shop:***@127.0.0.1")
    output = cli.run("status", url).output
    assert "127.0.0.1" in output
    assert MARKER not in output


@pytest.mark.parametrize(
    "text, show",
    [
        pytest.param(AWKWARD, str, id="plain"),
        pytest.param(AWKWARD, repr, id="repr"),
        pytest.param(AWKWARD, lambda text: repr(text.encode()), id="bytes"),
        pytest.param(f"{SECRET}\n", str.strip, id="stripped"),
        pytest.param(f"{'long ' * 100}{SECRET * 10_000}", str, id="long"),
        pytest.param(f"password=two {SECRET}", str, id="overlaps a pattern"),
        pytest.param("https://api.example", lambda base: f"{base}/{SECRET}", id="starts a URL"),
        pytest.param(AWKWARD, json.dumps, id="JSON"),
        pytest.param(AWKWARD, ascii, id="ascii"),
        pytest.param(AWKWARD, quote, id="quote"),
        pytest.param(AWKWARD, quote_plus, id="quote_plus"),
        pytest.param(AWKWARD, lambda text: repr(json.dumps(text).encode()), id="escaped twice"),
        pytest.param(f"it's {SECRET}", lambda text: repr(f'"{text}"'), id="both quotes"),
    ],
)
def test_revealed_text_is_masked(site: Site, vault: Vault, text: str, show: Callable[[str], str]) -> None:
    sealed = vault.seal("ann", text)

    def log_in() -> None:
        raise ValueError(f"refused {show(vault.reveal(sealed))}")

    site.run(log_in)
    site.check("ValueError: refused")


@pytest.mark.parametrize("place", ["step", "nested effect", "lookup", "hook", "hook with the cause"])
def test_revealed_text_is_masked_in_the_errors_of_related_code(
    site: Site, vault: Vault, caplog: pytest.LogCaptureFixture, place: str
) -> None:
    sealed = vault.seal("ann", SECRET)

    def refuse() -> None:
        raise ValueError(f"refused {vault.reveal(sealed)}")

    def report(error: BaseException) -> None:
        raise OSError(f"cannot report {error.__cause__ or error}")

    with journal.open(":memory:") as other:
        match place:
            case "step":
                site.run(lambda: other.step("inner", refuse))
            case "nested effect":
                site.run(lambda: other.effect("inner", run=refuse, reconcile=refuse))
            case "lookup":
                site.run(lambda: 1 / 0, refuse)
            case "hook":
                site.options["on_error"] = report
                site.run(refuse)
            case "hook with the cause":
                site.options["on_error"] = report
                site.run(refuse, refuse)
    site.check("Error")
    assert "refused ***" in caplog.text


def test_revealed_texts_of_concurrent_async_calls_are_masked(site: Site, vault: Vault) -> None:
    logins = {key: vault.seal("ann", f"{key}-{MARKER}") for key in ("notify", "charge")}
    barrier = asyncio.Barrier(len(logins))

    async def refuse(key: str) -> None:
        login = vault.reveal(logins[key])
        await barrier.wait()
        raise ValueError(f"refused {key} for {login}")

    async def call(j: journal.AsyncJournal, key: str) -> None:
        with pytest.raises(EffectUnresolvedError, match=rf"refused {key} for \*\*\*"):
            await j.effect(key, run=partial(refuse, key))

    async def main() -> None:
        async with journal.open_async(site.path, create=True, **site.options) as j:
            await asyncio.gather(*(call(j, key) for key in logins))

    asyncio.run(main())
    site.check("refused notify for")


def test_redact_applies_to_every_output(site: Site) -> None:
    def notify() -> None:
        raise ValueError(f"refused Ada {MARKER}") from OSError(f"no mailbox for Ada {MARKER}")

    site.run(notify)
    site.check("refused a user")


@pytest.mark.parametrize("repeats", [1, 1_000])
def test_exception_cannot_forge_a_log_line(site: Site, caplog: pytest.LogCaptureFixture, repeats: int) -> None:
    hostile = "forged\nforged\rforged\x1b[2Jforged\u2028forged\x85" * repeats

    def mail() -> None:
        raise ValueError(hostile) from ExceptionGroup(hostile, [OSError(hostile) for _ in range(3)])

    site.run(mail)

    lines = [line for record in caplog.records for line in record.getMessage().split("\n")]
    assert all(line.isprintable() for line in lines)
    assert all(getattr(record, "error", "").isprintable() for record in caplog.records)
    traceback = next(vars(record)["traceback"] for record in caplog.records if "traceback" in vars(record))
    assert "forged\\nforged" in traceback
    assert all(
        line.startswith(("  ", "Traceback", "The above", "ValueError", "ExceptionGroup"))
        for line in traceback.split("\n")
        if line
    )
