"""What a preview or an offer promises is what the next run does."""

import contextlib
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from urllib.parse import urlencode

from journal._base.codec.text import format_key
from journal.admin import Remedy
from tests.integration.situations.browser import REASON, Browser, squeeze, text_of
from tests.integration.situations.displays import command_line_offer, invoke, list_problems
from tests.integration.situations.programs import Program

OUTCOMES = {
    "accepted": ("--accepted", "null"),
    "uncertain": ("--uncertain",),
    "not-performed": ("--not-performed", REASON),
    "resend": ("--not-performed", REASON, "--resend"),
}
"""The options of `journal resolve`, by the name of the same choice on an effect's page."""
_NOTICES = {"accepted": "If you record that it happened", "uncertain": "If you record[^.]* cannot be determined"}
"""How the notice on an effect's form begins if it applies to an outcome."""
_HEDGE = re.compile(r"\b(unless|may)\b", re.IGNORECASE)
_FIXED = ("fixed", "the cause was fixed")
"""The reasons with which an operator says that the offer's condition is met."""


@dataclass(frozen=True)
class Run:
    """What the next run has done about the effect at which the program was stuck.

    Attributes:
        was_sent: Whether the provider had received the effect before that run.
        sends: Whether the run has sent the effect.
        goes_on: Whether it has sent the request that follows the effect.
        is_through: Whether it has ended without a stop.
    """

    was_sent: bool
    sends: bool
    goes_on: bool
    is_through: bool


PROMISES: dict[str, Callable[[Run], bool]] = {
    "will be sent": lambda run: run.sends,
    "will not be sent": lambda run: not run.sends,
    "nothing was sent": lambda run: not run.was_sent,
    "later effects of its event can": lambda run: run.goes_on,
    "remaining effects then run": lambda run: run.goes_on,
    "a retry runs its remaining effects": lambda run: run.goes_on,
    "can't go on": lambda run: not run.goes_on,
    "postpones its remaining effects": lambda run: not run.sends and not run.goes_on,
    "drops its remaining effects": lambda run: not run.sends and not run.goes_on,
    "the consumer continues": lambda run: run.is_through,
    "the cursor moves on": lambda run: run.is_through,
    "no action required": lambda run: run.is_through,
    "you needn't do anything": lambda run: run.is_through,
}
"""Each phrase that makes a promise, and how to tell that it was kept."""


def find_promises(text: str) -> Iterator[tuple[str, str]]:
    """Yield each phrase that a text promises, with its sentence. One with "unless" or "may" promises nothing."""
    for sentence in re.split(r"(?<=[.:]) ", squeeze(text)):
        if not _HEDGE.search(sentence):
            yield from ((phrase, sentence) for phrase in PROMISES if phrase in sentence.lower())


def run_again(program: Program) -> Run:
    """Run the program once its provider is back, and any delay has ended."""
    before = program.requests
    program.end_outage()
    for _ in range(2):  # A run that may not sleep can leave a lookup or a retry to the next one.
        program.clock.advance(timedelta(hours=2))
        is_through = program.recover()
    scene, sent = program.scene, program.requests[len(before) :]
    return Run(scene.request in before, scene.request in sent, scene.later in sent, is_through)


def read_verdict(program: Program) -> str:
    """Return what an operator reads about doing nothing: the status without its offers, and the effect's notices."""
    headline = invoke(program, "status", program.location).stdout.partition("\n\n")[0]
    with contextlib.closing(Browser(program.j)) as browser:
        page = browser.get(_address_of_effect(program))
    notices = [text_of(each) for each in page.iterfind(".//*[@id='heading']/p")]
    return " ".join([headline, *(each.advice for each in list_problems(program, None)), *notices])


def _address_of_effect(program: Program, **query: str) -> str:
    return f"/effect?{urlencode({'key': format_key(program.scene.key)} | query)}"


def list_remedies(program: Program) -> list[Remedy]:
    """Return the status's offers that change something, apart from those that leave the outcome to the operator."""
    streams = (None, *program.j.streams())
    remedies = (remedy for stream in streams for each in list_problems(program, stream) for remedy in each.remedies)
    return [
        remedy
        for remedy in {(each.action, repr(each.arguments), each.outcome): each for each in remedies}.values()
        if remedy.action != "describe_effect"
        and not remedy.arguments.get("dry_run")
        and (remedy.outcome or not remedy.action.startswith("resolve"))
    ]


def take(program: Program, remedy: Remedy) -> str:
    """Paste an offer's command, and return all that the operator has read."""
    if remedy.reason in _FIXED:
        program.fix()
    return f"{remedy.purpose}. {command_line_offer(program, remedy).take()}"


def resolve(program: Program, outcome: str) -> str | None:
    """Preview a resolution, record it, and return all that the operator has read, or `None` if it's refused."""
    command = ("resolve", program.location, format_key(program.scene.key), *OUTCOMES[outcome], "--reason", REASON)
    preview = invoke(program, *command, "--dry-run")
    if preview.exit_code != 0:
        return None
    with contextlib.closing(Browser(program.j)) as browser:
        page = browser.get(_address_of_effect(program, choice=outcome))
    choices = [text_of(each) for each in page.iterfind(f".//input[@value='{outcome}']/..")]
    notices = map(text_of, page.iterfind(".//*[@id='actions']//p"))
    choices += [each for each in notices if outcome in _NOTICES and re.match(_NOTICES[outcome], each)]
    result = invoke(program, *command)
    assert result.exit_code == 0, result.output
    return " ".join([preview.stderr, result.stderr, *choices])
