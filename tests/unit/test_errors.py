"""Messages, pickling and the masking of credentials."""

import pickle
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from journal import errors
from journal._base.support.masking import mask_credentials
from journal._base.support.redaction import error_text
from journal._base.support.sizes import TEXT_CHARS_MAX

RECORD = SimpleNamespace(guarantee="idempotent", proof="SECRET")
MESSAGES = [
    (errors.IdentityConflictError("s", "1", 4), "committed at position 4"),
    (errors.IdentityConflictError("s", "1", 0), "earlier in the same call"),
    (errors.SequenceConflictError("s", 2, 1), "at sequence 2, expected 1"),
    (errors.InvalidOperationError("s", "", "why"), "initial state of stream 's': why"),
    (errors.InvalidOperationError("s", "1", "why"), "cannot append event '1'"),
    (errors.InvalidOperationError("s", "1", "why", 4), "upcast="),
    (errors.InvalidOperationError("s", "1", "why", 4, was_read=True), "position 4: why. Fix the reducer"),
    (errors.OperationRefusedError("s", "1", "ann", "why"), "'ann' on stream 's' was refused: why"),
    (errors.InvalidCursorError(9, 4), "from 0 to 4"),
    (errors.CompactedCursorError(1, 4), "read each stream"),
    (errors.CompactedCursorError(1, 4, "s"), "Start from 4"),
    (errors.StateErasedError("s"), "stream 's' was erased"),
    (errors.InvalidCompactionError("s", "why", "mailer", "k"), "cannot drop events of stream 's': why"),
    (
        errors.EffectUnresolvedError("k", "run-failed", error="OSError"),
        "OSError; effect 'k' may have happened, so call again to reconcile",
    ),
    (errors.EffectUnresolvedError("k", "run-failed", RECORD), "call again to retry"),
    (errors.EffectUnresolvedError("k", "run-failed", advice="wait"), "effect 'k': wait"),
    (errors.EffectUnresolvedError("k", "proof-rejected", RECORD), "will not be repeated"),
    (
        errors.EffectUnresolvedError("k", "too-early", retry_at=datetime(2027, 1, 31, 2, 0, 0, 1, UTC)),
        "02:00:01 UTC (retry_at)",
    ),
    (errors.EffectUnresolvedError("k", "restored"), "confirm the restore"),
    (errors.EffectUnresolvedError("k", "uncertain"), "then resolve it"),
    (errors.EffectFailedError("k", "why", RECORD), "retry_failed=True"),
    (errors.EffectFailedError("k", "why", has_happened=True), "with Accepted to record its result"),
    (errors.EffectConflictError("k", "why", RECORD), "effect 'k': why"),
    (errors.EffectPrunedError("k", 4), "pruned (position 4)"),
    (errors.EffectInFlightError("k", 7, RECORD), "in process 7"),
    (errors.CorruptRecordError(4, "why", "k"), "position 4 of effect 'k' is corrupt"),
    (errors.CorruptRecordError(None, "why", stream="s"), "record of stream 's' is corrupt"),
    (errors.CorruptRecordError(None, "why", stream="s", advice="reset it"), "stream 's': why. Reset it"),
    (errors.JournalFullError("j", "why"), "is full: why"),
    (errors.JournalClosedError("postgresql://u:SECRET@db/app"), "postgresql://u:***@db/app"),
    (errors.JournalUsageError("j"), "without readonly=True"),
    (errors.JournalBusyError("j", 7), "writer lock is held by process 7"),
    (errors.UnsupportedFormatError("j", 2, 3), "format 3, found format 2"),
    (errors.CommitFailedError("j", "why"), "why. Check the disk"),
]


@pytest.mark.parametrize("error, message", MESSAGES)
def test_error_has_a_safe_message_and_survives_pickling(error: errors.JournalError, message: str) -> None:
    restored = pickle.loads(pickle.dumps(error))

    assert message in str(error)
    assert "SECRET" not in repr(error)
    assert (repr(restored), vars(restored)) == (repr(error), vars(error))


@pytest.mark.parametrize(
    "template",
    [
        "cannot connect to postgresql://app:{0}@{0}/{0}@db:5432/app",
        "postgresql://db/app?schema=orders&options={0}",
        "postgresql://app:a?schema={0}@db/app",
        "https://api.example/v1?schema={0}",
        "redis://:{0}@cache",
        "https://{0}{0}@github.com/a/b",
        "401 for url: https://api.example/v1?key={0}&access_token={0}&X-Amz-Signature={0}",
        "host=db password='a {0}' user=app",
        '{{"client_secret": "a\\"{0}", "apiKey":"{0}"}}',
        '"{{\\"password\\": \\"a {0}\\"}}"',
        "{{'Authorization': 'Token {0}', 'X-Api-Key': b'{0}'}}",
        "[(b'authorization', b'Token {0}'), ('x-api-key', '{0}')]",
        "Cookie: a=1; session={0}",
        "invalid header value b'Bearer {0}'",
        "AWS_SECRET_ACCESS_KEY={0}",
        "invalid: sk_live_{0}, sk-proj-{0}, ghp_{0}, xoxb-{0}, AKIA{0}, eyJhbGciOiJ9.{0}.{0}",
        "https://hooks.slack.com/services/T1/B1/{0}",
        "-----BEGIN RSA PRIVATE KEY-----\n{0}\n-----END RSA PRIVATE KEY-----",
    ],
)
def test_credential_is_masked(template: str) -> None:
    assert "SECRET0" not in mask_credentials(template.format("SECRET0123456789"))


@pytest.mark.parametrize(
    "text",
    [
        "postgresql://localhost:8000/ann@example.com",
        "cannot reach 'https://example.com/', or read /var/orders",
        "postgresql://db:5432/app?schema=orders",
        "cannot open 'postgresql://db:5432/app?schema=orders': it is too new",
        "max_tokens: 5, key='k'",
        "Basic authentication failed",
        "password is wrong",
        "invalid literal for int() with base 10: 'five'",
        "failed to resolve host 'db': Name or service not known",
        "Failed to parse: line 3",
        "effect ('token', 'a') failed",
    ],
)
def test_ordinary_text_is_not_masked(text: str) -> None:
    assert mask_credentials(text) == text


@pytest.mark.slow
@pytest.mark.parametrize(
    "unit",
    [
        "a",
        "://a:",
        "://",
        "token ",
        "token='",
        "Bearer ",
        "eyJ-",
        "-----BEGIN PRIVATE KEY-----",
        "a?",
        "://a/.",
        "url: ",
        "resolve host ",
        "'a",
    ],
)
def test_masking_finishes_on_repetitive_text(unit: str) -> None:
    """A quadratic pattern would exceed the test timeout."""
    assert len(error_text(ValueError(unit * (1_000_000 // len(unit))))) <= TEXT_CHARS_MAX


def test_credential_at_the_length_limit_is_masked() -> None:
    text = error_text(OSError("x" * (TEXT_CHARS_MAX - 25) + " db://u:" + "SECRET" * 9 + "@example.com"))

    assert "SECRET" not in text
    assert len(text) == TEXT_CHARS_MAX


@pytest.mark.parametrize(
    "redact, expected", [(str.upper, "OSError: TOKEN=***"), (lambda _: None, "OSError"), (int, "OSError")]
)
def test_redact_applies_after_masking_and_may_fail(redact: Any, expected: str) -> None:
    assert error_text(OSError("token=a"), redact) == expected


def test_unprintable_exception_is_formatted() -> None:
    class UnprintableError(Exception):
        def __str__(self) -> str:
            raise RuntimeError

    assert error_text(UnprintableError()) == "UnprintableError: <str() failed>"
    assert error_text(OSError("\ud800")) == "OSError: \\ud800"


def test_reused_command_key_has_one_note_after_pickling() -> None:
    error = pickle.loads(pickle.dumps(errors.IdentityConflictError("", "request-1", 2)))

    (note,) = error.__notes__
    assert note.startswith("If you renamed or moved the command")


def test_permanent_failure_is_recorded_with_the_providers_error_first() -> None:
    error = errors.EffectFailedError("k", "Declined: no funds", SimpleNamespace(reason="permanent"))

    assert str(error).startswith("effect 'k' failed permanently and will not be retried (Declined: no funds). If you")
    assert error_text(error).startswith("Declined: no funds; effect 'k' failed permanently")
