"""What version 0.7 has stored for a `Committed` or an `Envelope`, or derived from one, must stay valid."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from journal._codec.keys import encode_key
from journal._core.effects.ledger import idempotency_key
from journal._runtime.locations import migrate
from tests.support import cli
from tests.support.migration import ROOT, OtherVersion

pytestmark = pytest.mark.needs("git history")

KEYS = "[effect.key for effect in app.journal.effects()]"


@pytest.fixture
def new_version() -> Iterator[OtherVersion]:
    with contextlib.closing(OtherVersion(ROOT)) as process:
        yield process


def start(process: OtherVersion, program: str, location: str) -> None:
    process.run(f"location = {location!r}\n{program}")


def renamed(program: str) -> str:
    """Return a program of version 0.7 with the edits that the upgrade page asks for."""
    program = program.replace("operation=", "events=").replace(".operation", ".data")
    return program.replace("app.handler(on=", "app.reaction(")


PASSES_AND_RETURNS = """
from collections import deque
import pydantic
from journal import Committed, Envelope

calls = []

def keep(events, amount):
    calls.append("reduce")
    return events

app = journal.App(location, state=journal.Reducer(list, keep, list[Committed[int]], snapshot_every=1))

class Report(pydantic.BaseModel):
    event: Committed

class History(pydantic.BaseModel):  # Only its own serializer can convert it.
    events: deque[Committed]

@app.step
def load(stream: str) -> Committed[int]:
    calls.append("load")
    return next(app.journal.read(stream))

@app.step
def wrap(event: Committed[int]) -> Envelope[int]:
    calls.append("wrap")
    return Envelope(event.operation, event.sequence, event.op_id, event.actor, event.at)

@app.effect
def mail(event: Committed[int], envelope: Envelope[int]) -> None:
    calls.append("mail")

@app.effect(match=["envelope"])
def archive(envelope: Envelope[int], note: str) -> Envelope[int]:
    calls.append("archive")
    return envelope

@app.effect(once_per=lambda event: event.op_id)
def charge(event: Committed) -> None:
    calls.append("charge")

@app.handler
def audit(envelope: Envelope[int]) -> Envelope[int]:
    calls.append("audit")
    return envelope

@app.handler
def fulfil(submitted: Committed[int]) -> str:
    event = load(submitted.stream)
    envelope = wrap(event)
    mail(event, envelope)
    archived = archive(envelope, "paid")
    charge(event)
    return f"{app.wait_for('approval')} to {archived.operation}"

app.journal.append("orders", 5, op_id="1")
app.journal.load("orders")
(event,) = app.journal.read("orders")
app.journal.run_effect("direct", run=lambda: calls.append("direct"), request=event)
models = [Report(event=event), History(events=deque([event]))]
app.journal.run_effect("models", run=lambda: calls.append("direct"), request=models)
job = fulfil.submit(event, id="1")
audited = audit.submit(Envelope(7, 1, "1", "ann", 0), id="1")
app.recover()
"""


def test_program_that_passes_and_returns_events_continues_with_the_same_keys(
    old_version: OtherVersion, new_version: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    start(old_version, PASSES_AND_RETURNS, location)
    assert set(old_version.evaluate("calls")) == {
        "reduce",
        "direct",
        "load",
        "wrap",
        "mail",
        "archive",
        "charge",
        "audit",
    }
    old_keys = old_version.evaluate(KEYS)
    old_version.run("app.close()")

    migrate(location)

    start(new_version, renamed(PASSES_AND_RETURNS), location)
    new_version.run("job.deliver('approval', 'yes'); app.recover(); charge(event)")
    assert new_version.evaluate("job.result(0), audited.result(0).data, calls") == ["yes to 5", 7, []]
    assert new_version.evaluate(KEYS) == old_keys


MAILS_AND_SLEEPS = """
import dataclasses, time
from journal import Committed

@dataclasses.dataclass
class Booked:
    guest: str

sent, looked_up, delay_seconds = [], [], 0
app = journal.App(location, operation=Booked, grace=0, clock=lambda: time.time_ns() + delay_seconds * 10**9)

@app.effect
def mail(event: Committed[Booked]) -> str:
    sent.append(journal.current_attempt().idempotency_key)
    return "sent"

@mail.reconcile
def find_mail() -> str:
    looked_up.append(journal.current_attempt().idempotency_key)
    return "found"

@app.handler(on=Booked, name="confirm", start="beginning")
def confirm(event: Committed[Booked]) -> str:
    outcome = mail(event)
    app.sleep("reminder", 600)
    return f"{outcome} for {event.operation.guest}"

job = confirm.job(app.journal.append("hamlet", Booked("ann"), op_id="1"))
"""
FINISH = "app.recover(); delay_seconds = 601; app.recover()"


def idempotency_keys(process: OtherVersion) -> list[str]:
    """Return the idempotency key of each effect. The public API shows one only during an attempt or a lookup."""
    journal_id, keys = process.evaluate(f"app.journal.stats().journal_id, {KEYS}")
    return [idempotency_key(journal_id, encode_key(tuple(key))) for key in keys]


def test_job_that_sleeps_after_passing_its_event_to_an_effect_finishes(
    old_version: OtherVersion, new_version: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    start(old_version, MAILS_AND_SLEEPS, location)
    old_version.run("app.recover()")
    old_keys, (sent,) = old_version.evaluate(f"{KEYS}, sent")
    old_version.run("app.close()")

    migrate(location)

    start(new_version, renamed(MAILS_AND_SLEEPS), location)
    new_version.run(FINISH)
    assert new_version.evaluate("job.result(0), sent, looked_up") == ["sent for ann", [], []]
    assert new_version.evaluate(KEYS) == old_keys
    assert idempotency_keys(new_version) == [sent]


@pytest.mark.parametrize("backup_has_effect", [True, False], ids=["recorded", "lost"])
def test_restored_job_keeps_the_keys_of_the_effect_that_got_its_event(
    old_version: OtherVersion,
    new_version: OtherVersion,
    new_journal_location: Callable[[], str],
    tmp_path: Path,
    backup_has_effect: bool,
) -> None:
    backup, restored = str(tmp_path / "backup"), new_journal_location()
    start(old_version, MAILS_AND_SLEEPS, new_journal_location())
    if backup_has_effect:
        old_version.run("app.recover()")
    old_version.run(f"app.journal.backup({backup!r}); app.recover()")
    old_keys, (sent,) = old_version.evaluate(f"{KEYS}, sent")
    old_version.run("app.close()")

    result = cli.run("store", "restore", backup, restored)
    assert result.exit_code == 0, result.output

    start(new_version, renamed(MAILS_AND_SLEEPS), restored)
    new_version.run(f"app.journal.confirm_restored(look_up_for=0); {FINISH}")
    expected = ["sent for ann", [], []] if backup_has_effect else ["found for ann", [], [sent]]
    assert new_version.evaluate("job.result(0), sent, looked_up") == expected
    assert new_version.evaluate(KEYS) == old_keys
    assert idempotency_keys(new_version) == [sent]


KEEPS_ENVELOPES = """
import dataclasses
from typing import Annotated, Any
import attrs, msgspec, pydantic
from journal import Envelope

class Struct(msgspec.Struct):
    posts: list[Envelope[str]]

@dataclasses.dataclass
class Dataclass:
    posts: list[Envelope[str]]

@attrs.define
class Attrs:
    posts: list[Envelope[str]]

def to_envelope(post):
    return msgspec.convert(post, Envelope[str]) if isinstance(post, dict) else post

def to_json(post):
    return msgspec.to_builtins(post)

class Model(pydantic.BaseModel):
    posts: list[Annotated[Any, pydantic.AfterValidator(to_envelope), pydantic.PlainSerializer(to_json)]]

class Author(pydantic.BaseModel):
    name: str = "ann"

@dataclasses.dataclass
class Mixed:  # msgspec cannot decode it alone.
    posts: list[Envelope[str]]
    author: Author = dataclasses.field(default_factory=Author)

def reducer(cls):
    def apply(state, envelope):
        return cls(posts=[*state.posts, envelope])

    return journal.Reducer(lambda: cls(posts=[]), apply, cls, envelope=True, prefix=cls.__name__)

classes = [Struct, Dataclass, Attrs, Model, Mixed]
streams = [cls.__name__ for cls in classes]
j = journal.open(location, operation=str, state=[reducer(cls) for cls in classes])

def posts():
    return [[(post.operation, post.sequence) for post in j.load(stream).state.posts] for stream in streams]
"""


def test_compacted_states_that_hold_envelopes_load(
    old_version: OtherVersion, new_version: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    start(old_version, KEEPS_ENVELOPES, location)
    old_version.run("for stream in streams: j.compact(stream, j.append(stream, 'old', op_id='1').position)")
    old_version.run("j.close()")

    migrate(location)

    start(new_version, renamed(KEEPS_ENVELOPES), location)
    new_version.run("for stream in streams: j.append(stream, 'new', op_id='2')")
    assert new_version.evaluate("posts()") == [[["old", 1], ["new", 2]]] * 5
    assert new_version.evaluate("[str(finding) for finding in j.verify(deep=True)]") == []
