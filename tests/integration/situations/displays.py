"""Reads `j.admin`, the command line and the pages as an operator would, and takes the actions that they offer."""

import contextlib
import json
import os
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock
from urllib.parse import urlencode
from xml.etree.ElementTree import Element

from typer.testing import CliRunner, Result

import journal
from journal._ops.reports.remedy_commands import command_for
from journal.admin import Problem, Remedy
from journal.cli.app import app
from journal.cli.location import location, shell_location
from tests.integration.situations.browser import OPERATOR, REASON, prose_of, squeeze, target_of, text_of
from tests.integration.situations.service import NAME, Service

_COMMAND = re.compile(r"^ +(journal .*)", re.MULTILINE)
_SECTION = re.compile(r"\n\n(?!row +effect)(?=\S)")
"""Matches before a heading. A table of rows belongs to the section above it."""
_QUERIES = ("describe_effect", "outbox", "duplicates")
_NEXT_FORMS = {"/effects": "effects", "/restore": "pass-logged"}
"""The ID of the form that completes an action, on the pages where that isn't "actions"."""


@dataclass(frozen=True)
class Offer:
    """A remedy, a command or a form. `take` uses it as it's shown, and fails if it's refused.

    Attributes:
        text: What the operator reads about it, apart from the command.
    """

    command: str
    text: str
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
    offers = [admin_offer(service, remedy) for each in problems for remedy in each.remedies]
    purposes = [remedy.purpose for each in problems for remedy in each.remedies]
    return Shown(needs_operator, listed, offers, " ".join([*(each.advice for each in problems), *purposes]))


def admin_offer(service: Service, remedy: Remedy) -> Offer:
    return Offer(_command_for(service, remedy), remedy.purpose, partial(_apply, service, remedy))


def _command_for(service: Service, remedy: Remedy) -> str:
    return command_for(remedy, shell_location(location(str(service.location))))


def _apply(service: Service, remedy: Remedy) -> None:
    method = getattr(service.j.admin, remedy.action, None)
    arguments = dict(remedy.arguments)
    if method is None:  # Only the command line and the pages have this action.
        _paste(service, _command_for(service, remedy))
        return
    if remedy.action not in _QUERIES:
        arguments |= {"actor": OPERATOR, "reason": remedy.reason or REASON}
    if remedy.action == "resolve":
        outcomes = {"not-performed": journal.NotPerformed(REASON), "uncertain": journal.Uncertain()}
        accepted = journal.Accepted(arguments.pop("result", None))
        arguments["outcome"] = (outcomes | {"as-found": "as-found"}).get(remedy.outcome or "", accepted)
    if "logs" in arguments:
        arguments["logs"] = list(Path().glob(arguments["logs"]))
    assert method(**arguments) is not False, remedy


def invoke(service: Service, *arguments: str) -> Result:
    """Run a command on the service's own handle, because a process can open a journal only once."""
    shared = SimpleNamespace(open=lambda *_, **__: contextlib.nullcontext(service.j))
    with mock.patch("journal.cli.opening.journal", shared):
        answers = f"yes\n{REASON}\nnull\n" * 4
        return CliRunner().invoke(app, arguments, input=answers, env={"LOGNAME": OPERATOR}, catch_exceptions=False)


def _paste(service: Service, command: str) -> str:
    words = [
        str(each)
        for word in shlex.split(os.path.expandvars(command))[1:]
        for each in (Path().glob(word) if "*" in word else [word])
    ]
    result = invoke(service, *words)
    # These queries exit with 1 if they have found something that needs an operator.
    has_findings = result.exit_code == 1 and words[:2] == ["store", "outbox"]
    assert result.exit_code == 0 or has_findings, f"{command}\n{result.output}"
    return result.output


def command_line_offer(service: Service, remedy: Remedy) -> Offer:
    """Return the command that `status` prints for a remedy."""
    command = _command_for(service, remedy)
    return Offer(command, remedy.purpose, partial(_paste, service, command))


def _status(service: Service, stream: str | None, *options: str) -> Result:
    return invoke(service, "status", str(service.location), *([f"--stream={stream}"] if stream else []), *options)


def _printed_offers(service: Service, output: str) -> list[Offer]:
    offers = []
    for paragraph in output.split("\n\n"):
        commands = _COMMAND.findall(paragraph)
        text = squeeze(_COMMAND.sub("", paragraph))
        offers += [Offer(command, text, partial(_paste, service, command)) for command in commands]
    return offers


def read_command_line(service: Service, stream: str | None) -> Shown:
    result, as_json = _status(service, stream), _status(service, stream, "--json")
    assert result.exit_code == as_json.exit_code < 2, result.output
    report = json.loads(as_json.stdout)
    problems = report["problems"] if stream is None else [p for each in report["cursors"] for p in each["problems"]]
    sections = [squeeze(section) for section in _SECTION.split(result.stdout.partition("\n\n")[2])]
    listed = [
        (each["reason"], each["consumer"], each["count"], " ".join(s for s in sections if each["summary"][1:] in s))
        for each in problems
    ]

    offers = _printed_offers(service, result.stdout)
    headline = None if stream else squeeze(result.stdout.partition("\n\n")[0])
    return Shown(result.exit_code == 1, listed, offers, squeeze(result.stdout), headline)


def read_page(service: Service, path: str, **query: str) -> str:
    """Return the text of any page."""
    return text_of(service.browser.get(f"{path}?{urlencode(query)}"))


def address_of(stream: str | None) -> str:
    """Return the page with the problems of a stream, or with all of them."""
    return f"/consumer?{urlencode({'name': NAME, 'stream': stream})}" if stream else "/"


def offers_on(service: Service, page: Element) -> list[Offer]:
    return [
        Offer(each.attrib["data-command"], prose_of(each), partial(_use, service, each))
        for each in page.iterfind(".//*[@data-remedy]")
    ]


def read_pages(service: Service, stream: str | None) -> Shown:
    page = service.browser.get(address_of(stream))
    listed = [
        (each.attrib["data-reason"], each.get("data-consumer") or None, int(each.attrib["data-count"]), text_of(each))
        for each in page.iterfind(".//*[@data-reason]")
    ]
    offers = offers_on(service, page)
    if stream:
        return Shown(
            any("stuck" in each.attrib["class"] for each in page.iterfind(".//*[@data-reason]")),
            listed,
            offers,
            text_of(page),
        )
    (headline,) = (each for each in page.iter() if "headline" in each.get("class", "").split())
    return Shown("failed" in headline.attrib["class"], listed, offers, text_of(page), text_of(headline))


def _use(service: Service, remedy: Element) -> None:
    command = remedy.attrib["data-command"]
    if remedy.tag != "form":
        _paste(service, "".join(remedy.findall(".//code[@class='command']")[0].itertext()))
        return
    page = service.browser.get(target_of(remedy))
    if remedy.attrib["data-remedy"] not in ("describe_effect", "effects"):
        form = page.findall(f".//*[@id='{_NEXT_FORMS.get(remedy.attrib['action'], 'actions')}']//form")[0]
        # A cursor with unfinished work is only deleted if the operator agrees to that.
        service.browser.post(form, **({"force": "on"} if "--delete" in command else {}))


Display = Callable[[Service, str | None], Shown]
DISPLAYS: dict[str, Display] = {"j.admin": read_admin, "command line": read_command_line, "pages": read_pages}
OFFERS: dict[str, Callable[[Service, str | None], list[Offer]]] = {
    "j.admin": lambda service, stream: [
        admin_offer(service, remedy) for each in list_problems(service, stream) for remedy in each.remedies
    ],
    "command line": lambda service, stream: _printed_offers(service, _status(service, stream).stdout),
    "pages": lambda service, stream: offers_on(service, service.browser.get(address_of(stream))),
}
"""Reads only the offers of each display."""
