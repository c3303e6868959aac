"""Recurring timers. A cron timer is stored with its next *tick*, and firing replaces that tick with the following one.

The ID of a tick's event comes from the timer's name and the tick. A tick therefore can't be appended twice, even if the
clock goes back, and its effects keep their keys after a restore. cronsim finds the local times that an expression
matches. Daylight saving follows the rules of Debian's cron.
"""

from __future__ import annotations

from datetime import date, datetime, time, timedelta, tzinfo
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from journal._base.codec.keys import check_name, encode_key
from journal._base.format.records import RestoredRow, StepRecord, TimerRow
from journal._base.format.tables import STEPS
from journal._base.primitives.requests import Context, Steps
from journal._base.primitives.validation import check_stream
from journal._base.storage import Conflict, Decision, Reader, Write, read_restored
from journal._base.support.imports import late_import
from journal._base.support.sizes import SECOND_NS
from journal._base.support.times import UNIX_EPOCH, to_datetime, to_nanoseconds
from journal._engine.log.hooks import Hooks
from journal._engine.timers import permission, rows, setting
from journal._engine.timers.rows import TimersByStream, TimerUpdate

_TEXT_BYTES_MAX: Final = 1_024
"""An expression that lists every minute, hour and day is shorter than this."""
_MATCHES_MAX: Final = 3_000
"""The matches to search for one tick. A change of the clocks skips or repeats a day at most, which has 1,440."""
_FIELDS_ADVICE: Final = "Give the minute, hour, day of the month, month and day of the week, as in '30 2 * * *'."
_FIRST_RECORD_KEY: Final = encode_key("journal.cron")


def declare(
    ctx: Context, hooks: Hooks, stream: str, data: Any, *, expression: str, timezone: str, name: str
) -> Steps[None]:
    """Store a cron timer, or update the one with this name. See `Journal.cron`."""
    stream = check_stream(stream)
    name = setting.check_timer_name(name)
    now = ctx.now()
    timer = TimerRow(
        stream=stream,
        name=name,
        payload=setting.encode_event(hooks, stream, name, data),
        cron=_check_expression(expression),
        timezone=_check_timezone(timezone),
    )
    declared = tick_after(timer, now, now)

    def change(reader: Reader, stored: TimersByStream) -> TimersByStream:
        old = stored[stream]
        restore = read_restored(reader)
        new = [_redeclare(each, declared, now, restore) if each.name == name else each for each in old]
        if not any(each.name == name for each in old):
            new.append(declared)
        rows.check_room(stream, old, new)
        return {stream: new}

    def start_log(reader: Reader, _: object) -> Write:
        # A row gets the position of the log's last record. In an empty log that would be 0, which
        # the guard of a command takes for an absent row. The command would then overlook this timer.
        if reader.head():
            return Write()
        return Write({STEPS + _FIRST_RECORD_KEY: 0}, [StepRecord(_FIRST_RECORD_KEY, now, b"null", None)])

    yield from permission.record_hooks(ctx, hooks)
    update = TimerUpdate([stream], change, now)
    while isinstance((yield from update.commit(Decision(start_log))), Conflict):
        # Another process wrote the log's first record at the same moment. That
        # rejected our whole write, including the timer, so commit the timer again.
        pass


def _redeclare(old: TimerRow, declared: TimerRow, now: int, restore: RestoredRow | None) -> TimerRow:
    """Return what becomes of a stored timer when the service declares its name again."""
    if not old.cron or is_ahead(old, now):
        return declared
    updated = replace(old, payload=declared.payload, cron=declared.cron, timezone=declared.timezone)
    has_same_schedule = (old.cron, old.timezone) == (declared.cron, declared.timezone)
    if has_same_schedule and not _has_outdated_tick(old, now):
        return updated
    day = _day_in(old.op_id)
    if day is not None and _differ_only_in_time_of_day(old, declared):
        # The pending run keeps its date, so that the change neither repeats nor skips a day.
        moved = _tick_on(declared, day)
        if _tick_id(declared, moved) == old.op_id:
            return replace(updated, at=moved)
    # A tick that was due before a restore may have run in the history that was lost. The
    # new schedule would give that run another ID, so that its effects would happen again.
    may_have_run = restore is not None and old.at <= restore.at
    keeps_run = old.at <= now and not may_have_run
    return updated if keeps_run else declared


def _has_outdated_tick(timer: TimerRow, now: int) -> bool:
    """Return whether new rules for a timer's time zone have moved its next tick, which is stored in UTC."""
    # A due tick may have been kept from an earlier expression, so it need not match this one.
    return timer.at > now and _next_tick(timer, timer.at - SECOND_NS) != timer.at


def _differ_only_in_time_of_day(old: TimerRow, new: TimerRow) -> bool:
    have_one_time = _time_of_day(old) is not None and _time_of_day(new) is not None
    have_same_days = old.cron.split()[2:] == new.cron.split()[2:]
    return have_one_time and have_same_days


def is_ahead(timer: TimerRow, now: int) -> bool:
    """Return whether a cron timer got its next tick from a clock that has since gone back."""
    return now < min(timer.at, rows.assumed_time(timer))


def tick_after(timer: TimerRow, after: int, now: int) -> TimerRow:
    """Return a cron timer that is set for its first tick after a time."""
    tick = _next_tick(timer, after)
    return rows.set_for(_at_tick(timer, tick), tick, now)


def latest_tick(timer: TimerRow, now: int) -> TimerRow:
    """Return a due cron timer at the latest tick that it has reached.

    A timer for every minute misses half a million ticks in a year, so this bisects the time instead of visiting each.
    """
    latest = timer.at
    limit = now  # There is no tick between this time and now.
    while _next_tick(timer, latest) <= limit:
        middle = (latest + limit) // 2
        tick = _next_tick(timer, middle)
        if tick <= limit:
            latest = tick
        else:
            limit = middle
    return timer if latest == timer.at else _at_tick(timer, latest)


def past_tick(timer: TimerRow, op_id: str, now: int) -> TimerRow | None:
    """Return a cron timer at the past tick with this ID, which may come from an earlier schedule, or else `None`."""
    name, _, suffix = op_id.rpartition("#timer@")
    day = _day_in(op_id)
    try:
        if day is None:
            tick = to_nanoseconds(datetime.strptime(suffix, "%Y-%m-%dT%H:%M:%S%z"))
            usual_suffix = to_datetime(tick).isoformat()
        else:
            usual_suffix = day.isoformat()
            tick = _tick_on(timer, day)
            if _tick_id(timer, tick) != op_id or tick > now:  # The earlier schedule's time of day is unknown.
                tick = _midnight(timer, day)
    except (ValueError, OverflowError):  # The ID doesn't end with a tick.
        return None
    if suffix != usual_suffix:  # Another spelling, such as "Z" for "+00:00", would append the same tick again.
        return None
    is_own_past_tick = name == timer.name and 0 <= tick <= now
    return replace(timer, at=tick, op_id=op_id) if is_own_past_tick else None


def successor(timer: TimerRow, fired: TimerRow, now: int) -> TimerRow:
    """Return what becomes of a stored cron timer once a tick has fired. An operator may fire an earlier tick."""
    return timer if fired.at < timer.at else tick_after(timer, fired.at, now)


def _at_tick(timer: TimerRow, tick: int) -> TimerRow:
    return replace(timer, at=tick, op_id=_tick_id(timer, tick))


def _tick_id(timer: TimerRow, tick: int) -> str:
    """Return the ID of a tick's event. A run that happens once a day keeps its ID if its time of day changes."""
    time_of_day = _time_of_day(timer)
    if time_of_day is None:
        return f"{timer.name}#timer@{to_datetime(tick).isoformat()}"
    # Where daylight saving skips the hour before midnight, a tick moves into the next day but belongs to its own.
    day = (_local_time(timer, tick) - time_of_day).date()
    return f"{timer.name}#timer@{day.isoformat()}"


def _day_in(op_id: str) -> date | None:
    """Return the local date in the ID of a tick, or `None` if the ID has another form."""
    try:
        return date.fromisoformat(op_id.rpartition("@")[2])
    except ValueError:
        return None


def _tick_on(timer: TimerRow, day: date) -> int:
    """Return the first tick that belongs to a local date, or to a later one."""
    tick = _next_tick(timer, _midnight(timer, day) - SECOND_NS)
    belongs_to_day_before = _day_in(_tick_id(timer, tick)) == day - timedelta(days=1)
    return _next_tick(timer, tick) if belongs_to_day_before else tick


def _midnight(timer: TimerRow, day: date) -> int:
    return to_nanoseconds(datetime.combine(day, time(), _zone(timer.timezone)))


def _time_of_day(timer: TimerRow) -> timedelta | None:
    """Return the time after midnight at which a timer ticks, or `None` if its expression allows several."""
    minute, hour, *_ = timer.cron.split()
    if minute.isdigit() and hour.isdigit():
        return timedelta(hours=int(hour), minutes=int(minute))
    return None


def _next_tick(timer: TimerRow, after: int) -> int:
    """Return a timer's first tick after a time. Raise `ValueError` if there is none."""
    local = _local_time(timer, after)
    # During the first pass of a repeated hour, its earlier times of day are still to come again.
    repeated = to_nanoseconds(local.replace(fold=1)) - to_nanoseconds(local)
    start = local.replace(tzinfo=None) - timedelta(seconds=repeated / SECOND_NS)
    with late_import():
        import cronsim  # noqa: PLC0415
    # Never give cronsim a time zone. Where the clocks go back in the middle of an hour, as in
    # Pacific/Chatham, it then goes round in circles, sometimes without returning at all.
    matches = cronsim.CronSim(timer.cron, start)
    upcoming = []
    for match in islice(matches, _MATCHES_MAX):
        ticks = _ticks_at(timer, match)
        upcoming += [tick for tick in ticks if tick > after]
        if ticks and ticks[0] > after:  # No later match can have an earlier tick.
            return min(upcoming)
    raise ValueError(
        f"the cron expression {timer.cron!r} doesn't match any date and time in {timer.timezone!r}. {_FIELDS_ADVICE}"
    )


def _ticks_at(timer: TimerRow, match: datetime) -> list[int]:
    """Return the ticks for a local time that the expression matches, which the clocks may skip or repeat."""
    minute, hour, *_ = timer.cron.split()
    has_fixed_times = not minute.startswith("*") and not hour.startswith("*")
    local = match.replace(tzinfo=_zone(timer.timezone))
    if has_fixed_times:
        while _is_skipped(local):
            local += timedelta(minutes=1)
        return [to_nanoseconds(local)]
    if _is_skipped(local):
        return []
    return sorted({to_nanoseconds(local), to_nanoseconds(local.replace(fold=1))})


def _is_skipped(local: datetime) -> bool:
    # Only for a time that doesn't exist does the second fold give the earlier instant. See PEP 495.
    return to_nanoseconds(local.replace(fold=1)) < to_nanoseconds(local)


def _local_time(timer: TimerRow, at: int) -> datetime:
    return to_datetime(at).astimezone(_zone(timer.timezone))


def _check_expression(expression: object) -> str:
    """Return a valid cron expression, with single spaces between its fields."""
    text = check_name(expression, "expression", _TEXT_BYTES_MAX)
    fields = text.split()
    if len(fields) != 5:
        raise ValueError(
            f"the cron expression {expression!r} must have five fields, not {len(fields)}. {_FIELDS_ADVICE}"
        )
    with late_import():
        import cronsim  # noqa: PLC0415
    try:
        cronsim.CronSim(text, UNIX_EPOCH)  # This only parses it.
    except (cronsim.CronSimError, ValueError) as error:
        raise ValueError(f"the cron expression {expression!r} is invalid ({error}). {_FIELDS_ADVICE}") from None
    return " ".join(fields)


def _zone(name: str) -> tzinfo:
    with late_import():
        import zoneinfo  # noqa: PLC0415
    return zoneinfo.ZoneInfo(name)


def _check_timezone(timezone: object) -> str:
    name = check_name(timezone, "timezone", _TEXT_BYTES_MAX)
    if name.lower() in ("localtime", "posixrules"):
        raise ValueError(
            f"the time zone {name!r} differs from host to host. Use an IANA name, such as 'Europe/Berlin' or 'UTC'."
        )
    with late_import():
        import zoneinfo  # noqa: PLC0415
    try:
        zoneinfo.ZoneInfo(name)
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        raise ValueError(
            f"unknown time zone {name!r}. Use an IANA name, such as 'Europe/Berlin' or 'UTC'. "
            "If the name is right, this machine lacks the time zone database: pip install tzdata"
        ) from None
    return name
