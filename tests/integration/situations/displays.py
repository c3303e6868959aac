"""Reads `j.admin`, the command line and the pages as an operator would, and takes the actions that they offer."""

import contextlib
import json
import os
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from html.parser import HTMLParser
from pathlib import Path
from types import SimpleNamespace
from unittest import mock
from urllib.parse import urlencode
from xml.etree.ElementTree import Element, TreeBuilder

from starlette.testclient import TestClient
from typer.testing import CliRunner, Result

import journal
from journal._ops.reports.remedy_commands import command_for
from journal.admin import Problem, Remedy
from journal.cli.app import app
from journal.cli.location import location, shell_location
from journal.ui import create_app
from tests.integration.situations.service import NAME, Service

OPERATOR = "olga"
_REASON = "checked with the provider"
_QUERIES = ("describe_effect", "outbox", "duplicates")
_NEXT_FORMS = {
    "resolve": ".//*[@id='actions']//form",
    "resolve_group": ".//*[@id='effects']//form",
    "dismiss_stream": ".//*[@id='actions']//form",
    "resend_stream": ".//*[@id='actions']//form",
    "move_cursor": ".//*[@id='actions']//form",
    "confirm_restored": ".//*[@id='pass-logged']//form",
}
"""Where to find the form that completes an action, on the page to which its remedy leads."""


@dataclass(frozen=True)
class Offer:
    """A remedy, a command or a form. `take` uses it as it's shown, and fails if it's refused."""

    command: str
    take: Callable[[], object]


@dataclass(frozen=True)
class Shown:
    """What a display shows.

    Attributes:
        problems: The reason, consumer and count of each problem, and the text that describes it.
        text: All that the operator can read.
        headline: The summary at the top. `j.admin` and the views of one stream have none.
    """

    needs_operator: bool
    problems: list[tuple[str, str | None, int, str]]
    offers: list[Offer]
    text: str = ""
    headline: str | None = None


def _squeeze(text: str) -> str:
    return " ".join(text.split())


def list_problems(service: Service, stream: str | None) -> list[Problem]:
    if stream is None:
        return list(service.j.admin.status().problems)
    return [problem for cursor in service.j.admin.consumers(stream=stream) for problem in cursor.problems]


def read_admin(service: Service, stream: str | None) -> Shown:
    problems = list_problems(service, stream)
    needs_operator = any(each.needs_operator for each in problems)
    if stream is None:
        assert service.j.admin.status().needs_operator == needs_operator
    listed = [
        (each.reason, each.consumer, each.count, f"{each.error} {each.provider!r} {each.stream}") for each in problems
    ]
    offers = [
        Offer(_command_for(service, remedy), partial(_apply, service, remedy))
        for each in problems
        for remedy in each.remedies
    ]
    purposes = [remedy.purpose for each in problems for remedy in each.remedies]
    return Shown(needs_operator, listed, offers, " ".join([*(each.advice for each in problems), *purposes]))


def _command_for(service: Service, remedy: Remedy) -> str:
    return command_for(remedy, shell_location(location(str(service.location))))


def _apply(service: Service, remedy: Remedy) -> None:
    method = getattr(service.j.admin, remedy.action, None)
    arguments = dict(remedy.arguments)
    if method is None:  # Only the command line and the pages have this action.
        _paste(service, _command_for(service, remedy))
        return
    if remedy.action not in _QUERIES:
        arguments |= {"actor": OPERATOR, "reason": remedy.reason or _REASON}
    if remedy.action == "resolve":
        outcomes = {"not-performed": journal.NotPerformed(_REASON), "uncertain": journal.Uncertain()}
        accepted = journal.Accepted(arguments.pop("result", None))
        arguments["outcome"] = (outcomes | {"as-found": "as-found"}).get(remedy.outcome or "", accepted)
    if "logs" in arguments:
        arguments["logs"] = list(Path().glob(arguments["logs"]))
    assert method(**arguments) is not False, remedy


def _invoke(service: Service, *arguments: str) -> Result:
    """Run a command on the service's own handle, because a process can open a journal only once."""
    shared = SimpleNamespace(open=lambda *_, **__: contextlib.nullcontext(service.j))
    with mock.patch("journal.cli.opening.journal", shared):
        answers = f"yes\n{_REASON}\nnull\n" * 3
        return CliRunner().invoke(app, arguments, input=answers, env={"LOGNAME": OPERATOR}, catch_exceptions=False)


def _paste(service: Service, command: str) -> str:
    words = [
        str(each)
        for word in shlex.split(os.path.expandvars(command))[1:]
        for each in (Path().glob(word) if "*" in word else [word])
    ]
    result = _invoke(service, *words)
    # These queries exit with 1 if they have found something that needs an operator.
    has_findings = result.exit_code == 1 and words[:2] == ["store", "outbox"]
    assert result.exit_code == 0 or has_findings, f"{command}\n{result.output}"
    return result.output


def command_line_offer(service: Service, remedy: Remedy) -> Offer:
    """Return the command that `status` prints for a remedy."""
    command = _command_for(service, remedy)
    return Offer(command, partial(_paste, service, command))


def read_command_line(service: Service, stream: str | None) -> Shown:
    arguments = ["status", str(service.location), *([f"--stream={stream}"] if stream else [])]
    result, as_json = _invoke(service, *arguments), _invoke(service, *arguments, "--json")
    assert result.exit_code == as_json.exit_code < 2, result.output
    report = json.loads(as_json.stdout)
    problems = report["problems"] if stream is None else [p for each in report["cursors"] for p in each["problems"]]
    sections = [_squeeze(section) for section in re.split(r"\n(?=\S)", result.stdout.partition("\n\n")[2])]
    listed = [
        (each["reason"], each["consumer"], each["count"], " ".join(s for s in sections if each["summary"][1:] in s))
        for each in problems
    ]

    commands = re.findall(r"^ +(journal .*)", result.stdout, re.MULTILINE)
    offers = [Offer(command, partial(_paste, service, command)) for command in commands]
    headline = None if stream else _squeeze(result.stdout.partition("\n\n")[0])
    return Shown(result.exit_code == 1, listed, offers, _squeeze(result.stdout), headline)


class _Page(HTMLParser):
    """Turns a page into a tree that can be searched with XPath."""

    _VOID = ("br", "hr", "img", "input", "link", "meta", "wbr")

    def __init__(self) -> None:
        super().__init__()
        self.tree = TreeBuilder()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tree.start(tag, {name: value or "" for name, value in attrs})
        if tag in self._VOID:
            self.tree.end(tag)

    def handle_endtag(self, tag: str) -> None:
        self.tree.end(tag)

    def handle_data(self, data: str) -> None:
        self.tree.data(data)


def _get(client: TestClient, url: str) -> Element:
    response = client.get(url)
    assert response.status_code == 200, f"{url}\n{response.text}"
    page = _Page()
    page.feed(response.text)
    return page.tree.close()


def _text_of(element: Element) -> str:
    return _squeeze("".join(element.itertext()))


def _browser(service: Service) -> TestClient:
    application = create_app(service.j, authorize=lambda _: OPERATOR, allow_writes=True)
    return TestClient(application, "http://localhost", headers={"Origin": "http://localhost"}, follow_redirects=False)


def read_page(service: Service, path: str, **query: str) -> str:
    """Return the text of any page."""
    return _text_of(_get(_browser(service), f"{path}?{urlencode(query)}"))


def read_pages(service: Service, stream: str | None) -> Shown:
    client = _browser(service)
    page = _get(client, f"/consumer?{urlencode({'name': NAME, 'stream': stream})}" if stream else "/")
    listed = [
        (each.attrib["data-reason"], each.get("data-consumer") or None, int(each.attrib["data-count"]), _text_of(each))
        for each in page.iterfind(".//*[@data-reason]")
    ]
    offers = [
        Offer(each.attrib["data-command"], partial(_use, service, client, each))
        for each in page.iterfind(".//*[@data-remedy]")
    ]
    if stream:
        return Shown(
            any("stuck" in each.attrib["class"] for each in page.iterfind(".//*[@data-reason]")),
            listed,
            offers,
            _text_of(page),
        )
    (headline,) = (each for each in page.iter() if "headline" in each.get("class", "").split())
    return Shown("failed" in headline.attrib["class"], listed, offers, _text_of(page), _text_of(headline))


def _use(service: Service, client: TestClient, remedy: Element) -> None:
    if remedy.tag != "form":
        _paste(service, "".join(remedy.findall(".//code[@class='command']")[0].itertext()))
    elif remedy.get("method") == "post":
        _post(client, remedy)
    else:
        page = _get(client, f"{remedy.attrib['action']}?{urlencode(_fields_of(remedy))}")
        action = remedy.attrib["data-remedy"]
        if action == "resolve_group" and "--all" not in remedy.attrib["data-command"]:  # One effect at a time.
            links = (each.attrib["href"] for each in page.iterfind(".//*[@id='effects']//a"))
            action, page = "resolve", _get(client, next(link for link in links if link.startswith("/effect?")))
        if path := _NEXT_FORMS.get(action):
            _post(client, page.findall(path)[0])


def _fields_of(form: Element) -> dict[str, str]:
    """Return what a browser would send if the operator selected all rows, and kept a choice or else made the first."""
    inputs = list(form.iter("input"))
    chosen = [each for each in inputs if each.get("type") in ("hidden", "radio") or each.get("name") == "all"]
    checked = [each for each in inputs if "checked" in each.attrib]
    return {each.attrib["name"]: each.get("value", "on") for each in [*reversed(chosen), *checked]}


def _post(client: TestClient, form: Element) -> None:
    response = client.post(form.attrib["action"], data=_fields_of(form) | {"reason": _REASON, "result_type": "none"})
    assert response.status_code == 303, (form.attrib, re.findall("id=.message.*", response.text))


Display = Callable[[Service, str | None], Shown]
DISPLAYS: dict[str, Display] = {"j.admin": read_admin, "command line": read_command_line, "pages": read_pages}
