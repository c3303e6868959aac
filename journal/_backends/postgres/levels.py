"""Raises the level in a journal's header, which keeps out the releases that would misread the journal."""

from __future__ import annotations

from typing import Any, Final

from journal._backends.postgres import owners, schema
from journal._backends.postgres.client import LOCK_TIMEOUT, NO_PRIVILEGE, TAKEN_OVER, Client, StatementError
from journal._format.records import LEVEL
from journal.errors import JournalBusyError

UPDATE_LEVEL: Final = f"UPDATE :schema.header SET level = {LEVEL:d} WHERE level < {LEVEL:d};"
"""Works with the routines of any release, but only for the role that owns the journal."""
_CALL_ROUTINE: Final = f"SELECT :schema.apply_action('raise_level'::text, '{LEVEL:d}'::jsonb);"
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
_EARLIER_RELEASE: Final = "an earlier release of effect-journal"
_STOP_ADVICE: Final = "stop every process of that release, then retry"


def raise_level(client: Client, header: Any) -> None:
    """Keep earlier releases out of the journal with this header row. If that fails, the level stays as it was.

    Raises:
        JournalBusyError: A process of an earlier release may be running.
        PermissionError: The role can't change the level until the routines are replaced.
    """
    if header["level"] >= LEVEL:
        return
    earlier = f"owner IN (SELECT owner FROM :schema.heartbeats WHERE level < {LEVEL:d} AND ended_at IS NULL)"
    dead_owners = []  # Only this machine can tell that these processes have died.
    for owner in owners.read_owners(client, earlier):
        if owner.status != "ended":
            raise _owner_error(client.address.location, owner)
        dead_owners.append(owner.owner)

    has_routine = header["schema_version"] >= _FIRST_ROUTINES_VERSION
    update = _CALL_ROUTINE if has_routine else UPDATE_LEVEL
    script = schema.PREAMBLE + update + _CHECK_AND_COMMIT.format(level=LEVEL, dead_owners=dead_owners)
    try:
        client.retry(lambda seconds: client.execute(script, None, seconds))
    except StatementError as error:
        raise _public_error(client, error) from None


def _owner_error(location: str, owner: owners.Owner) -> JournalBusyError:
    reason = f"process {owner.pid} on {owner.host} has opened it with {_EARLIER_RELEASE}"
    advice = (
        f"{_STOP_ADVICE}. `journal store owners URL` lists them. "
        f"If this one has already stopped, run `journal store owners retire URL {owner.owner:016x}`"
    )
    return JournalBusyError(location, None, reason, advice)


def _public_error(client: Client, error: StatementError) -> Exception:
    location = client.address.location
    if error.code == TAKEN_OVER:
        return JournalBusyError(location, None, f"a process has just opened it with {_EARLIER_RELEASE}", _STOP_ADVICE)
    if error.code == LOCK_TIMEOUT:
        return JournalBusyError(location, None, "its header is locked", "check pg_locks, then retry")
    if error.code == NO_PRIVILEGE:
        return PermissionError(
            f"this role can't upgrade journal {location!r} for this release ({error}). "
            "Run `journal store migrate URL` as a role that owns the schema, then retry"
        )
    return client.public_error(error)
