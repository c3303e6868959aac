"""Gives a key to each call of an effect or step that has no `once_per`, and finds the recorded call that it repeats.

The key is the job, the function, a digest of the compared arguments, and the call's number among equal calls. It does
not depend on the order of different calls, so a call keeps its idempotency key even if a restore loses its record.

A deployment can change the digest of equal arguments, for example by adding a parameter. A call whose key has no record
is therefore compared by name with the recorded calls, and *borrows* the key of the first one that is equal.
"""

from __future__ import annotations

import contextlib
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import msgspec

from journal._codec.keys import decode_key, encode_key
from journal._codec.payloads import TypeMismatchError
from journal._format.records import AS_NEW, CallRecord, JobRecord
from journal.app._engine.model.declarations import AppContext
from journal.app._engine.running.branches import CallReplay, call_id, first_position
from journal.app._engine.running.history import CallHistory
from journal.errors import Key

_DIGEST_BYTES: Final = 8

_Index = dict[tuple[str, ...], dict[tuple[bytes, ...], deque[CallRecord]]]
"""Recorded calls, oldest first, by the names of the arguments that can be compared and then by their fingerprints."""


class Identity(msgspec.Struct):
    """What tells a call from the other calls of its function in a job.

    Attributes:
        values: The compared arguments that are stored, as they read back.
        digests: The fingerprints of the other compared arguments.
        excluded: The excluded arguments, unless the function has `match=`.
        load: Decodes the stored JSON of a parameter with its current annotation.
        digest: The digest of all compared arguments. `Matcher.key_for` sets it.
    """

    name: str
    values: dict[str, Any]
    digests: dict[str, bytes]
    excluded: dict[str, Any]
    load: Callable[[str, bytes], Any]
    digest: str = ""


class Matcher:
    """Matches the calls of one execution with the recorded ones. Threads may share it.

    Attributes:
        fingerprint: Hashes an argument of one of this job's calls.
        lent: By function and digest, a recorded call whose key a call with another digest has borrowed.
        excluded: By function and digest, `Identity.excluded` of the first such call in this execution.
        displaced: By function and stored arguments, the recorded effects whose keys went to calls with other arguments.
        displacing: By function and stored arguments, the number of calls that got such a key.
    """

    def __init__(self, app: AppContext, job: JobRecord, history: CallHistory, *, in_reaction: bool) -> None:
        self.lent: dict[tuple[str, str], CallRecord] = {}
        self.excluded: dict[tuple[str, str], dict[str, Any]] = {}
        self.displaced: dict[tuple[str, bytes | None], list[CallRecord]] = defaultdict(list)
        self.displacing: Counter[tuple[str, bytes | None]] = Counter()
        self._job = job
        self._taken_keys = {each.key: each.used_key for each in job.hold_answers if each.used_key != each.key}
        self._prefix = encode_key((job.handler, job.epoch, job.op_id))
        self._history = history
        self.fingerprint = partial(app.ctx.codec.fingerprint, in_reaction=in_reaction)
        self._lock = app.new_lock()
        self._counts: Counter[tuple[str, str]] = Counter()
        self._given: dict[Key, tuple[str, str]] = {}
        self._repeats: dict[tuple[str, str], deque[Key]] = defaultdict(deque)
        # The repeats that earlier executions were owed for hidden results, until this one hides those too.
        self._hidden: dict[tuple[str, str], deque[Key]] = defaultdict(deque)
        self._unmatched: dict[str, dict[bytes, CallRecord]] = defaultdict(dict)
        self._indexes: dict[str, _Index] = {}

    def prepare(self, replay: CallReplay) -> None:
        """Note the recorded calls that the handler may have relied on. Any other call can simply be made anew."""
        for row in self._history.calls.values():
            call = row.record
            if call.kind not in ("effect", "step"):
                continue
            has_result = self._history.has_result(call)
            if call.is_keyed:
                is_expected = first_position(row) > self._job.path_accepted_at
            else:
                is_expected = AS_NEW not in self.accepted(call)
                if has_result or call.cancelled_after:
                    self._unmatched[call.name][call.key] = call
            if has_result and is_expected:
                replay.expected[call.name][call_id(call)] = call

    def key_for(self, identity: Identity, *, may_repeat: bool) -> Key:
        """Return the key of a call that the handler has just made. A thread never repeats its own hidden call."""
        compared = identity.values | {name: digest.hex() for name, digest in identity.digests.items()}
        identity.digest = self.fingerprint(compared)[:_DIGEST_BYTES].hex()
        equals = (identity.name, identity.digest)
        with self._lock:
            self.excluded.setdefault(equals, identity.excluded)
            if may_repeat and (repeats := self._repeats.get(equals)):
                return repeats.popleft()
            own = self._next_key(equals)
            key: Key = own
            encoded = self._prefix + encode_key(own[-3:])[1:]  # Encoding the job's parts each time would slow replays.
            if taken := self._taken_keys.get(encoded):  # After a restore, an operator has given it a logged call's key.
                key, encoded = decode_key(taken), taken
            if equal := self._borrow(identity, encoded):
                key, encoded = decode_key(equal.key), equal.key
            if row := self._history.calls.get(("effect", encoded)) or self._history.calls.get(("step", encoded)):
                self._hidden[equals].extend([key] * row.record.hidden_uses)
            elif hidden := self._hidden.get(equals):  # The replay is slower or faster, but must not send it again.
                self._counts[equals] -= 1
                return hidden.popleft()
            self._given[key] = equals
            return key

    def repeat(self, call: CallRecord) -> None:
        """Make the next equal call the same call, because the handler has not learned whether this one happened."""
        key = decode_key(call.key)
        with self._lock:
            equals = self._given.get(key)  # With `once_per`, equal calls have the same key anyway.
            if equals is None or key in self._repeats[equals]:
                return
            self._repeats[equals].append(key)
            if key in (hidden := self._hidden[equals]):
                hidden.remove(key)

    def _next_key(self, equals: tuple[str, str]) -> tuple[Any, ...]:
        while True:
            self._counts[equals] += 1
            key = (self._job.handler, self._job.epoch, self._job.op_id, *equals, self._counts[equals])
            if key not in self._given:
                return key

    def _borrow(self, identity: Identity, encoded: bytes) -> CallRecord | None:
        """Unless a call's own key has a record, return an equal call that other code has recorded, if there is one."""
        unmatched = self._unmatched[identity.name]
        recorded = unmatched.pop(encoded, None)
        if recorded or not unmatched or ("effect", encoded) in self._history.calls:
            return None
        equal = min(self._equal_calls(identity, unmatched), key=self._position, default=None)
        if equal is not None:
            del unmatched[equal.key]
            self.lent[equal.name, _digest_of(equal)] = equal
        return equal

    def _equal_calls(self, identity: Identity, unmatched: dict[bytes, CallRecord]) -> list[CallRecord]:
        """Return the first equal call for each set of parameters that the function has had."""
        if identity.name not in self._indexes:
            index = self._indexes[identity.name] = defaultdict(lambda: defaultdict(deque))
            for call in unmatched.values():
                recorded = self._recorded_fingerprints(identity, call)
                index[tuple(recorded)][tuple(recorded.values())].append(call)
        own, found = self._fingerprints(identity), []
        for names, groups in self._indexes[identity.name].items():
            calls = groups.get(tuple(own[name] for name in names))
            while calls and calls[0].key not in unmatched:
                calls.popleft()
            if calls and _digest_of(calls[0]) != identity.digest:  # Otherwise it is for the call with its number.
                found.append(calls[0])
        return found

    def changes(self, identity: Identity, call: CallRecord) -> tuple[str, ...]:
        """Return the names of the compared arguments in which a recorded call differs."""
        own = self._fingerprints(identity)
        return tuple(name for name, old in self._recorded_fingerprints(identity, call).items() if old != own[name])

    def accepted(self, call: CallRecord) -> list[str]:
        """Return the parameters of a recorded call whose change an operator has accepted.

        `AS_NEW` may be among them.
        """
        return [
            parameter
            for function, parameter, position in self._job.accepted_changes
            if function == call.name and self._position(call) <= position
        ]

    def _fingerprints(self, identity: Identity) -> dict[str, bytes]:
        return identity.digests | {name: self.fingerprint(value) for name, value in identity.values.items()}

    def _recorded_fingerprints(self, identity: Identity, call: CallRecord) -> dict[str, bytes]:
        """Return the fingerprints of the arguments of a recorded call that are still compared."""
        stored, digests = split_arguments(call.arguments), dict(call.digests)
        names = {*identity.values, *identity.digests} & {*stored, *digests}
        fingerprints = {}
        for name in sorted(names.difference(self.accepted(call))):
            fingerprints[name] = digests.get(name, b"")  # A value that no longer fits its annotation equals nothing.
            with contextlib.suppress(KeyError, TypeError, TypeMismatchError):
                fingerprints[name] = self.fingerprint(identity.load(name, stored[name]))
        return fingerprints

    def _position(self, call: CallRecord) -> int:
        return first_position(self._history.calls[call_id(call)])


def split_arguments(arguments: bytes | None) -> dict[str, bytes]:
    """Return the JSON of each argument in `CallRecord.arguments`."""
    parts = msgspec.json.decode(arguments or b"{}", type=dict[str, msgspec.Raw])
    return {name: bytes(part) for name, part in parts.items()}


def _digest_of(call: CallRecord) -> str:
    return str(decode_key(call.key)[-2])
