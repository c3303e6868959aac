"""Raises the level in a journal's header, which keeps out the releases that would misread the journal."""

from __future__ import annotations

from typing import Final

from journal._backends.postgres import owners, schema
from journal._backends.postgres.client import LOCK_TIMEOUT, NO_PRIVILEGE, TAKEN_OVER, Client, StatementError
from journal._backends.postgres.session import ServerSession
from journal.errors import JournalBusyError

UPDATE_LEVEL: Final = "UPDATE :schema.header SET level = {level:d} WHERE level < {level:d};"
"""Works with the routines of any release, but only for the role that owns the journal."""
_CALL_ROUTINE: Final = "SELECT :schema.apply_action('raise_level'::text, '{level:d}'::jsonb);"
"""Works for every writer, from `_FIRST_ROUTINES_VERSION` on."""
_FIRST_ROUTINES_VERSION: Final = 8

# A process of an earlier release can open the journal after we have listed the owners, and would then go on writing
# at a level that it doesn't know. It inserts its row under a lock on the header. Once we have updated the header, we
# therefore either see that row and roll back, or the process waits for our commit and rejects the new level.
_CHECK_AND_COMMIT: Final = """
DO $$ BEGIN
    IF EXISTS (
        SELECT FROM :schema.heartbeats
        WHERE level < {level:d} AND ended_at IS NULL AND owner <> ALL (ARRAY{dead_owners}::bigint[])
    ) THEN
        RAISE 'an earlier release has opened the journal' USING ERRCODE = 'JR011';
    END IF;
END $$;
SELECT :schema.barrier();
COMMIT;
"""
_EARLIER_RELEASE: Final = "an earlier release, which doesn't know timers, sagas or acknowledged losses"


class Levels:
    """Raises the level for one handle's writes, and remembers when that is no longer necessary."""

    def __init__(self, session: ServerSession) -> None:
        self._session = session
        self._level = 0
        self._restored_at = 0

    def require(self, level: int) -> None:
        """Make sure that the journal has at least `level`. If this fails, the level stays as it was.

        Raises:
            JournalBusyError: A process that doesn't know the level may be running.
            PermissionError: The role can't change the level until the routines are replaced.
        """
        # A failover after we raised the level can undo that change. If we kept trusting the cached level, earlier
        # releases could open the journal and misread our write. The server rejects a batch whose `restored_at` is out
        # of date, so the write comes through here again, and we reread the level.
        restored_at = self._session.witness.restored_at
        if self._level >= level and self._restored_at == restored_at:
            return
        client = self._session.client
        (header,) = client.select("SELECT level, schema_version FROM :schema.header")
        self._level = header["level"]
        self._restored_at = restored_at
        if self._level < level:
            _raise_level(client, level, has_routine=header["schema_version"] >= _FIRST_ROUTINES_VERSION)


def _raise_level(client: Client, level: int, *, has_routine: bool) -> None:
    earlier = f"owner IN (SELECT owner FROM :schema.heartbeats WHERE level < {level:d} AND ended_at IS NULL)"
    dead_owners = []  # Only this machine can tell that these processes have died.
    for owner in owners.read_owners(client, earlier):
        if owner.status != "ended":
            raise _owner_error(client.address.location, owner)
        dead_owners.append(owner.owner)

    update = _CALL_ROUTINE if has_routine else UPDATE_LEVEL
    script = (schema.PREAMBLE + update + _CHECK_AND_COMMIT).format(level=level, dead_owners=dead_owners)
    try:
        client.retry(lambda seconds: client.execute(script, None, seconds))
    except StatementError as error:
        raise _public_error(client, error) from None


def _owner_error(location: str, owner: owners.Owner) -> JournalBusyError:
    reason = f"process {owner.pid} on {owner.host} has opened it with {_EARLIER_RELEASE}"
    advice = (
        "upgrade or stop that process, then retry. "
        f"If it has already stopped, run `journal store owners retire URL {owner.owner:016x}`"
    )
    return JournalBusyError(location, None, reason, advice)


def _public_error(client: Client, error: StatementError) -> Exception:
    location = client.address.location
    if error.code == TAKEN_OVER:
        reason = f"a process has just opened it with {_EARLIER_RELEASE}"
        return JournalBusyError(location, None, reason, "upgrade or stop that process, then retry")
    if error.code == LOCK_TIMEOUT:
        return JournalBusyError(location, None, "its header is locked", "check pg_locks, then retry")
    if error.code == NO_PRIVILEGE:
        return PermissionError(
            f"this role can't store the first timer, handled failure or acknowledged missing effect in journal "
            f"{location!r} ({error}). "
            "Run `journal store migrate URL` as the role that owns the journal, then retry. Your service can stay up."
        )
    return client.public_error(error)
