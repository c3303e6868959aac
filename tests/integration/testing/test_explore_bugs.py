"""`explore` fails for a bug in an effect, even if the process would otherwise end in an orderly way."""

import asyncio
from collections.abc import Callable
from datetime import timedelta
from email import message_from_string
from typing import Any

import httpx
import pytest

from journal import AsyncJournal, Intent, Journal, NotPerformed
from journal.contrib import http, smtp
from journal.testing import AsyncWork, Work, explore
from tests.support.postgres import free_port
from tests.support.stubs import raising

CONTINUES: dict[str, Any] = {"idempotent": False, "on_uncertain": "continue"}
GIVES_UP: dict[str, Any] = {"reconcile": raising(NotPerformed("no")), "give_up_after": timedelta(days=3)}


class NoSuchMailbox(LookupError):
    pass


class Unreachable(NotPerformed, LookupError):
    pass


def caused_by(cause: Exception, error: Exception) -> Exception:
    error.__cause__ = cause
    return error


def explore_mail(run: Callable[[], object], **options: Any) -> None:
    def scenario(j: Journal, work: Work) -> None:
        j.append("order-1", "placed", op_id="place")
        work(lambda _: [Intent("mail", run, **options)])

    explore(scenario, surprises=1)


@pytest.mark.parametrize("options", [CONTINUES, GIVES_UP], ids=["continue", "deadline"])
@pytest.mark.parametrize("bug", [AttributeError, KeyError, IndexError, NameError, TypeError, AssertionError])
def test_step_that_always_crashes_fails(bug: type[Exception], options: dict[str, Any]) -> None:
    with pytest.raises(AssertionError, match=rf"mail raises {bug.__name__}\('oops'\)") as failure:
        explore_mail(raising(bug("oops")), **options)

    assert type(failure.value.__cause__) is bug


def test_crash_in_a_lookup_fails() -> None:
    with pytest.raises(AssertionError, match=r"(?s)^KeyError: 'id'.*the lookup of mail raises.*looks like a bug"):
        explore_mail(lambda: "sent", reconcile=raising(KeyError("id")), on_uncertain="continue")


def test_crash_in_give_up_if_fails_although_it_ends_later() -> None:
    def scenario(j: Journal, work: Work) -> None:
        def is_unwanted() -> bool:
            return j.head() > head or bool(settings["is_muted"])

        settings: dict[str, bool] = {}
        j.append("order-1", "placed", op_id="place")
        j.schedule("order-1", "expired", op_id="deadline", after=timedelta(days=1))
        head = j.head()
        mail = Intent("mail", lambda: "sent", give_up_if=is_unwanted, **CONTINUES)
        work(lambda event: [mail] if event.data == "placed" else [])

    with pytest.raises(AssertionError, match=r"(?s)^KeyError: 'is_muted'.*the give_up_if of mail raises"):
        explore(scenario, surprises=1)


def test_crash_in_a_mock_transport_fails() -> None:
    with httpx.Client(transport=httpx.MockTransport(raising(KeyError("to")))) as client:
        request = client.build_request("POST", "https://mail.example/messages")

        with pytest.raises(AssertionError, match=r"^KeyError: 'to'"):
            explore_mail(lambda: http.send(client, request).status_code, **CONTINUES)


@pytest.mark.parametrize("bug", [AssertionError, AttributeError])
def test_bug_that_the_mail_helper_wraps_fails(bug: type[Exception]) -> None:
    message = message_from_string("From: shop@example.org\nTo: ann@example.org\n\nThanks")

    with pytest.raises(AssertionError, match="too late") as failure:
        explore_mail(lambda: smtp.send(raising(bug("too late")), message), **GIVES_UP)

    assert type(failure.value.__cause__) is bug


def test_outage_that_the_mail_helper_wraps_passes() -> None:
    message = message_from_string("From: shop@example.org\nTo: ann@example.org\n\nThanks")

    explore_mail(lambda: smtp.send(raising(ConnectionRefusedError()), message), **GIVES_UP)


def test_assertion_that_the_http_helper_wraps_fails() -> None:
    def refuse(request: httpx.Request) -> None:
        raise httpx.ConnectError("no route", request=request) from AssertionError("too late")

    with httpx.Client(trust_env=False, event_hooks={"request": [refuse]}) as client:
        request = client.build_request("POST", f"http://127.0.0.1:{free_port()}")

        with pytest.raises(AssertionError, match=r"^too late"):
            explore_mail(lambda: http.send(client, request).status_code, **GIVES_UP)


def test_crash_in_a_task_group_of_an_async_effect_fails() -> None:
    async def render() -> None:
        raise NameError("template")

    async def mail() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(render())

    async def scenario(j: AsyncJournal, work: AsyncWork) -> None:
        await j.append("order-1", "placed", op_id="place")
        await work(lambda _: [Intent("mail", mail, **CONTINUES)])

    with pytest.raises(AssertionError, match=r"^NameError: template"):
        explore(scenario, surprises=1)


@pytest.mark.parametrize(
    "error, options",
    [
        (caused_by(AssertionError("no address"), ConnectionError()), {}),
        (ExceptionGroup("tasks", [TimeoutError(), AssertionError("no address")]), {}),
        (AssertionError("no address"), {"not_performed": Exception}),
    ],
    ids=["wrapped", "group", "catch-all"],
)
def test_assertion_of_a_fake_cannot_be_hidden(error: Exception, options: dict[str, Any]) -> None:
    with pytest.raises(AssertionError, match=r"^no address"):
        explore_mail(raising(error), **GIVES_UP, **options)


@pytest.mark.parametrize(
    "error, options",
    [
        (NoSuchMailbox(), {"permanent": NoSuchMailbox}),
        (NoSuchMailbox(), {"not_performed": [LookupError]}),
        (AssertionError(), {"permanent": AssertionError}),
        (Unreachable(), {}),
        (caused_by(AssertionError("an SDK's own check"), NotPerformed()), {}),
        (caused_by(KeyError("host"), ConnectionError()), {}),
        (ExceptionGroup("tasks", [TimeoutError(), Unreachable()]), {}),
    ],
    ids=["permanent", "not-performed", "assertion", "subclass", "translated assertion", "translated", "group"],
)
def test_declared_or_ordinary_failure_passes(error: Exception, options: dict[str, Any]) -> None:
    explore_mail(raising(error), **GIVES_UP, **options)
