"""Moving a private module changes no stored name or digest."""

import hashlib
import pickle
from collections.abc import Callable

import msgspec

import journal
from journal import Journal
from journal._base.codec.payloads import Codec

ATTEMPT = journal.Attempt("charge", 1, "0" * 32)


class Attempt(msgspec.Struct):
    """An application's class. Only its module distinguishes it from the library's."""

    number: int


def test_attempt_keeps_its_stored_name_beside_a_namesake(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(events=Attempt | journal.Attempt, enc_hook=str, dec_hook=lambda _, value: value)

    j.append("attempts", ATTEMPT, op_id="1")

    [entry] = j.store.log()
    assert entry.fields["data"] == {
        "$type": "journal._runtime.attempts.Attempt",
        "key": "charge",
        "attempt": 1,
        "idempotency_key": "0" * 32,
        "deadline": None,
        "_signal": None,
    }
    # A search and replace of module paths would change both the class and the name above, but not this hash.
    assert hashlib.sha256(entry.fields["data"]["$type"].encode()).hexdigest().startswith("3282d832874ac610")


def test_attempt_keeps_its_fingerprint() -> None:
    assert Codec().fingerprint(ATTEMPT).hex() == "c77c651c06eedb725b802e38380dad0e"


def test_attempt_can_be_pickled() -> None:
    assert pickle.loads(pickle.dumps(ATTEMPT)) == ATTEMPT
