"""Runs the clients in rounds, and injects a fault into each round."""

import random
import uuid
from collections import Counter
from pathlib import Path
from typing import Any

import msgspec

from journal import Journal
from tests.faults.crash.support.injection import NEVER
from tests.faults.property.histories.client import CHECKSUM, LAST_WRITE_ID, MAIN_STREAM, Bug, Role, serve
from tests.faults.property.histories.history import Call, Event, Followed, Log, Seen
from tests.support.processes import KILLED, Process, Processes
from tests.support.threads import BackgroundCall, wait_until

ROLES = (
    Role("threads", threads=3),
    Role("tasks", threads=2, is_async=True, follows=MAIN_STREAM),
    Role("uncached", cached_states=1, reducer=msgspec.structs.replace(CHECKSUM, copy=False), follows=MAIN_STREAM),
    Role("no reducer", threads=2, reducer=None),
)
END_SESSIONS = """
    SELECT count(*) FILTER (WHERE pg_terminate_backend(pid)) FROM pg_stat_activity
    WHERE application_name = %s AND state = 'active' AND query LIKE %s
"""


class Campaign:
    """The clients of one journal. `database` is a connection to its server, or `None` for LMDB.

    Attributes:
        counts: The number of faults of each kind, and of results by the name of their class.
    """

    def __init__(self, processes: Processes, opened: Journal, location: str, directory: Path, database: Any) -> None:
        self.counts: Counter[str] = Counter()
        self._processes = processes
        self._journal = opened
        self._directory = directory
        self._database = database
        self._application = uuid.uuid4().hex  # Other tests share the server.
        self._location = f"{location}&application_name={self._application}" if database else location
        self._random = random.Random(1)
        self._clients: dict[Role, Process[None]] = {}
        self._read_bytes: dict[Role, int] = {}
        self._calls: list[Call] = []

    def run_round(self, number: int, bug: Bug | None = None) -> None:
        """Let all clients race. Kill one in every other round, and end sessions in the rest."""
        self._start_clients(bug)
        # One stream is new, so that the clients also race for a first event. Another may have been idle for long.
        streams = [MAIN_STREAM, f"stream-{number + 1}", f"stream-{self._random.randint(0, number)}"]
        victim = ROLES[number // 2 % len(ROLES)] if number % 2 else None
        crash_at = self._random.choice([NEVER, 3, 4])  # at any time, before the second commit, or after it
        for role, client in self._clients.items():
            client.send((streams, crash_at if role is victim else NEVER))
        if victim:
            self._kill(victim, crash_at)
        replies = BackgroundCall(lambda: [client.receive() for client in self._clients.values()])
        if self._database and not victim:
            for kind in self._random.sample(["commit", "read"], 2):
                self._end_sessions(kind, replies)
        replies.result()
        self._collect()

    def check(self) -> Log:
        """Compare the calls so far with the log."""
        log = Log(list(self._journal.read()))
        log.check_calls(self._calls)
        return log

    def finish(self) -> None:
        """Let the followers catch up, stop the clients, and check everything."""
        self._start_clients(None)
        self._journal.append(MAIN_STREAM, Event(LAST_WRITE_ID, [MAIN_STREAM]), op_id=LAST_WRITE_ID)
        for client in self._clients.values():
            client.send(None)
            client.value()
        self._collect()
        log = self.check()
        for role in ROLES:
            # The server may apply a killed client's commit even after the last write.
            (last,) = log.writes[LAST_WRITE_ID]
            stored = [event for event in log.events[role.follows] if event.position <= last.position]
            assert self._followed(role) == stored, f"the follower {role.name!r} missed or repeated an event"
        assert list(self._journal.store.verify(deep=True)) == []

    def _start_clients(self, bug: Bug | None) -> None:
        """Start the missing clients. A follower continues after the last event that its predecessor recorded."""
        for role in ROLES:
            if role not in self._clients:
                after = max((event.position for event in self._followed(role)), default=0)
                self._file(role).write_bytes(b"")
                self._read_bytes[role] = 0
                self._clients[role] = self._processes.start(serve, self._location, role, self._file(role), after, bug)
                self._clients[role].receive()

    def _kill(self, role: Role, crash_at: int) -> None:
        client = self._clients.pop(role)
        if crash_at:
            client.receive()
        else:
            wait_until(lambda: self._file(role).stat().st_size > self._read_bytes[role] or client.exits_within(0))
        assert client.kill() == KILLED, client.value()
        self._processes.release(client)
        self.counts["kills"] += 1

    def _end_sessions(self, kind: str, replies: BackgroundCall[Any]) -> None:
        """Wait until some sessions are in a commit or a read, and end them. Give up at the end of the round."""

        def attempt() -> bool:
            (count,) = self._database.execute(END_SESSIONS, (self._application, f"%.{kind}%")).fetchone()
            self.counts[f"ended {kind}s"] += count
            return bool(count) or replies.is_done

        wait_until(attempt)

    def _collect(self) -> None:
        for role in ROLES:
            *lines, _unfinished = self._file(role).read_bytes()[self._read_bytes[role] :].split(b"\n")
            for line in lines:
                call = msgspec.json.decode(line, type=Call)
                self._calls.append(call)
                self._read_bytes[role] += len(line) + 1
                self.counts[type(call.result).__name__] += 1

    def _followed(self, role: Role) -> list[Seen]:
        results = (call.result for call in self._calls)
        return [each.event for each in results if isinstance(each, Followed) and each.follower == role.name]

    def _file(self, role: Role) -> Path:
        return self._directory / f"{role.name}.jsonl"
