"""The problems that `Admin.status` lists, and the actions that it offers for them. Both types are provisional."""

from __future__ import annotations

from datetime import datetime
from typing import Any, Literal

import msgspec

from journal.errors import StoredKey
from journal.values import _Response


class Remedy(msgspec.Struct, _Response, frozen=True, repr_omit_defaults=True):
    """An action that can end a `Problem`, or that shows more about it. This class is provisional.

    `journal status` prints each remedy as a command, and the web interface shows it as a form. A remedy is only listed
    if the action would have accepted it when the status was read. In Python, you can usually apply one like this:
    `getattr(j.admin, remedy.action)(**remedy.arguments, actor="ann", reason=remedy.reason)`.

    Attributes:
        action: The name of a method of `Admin`, such as "park_event" or "retry_consumer". An action that only the
            command line and the web interface offer has a name of its own, such as "resolve_group".
        purpose: When or why to use it, with any warning, in English. It introduces the command, and has no final
            punctuation. It names the `subject`, and says which effects the action will run or drop, as far as they
            are recorded.
        arguments: The method's arguments by name, without `actor` and `reason`. If `dry_run` is among them, the remedy
            is a preview.
        reason: A suggestion for the action's `reason`. It is empty if the action takes none, or you have to explain.
        outcome: For a resolution, the outcome to which `purpose` refers. If it is `None`, the choice is yours.
        subject: A short name for what it applies to, such as "row 'bob'" or "step 'charge' of order/7". It is empty if
            that is the whole journal.
        position: The position of the first event that the action covers. It's only set if `arguments` has no
            `position`.
    """

    action: str
    purpose: str
    arguments: dict[str, Any] = {}
    reason: str = ""
    outcome: Literal["accepted", "not-performed", "uncertain", "as-found"] | None = None
    subject: str = ""
    position: int | None = None


class Problem(msgspec.Struct, _Response, frozen=True, repr_omit_defaults=True):
    """One cause of trouble or delay, as `Status.problems` lists it. This class is provisional.

    No problem hides another. For example, if a worker has stopped while a `KeyError` was blocking three streams, you
    get one problem for the error, with a `count` of 3, and another for the missing process. The fields for an event and
    an effect describe the first one that has this cause, preferring one that needs an operator.

    Attributes:
        reason: The kind of problem. For a consumer, it's one of the values of `CursorStatus.reason`, or one of these:

            - `outage`: `provider` keeps failing, and `count` streams wait for it. Their failures aren't listed
              separately. If `provider` is `None`, the consumer's own circuit breaker is open.
            - `at-limit`: so many effects are in doubt that no new effect starts at `provider`. If `provider` is `None`,
              that applies to the whole consumer.
            - `slow`: `provider` isn't failing, but has more events than its slots or its rate limit can take.
            - `stopped`: the consumer has work, but no process is running it. After five minutes, this becomes
              `unattended`.
            - `overdue`: the event has been waiting behind a failure for a week.
            - `parked`, `queued`, `retry-failed`: an operator has parked the event, and may have asked for its retry.

            A list of `run_rows` has one problem for each `LeftRow.state` among its unfinished rows. Their reasons are
            `waiting`, `withheld` (for missing rows), `permanent-failure` (rejected), `conflict` (changed), `uncertain`,
            `parked` and `error` (stuck).

            The other problems concern:

            - Effects: `uncertain-effect`, `continued-effect`, `hung-effect`, `duplicate-effect`, `permanent-failure`,
              `failed-in-doubt`, `failed-in-a-row` and `unwanted-in-a-row`. A `failed-effect`, such as a declined
              refund, didn't happen but needs an operator, so `Status.uncertain` counts it too.
            - A restore: `unconfirmed-restore`, `held`, `looking-up`, `logged-success` and `missing-effect`.
            - Timers: `timer-failing`, `timer-held`, `timer-late` and `timer-queue`.
            - Storage: `upgrade`, `full`, `mirror`, `outbox-waiting` and `outbox-refused`.
        summary: What is wrong, as a short sentence in English without a full stop. It includes the count.
        needs_operator: Whether someone has to act. Otherwise the problem is expected to end by itself, or is harmless.
        count: How many things have this cause. For a consumer, these are events, each of which blocks the later events
            of its stream or of the whole consumer. It is 1 for a state, such as a pause or a full disk.
        is_lower_bound: Whether there may be more than `count`, because a status only reads the first few hundred.
        consumer: The name of the consumer or cursor that it concerns, or `None`.
        error: The error behind it, or `None`.
        provider: The `Intent.provider` at which it has occurred, or `None`.
        stream: The stream of the first event, or `None`.
        op_id: The ID of that event.
        position: The position of that event.
        key: The key of the first effect, or `None`.
        group: The `EffectDetail.group` of its effects, if they can be resolved together.
        since: When it began, or else when its first event was appended. It is `None` if neither is known.
        retry_at: When the next try or poll of that event is due, or `None` if none is planned for the future.
        attempts: How often the consumer has tried that event, including tries that only called `reconcile`.
        behind: The number of later events that are known to wait behind the events in `count`.
        blocks_others: Whether it also blocks other streams than those of its own events.
        may_have_happened: Whether that event has an unfinished effect that may have happened.
        worker: The process that you may have to restart or whose log has the details, as `<host>:<process ID>`.
        rows: A human-readable table of the first few affected items, such as effects or lost requests.
        advice: What to do, in English, with a line for each paragraph.
        remedies: The actions that you can take, starting with the most likely one.
    """

    reason: str
    summary: str
    needs_operator: bool = False
    count: int = 1
    is_lower_bound: bool = False
    consumer: str | None = None
    error: str | None = None
    provider: str | None = None
    stream: str | None = None
    op_id: str | None = None
    position: int | None = None
    key: StoredKey | None = None
    group: str | None = None
    since: datetime | None = None
    retry_at: datetime | None = None
    attempts: int = 0
    behind: int = 0
    blocks_others: bool = False
    may_have_happened: bool = False
    worker: str | None = None
    rows: tuple[dict[str, object], ...] = ()
    advice: str = ""
    remedies: tuple[Remedy, ...] = ()
