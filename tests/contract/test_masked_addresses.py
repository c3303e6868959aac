"""Stored and logged errors mask the mailbox of an email address."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal import Committed, EffectFailedError, Intent, Journal, NotPerformed, Retry
from tests.support.stubs import RecordingLogger, Stub
from tests.support.threads import wait_until


def stored_error(j: Journal, text: str) -> str:
    with pytest.raises(EffectFailedError) as caught:
        j.effect(f"mail-{j.head()}", run=Stub(NotPerformed(text)))
    assert str(caught.value.__cause__) == text
    return str(j.store.history(caught.value.key)[-1].error).removeprefix("NotPerformed: ")


def test_mailbox_is_masked_in_each_spelling(j: Journal) -> None:
    expected = {
        "no such user ann.lee+shop@example.com.": "no such user ***@example.com.",
        "Ann <ann@mail.example.co.uk>,bob@163.com": "Ann <***@mail.example.co.uk>,***@163.com",
        "Key (email)=(ann@example.com) exists": "Key (email)=(***@example.com) exists",
        "{'o'brien@example.ie': b'ann@example.ie'}": "{'***@example.ie': b'***@example.ie'}",
        '"ann lee"@example.com': "***@example.com",
        "jo\u0308rg@bücher.example or अजय्@डाटा.भारत": "***@bücher.example or ***@डाटा.भारत",
        r'"j\u00f6rg\u0040example.de" b"j\xc3\xb6rg@example.de"': r'"***\u0040example.de" b"***@example.de"',
        "to=ann%2Bshop%40example.com, ann%2540example.com": "to=***%40example.com, ***%2540example.com",
        "GET mailbox/ann@example.com": "GET mailbox/***@example.com",
    }

    assert {text: stored_error(j, text) for text in expected} == expected


def test_text_that_only_resembles_an_address_is_kept(j: Journal) -> None:
    texts = [
        "cannot install left-pad@1.3.0.",
        "left-pad@1.3.0-beta.rc, left-pad@1.x, @types/node@20.1 or left-pad@latest.",
        "actions/checkout@v4.1.x",
        "app@sha256:9f86d081",
        '{"scope":"@acme.tools"}',
        "cannot open postgresql://shop@db.example.com/orders",
    ]

    assert [stored_error(j, text) for text in texts] == texts


@pytest.mark.slow
def test_masking_finishes_on_repetitive_text() -> None:
    """A quadratic pattern would exceed the test timeout."""
    with journal.open(":memory:") as j:
        for unit in ("a", "a.", "a'", '"a', "a@", "a.%40", "\\u00"):
            assert stored_error(j, f"ann@example.com {unit * 1_000_000}").startswith("***@example.com ")


def test_error_of_the_library_keeps_the_address_in_its_stream(j: Journal) -> None:
    """After a restore, `journal status` takes the stream to release from such an error."""
    j.append("ann@example.com", 1, op_id="1")

    def intents(event: Committed) -> list[Intent]:
        j.store.compact(event.stream, -1)
        return []

    with j.consumer("mail", intents=intents, start="beginning", retry=Retry(stuck_after=1, initial=3_600)):
        wait_until(lambda: j.admin.status().needs_operator)

    assert "of stream 'ann@example.com'" in str(j.admin.status().cursors[0].error)


@pytest.mark.parametrize("source", ["run", "intents"])
def test_consumer_masks_the_mailbox_in_its_status_and_tracebacks(
    open_journal: Callable[..., Journal], source: str
) -> None:
    def fail() -> None:
        cause = ExceptionGroup("bounced", [LookupError("no user mallory@example.com")])
        raise RuntimeError("cannot mail mallory@example.com") from cause

    def intents(event: Committed) -> list[Intent]:
        if source == "intents":
            fail()
        return [Intent(event.effect_key("mail"), fail, idempotent="forever")]

    logger = RecordingLogger()
    j = open_journal(logger=logger)
    j.append("users", 1, op_id="1")
    with j.consumer("mail", intents=intents, start="beginning", retry=Retry(stuck_after=1, initial=3_600)):
        wait_until(lambda: logger.named("consumer_stuck"))

    logs, status = repr([line.values for line in logger.lines]), repr(j.admin.status())
    assert "LookupError: no user ***@example.com" in logs
    assert "cannot mail ***@example.com" in status
    assert "mallory" not in logs + status + repr(list(j.store.log()))


@pytest.mark.parametrize("key", ["welcome:ann@example.com", ("jörg.o'neil@example.com", 1)], ids=["text", "tuple"])
def test_printed_call_resolves_a_key_with_an_address(path: Path, key: journal.Key) -> None:
    run = Stub(TimeoutError("no answer for mallory@example.com"), "sent")
    with journal.open(path, create=True) as j:
        j.append("users", 1, op_id="1")
        printed = str(j.recover(0, intents=lambda _: [Intent(key, run)]).stopped)
        call = re.search(r"`(j\.admin\.resolve\(.*?\))`", printed)
        assert call is not None
        assert "mallory" not in printed

        eval(call[1], {"j": j, "journal": journal})

        assert [j.recover(0, intents=lambda _: [Intent(key, run)]).stopped for _ in range(2)] == [None, None]
        assert run.count == 2
