"""What must be true of the displays in every situation."""

import contextlib
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any
from unittest import mock
from urllib.parse import urlencode
from xml.etree.ElementTree import Element

from journal.admin import Admin, EffectDetail, Problem, Remedy, Status
from journal.ui import listing
from tests.integration.situations.browser import destination_of, links_of, prose_of
from tests.integration.situations.displays import Offer, Shown, admin_offer, offers_on
from tests.integration.situations.service import SINGLE, Service
from tests.integration.situations.table import Situation

_SENDING_OR_DROPPING = (
    "retry_consumer",
    "retry_all",
    "resend_stream",
    "park_event",
    "dismiss_event",
    "dismiss_all",
    "dismiss_stream",
    "move_cursor",
    "resolve",
    "resolve_group",
)
_SUBJECTS = ("stream", "key", "provider")
"""Two problems that share one of these can have the same cause."""
_FURTHER_CURES = (("confirm_restored", "restored"),)
"""The actions that also end an alarm of another kind."""


def check_causes(situation: Situation, shown: Shown, display: str) -> None:
    """Check that no cause is hidden, miscounted or invented."""
    counted = Counter((reason, consumer, count) for reason, consumer, count, _ in shown.problems)
    assert counted == Counter((each.reason, each.consumer, each.count) for each in situation.causes), display
    for cause in situation.causes:
        text = " ".join(text for reason, *_, text in shown.problems if reason == cause.reason)
        assert text, (display, cause)
        assert cause.error in text, display
        assert cause.provider is None or cause.provider in text, display
        assert cause.count == 1 or shown.headline is None or str(cause.count) in text, display
    if situation.stream:
        assert any(situation.stream in text for *_, text in shown.problems), display


def check_verdict(situation: Situation, shown: Shown, display: str) -> None:
    """Check that there is neither a false alarm nor a false calm, and that the headline says who must act."""
    must_act = situation.who != "nobody"
    assert shown.needs_operator == must_act, display
    assert not (must_act and "nothing to do" in shown.text), display
    reasons = {each.reason for each in situation.causes}
    if "paused" in reasons:
        assert not any(promise in shown.text for promise in ("Next try", "restart the consumer", "will catch up")), (
            display
        )
    if shown.headline is not None:
        assert shown.headline.startswith("Action required" if must_act else "No action required"), display
        assert shown.headline.endswith((".", "…")), display
        assert situation.headline in shown.headline, display
        if reasons & {"stopped", "unattended"}:
            assert ("No process runs" if must_act else "may be restarting") in shown.headline, display
        if "paused" in reasons:
            assert ("Paused by" if must_act else "paused consumer") in shown.headline, display
        if situation.who == "provider":
            assert "provider 'payments'" in shown.headline, display
            assert "fix" in shown.headline, display


def check_words(situation: Situation, shown: Shown, display: str) -> None:
    assert [each for each in situation.says if each not in shown.text.replace("`", "")] == [], display
    assert [each for each in situation.never_says if each in shown.text] == [], display


def check_warnings(problems: list[Problem], shown: Shown, display: str) -> None:
    """Check that nobody is invited to drop an event during an outage without being told about that outage."""
    providers = {each.provider for each in problems if each.reason == "outage"} - {None}
    for problem in problems:
        for remedy in problem.remedies:
            assert remedy.purpose in shown.text, display
            if problem.provider in providers and remedy.action == "park_event":
                assert "provider" in remedy.purpose


def check_offers_differ(offers: list[Offer], display: str) -> None:
    """Check that an operator can tell the offers apart without comparing their commands or positions."""
    texts = Counter(re.sub(r"position [\d,]+", "", each.text) for each in offers)
    assert [text for text, count in texts.items() if count > 1] == [], display


def check_subjects(service: Service, problems: list[Problem], shown: dict[str, Shown]) -> None:
    """Check that each offer that sends or drops an effect names it and its stream, or else counts its events."""
    for problem in problems:
        for remedy in problem.remedies:
            if remedy.action not in _SENDING_OR_DROPPING or remedy.arguments.get("dry_run"):
                continue
            command, subjects = admin_offer(service, remedy).command, list(_subjects_of(service, problem, remedy))
            for display, each in shown.items():
                for text in (offer.text for offer in each.offers if offer.command == command):
                    assert any(_names_all(text, words) for words in subjects), (display, text, subjects)


def _names_all(text: str, words: set[str]) -> bool:
    return all(re.search(rf"(?<![\w-]){word}(?![\w-])", text) for word in words)


def _subjects_of(service: Service, problem: Problem, remedy: Remedy) -> Iterator[set[str]]:
    """Yield each set of patterns that would say what a remedy applies to."""
    arguments = remedy.arguments
    if "key" in arguments:
        yield _words_for(service.j.admin.describe_effect(arguments["key"]))
    elif position := arguments.get("position") or arguments.get("to"):
        (event,) = service.j.read(after=position - 1, limit=1)
        yield _words_for_event(service, event.stream, event.op_id)
    elif "stream" in arguments:
        yield _words_for_event(service, arguments["stream"], None)
    elif remedy.action == "resolve_group":
        yield {str(problem.count)}
        if problem.count == 1:
            yield _words_for(service.j.admin.describe_effect(problem.key))
    else:  # It applies to every event that has failed, whichever problem counts it.
        cursor = next(each for each in service.j.admin.consumers() if each.name == problem.consumer)
        yield {r"\d+ (\w+ )?(event|stream)s?"}
        if cursor.stream and cursor.blocked_groups <= 1:
            yield _words_for_event(service, cursor.stream, cursor.op_id)


def _words_for(effect: EffectDetail) -> set[str]:
    key = effect.record.key
    parts = {each for each in (key if isinstance(key, tuple) else [key]) if isinstance(each, str)}
    return set(map(re.escape, (parts | {effect.stream}) - {effect.op_id, "step", None}))


def _words_for_event(service: Service, stream: str, op_id: str | None) -> set[str]:
    """Return an event's stream, and the names of its unfinished effects. It has none if `intents` has failed."""
    keys = [each.key for each in service.j.effects(limit=1_000) if stream in each.key and each.phase != "accepted"]
    effects = [service.j.admin.describe_effect(key) for key in keys]
    return {re.escape(stream)}.union(*(_words_for(each) for each in effects if op_id in (None, each.op_id)))


def check_links(situation: Situation, service: Service, *, depth: int) -> None:
    """Follow each link and GET form of the overview and the consumers' pages, and go on for `depth` clicks in all."""
    stream = next(iter(service.j.streams()), None)
    typed = {"q": stream or "ann", "stream": stream or "ann", "prefix": "", "to": "end", "id": "order-1"}
    typed["name"] = "order"  # The filter of the list of sagas.
    if positions := [each.cursor for each in service.j.admin.consumers() if _has_open_saga(service, each.name)]:
        typed["to"] = str(int(min(positions)))  # A move past an open saga's events is refused.
    urls = ["/", *(f"/consumer?{urlencode({'name': each.name})}" for each in service.j.admin.consumers())]
    # A page that lists a corrupt effect can't be complete, so it has to report the damage.
    is_corrupt = any(each.reason == "corrupt" for each in situation.causes)
    damaged = ("/effects?all=1", "/stream?name=corrupt-1") if is_corrupt else ()
    seen = set(map(destination_of, urls))
    with _reusing_the_status():
        for _ in range(depth):
            links = {}
            for url in urls:
                page = service.browser.get(url)
                check_page(service, page, url)
                links |= {destination_of(link): link for link in links_of(page, url, typed)}
            urls = [link for destination, link in links.items() if destination not in seen]
            seen |= links.keys()
        for url in urls:
            service.browser.fetch(url, fails_with="Run verify" if url in damaged else None)


def _has_open_saga(service: Service, name: str) -> bool:
    return "open sagas</a>" in service.browser.fetch(f"/consumer?{urlencode({'name': name})}")


@contextlib.contextmanager
def _reusing_the_status() -> Iterator[None]:
    """Let the pages share one status, which is a third of their work. The service stands still meanwhile."""
    read_status, statuses = listing.read_status, {}

    def reuse(admin: Admin, query: dict[str, str], store: Any = None) -> Status:
        if (is_full := "full" in query) not in statuses:
            statuses[is_full] = read_status(admin, query, store)
        return statuses[is_full]

    with mock.patch.object(listing, "read_status", reuse):
        yield


def check_page(service: Service, page: Element, url: str) -> None:
    """Check that a page's offers differ, and that its problems don't refer to an option of `journal status`."""
    check_offers_differ(offers_on(service, page), url)
    for problem in page.iterfind(".//*[@data-reason]"):
        assert not re.search("--stream|--full", prose_of(problem)), (url, prose_of(problem))


def check_alarms_remain(service: Service, alarms: list[Problem], action: str) -> None:
    def count(problems: list[Problem]) -> Counter[tuple[str, str | None]]:
        return Counter((each.reason, each.consumer) for each in problems if each.needs_operator)

    if expected := count(alarms):
        assert not expected - count(service.j.admin.status().problems), action


def may_end(situation: Situation, alarm: Problem, problem: Problem, remedy: Remedy) -> bool:
    """Return whether a remedy for `problem` deals with the whole cause of an alarm."""
    arguments = remedy.arguments
    if alarm.reason == "unattended":  # A consumer only needs a process while it has work.
        return remedy.action == "park_event" and situation.has_one_due_event
    if arguments.get("dry_run") or remedy.action == "describe_effect":
        return False
    # All that a single worker knows about an outage is the failure of one event, however many wait behind that.
    has_one_failure = alarm.count == 1 or (alarm.reason == "outage" and situation.runner is SINGLE)
    if not has_one_failure and arguments.keys() & {"key", "position", "stream", "to"}:
        return False
    if alarm == problem or any(getattr(alarm, name) == getattr(problem, name) is not None for name in _SUBJECTS):
        return True
    if remedy.action == "retry_consumer" and "position" not in arguments:  # It retries the events of each problem.
        return alarm.consumer == problem.consumer and alarm.position is not None
    return (remedy.action, alarm.reason) in _FURTHER_CURES
