"""The arguments of `journal.open`, their checks, and the store that they choose."""

from __future__ import annotations

import math
import os
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from journal._backends.lmdb.store import LmdbStore
from journal._backends.memory import MemoryStore
from journal._base import storage
from journal._base.primitives.validation import check_bool, check_choice, check_function, check_int, check_time
from journal._base.support.imports import late_import
from journal._base.support.marks import ONLY_ITS_EVENT, add_mark
from journal._base.support.sizes import MAP_BYTES_MAX, MAP_BYTES_MIN
from journal._engine.effects.options import provider_name
from journal._engine.log import hooks
from journal._engine.log.tag_declarations import Tag
from journal._engine.logging.log_writer import check_logger
from journal._engine.runtime.paths import check_directory, is_postgres_url, requiring_postgres
from journal._engine.runtime.type_check import CheckTypes
from recovery.rates import Rates
from recovery.retry import Duration

_RATE_MIN: Final = 1 / 86_401
"""One request a day, with room for the rounding of `1 / 24 / 60 / 60`."""


class OpenOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The arguments of `journal.open`, which documents them and has their defaults. `Handle` checks them."""

    path: str | os.PathLike[str]
    events: object
    state: hooks.Reducer | Sequence[hooks.Reducer] | None
    validate: Callable[[Any, Any], Any] | None
    authorize: Callable[[str, Any, Any], bool | str] | None
    upcast: Mapping[str | int | None, Callable[[Any], Any]] | None
    tags: Sequence[Tag]
    check_types: CheckTypes
    readonly: bool
    create: bool
    max_size: int | None
    mirror: str | os.PathLike[str] | None
    wait_timeout: Duration
    clock: Callable[[], int]
    logger: object
    grace: Duration
    uncertain_after_grace: bool
    run_timeout: Duration | None
    rate_limits: Rates | None
    inline_reconcile: bool
    enc_hook: Callable[[Any], Any] | None
    dec_hook: Callable[[Any, Any], Any] | None
    redact: Callable[[str], str] | None
    on_error: Callable[[BaseException], object] | None
    connect: Callable[[], Any] | None
    _map_size: int
    _waits_for_server: bool


def check_options(options: OpenOptions) -> None:
    """Check the arguments of `journal.open` that are not checked where they are used."""
    for name in ("readonly", "create", "uncertain_after_grace", "inline_reconcile"):
        check_bool(getattr(options, name), name)
    check_choice(options.check_types, "check_types", "refuse", "warn", "off")
    is_local = not is_postgres_url(options.path) and options.path != MemoryStore.location
    if options.mirror is not None and not is_local:
        raise ValueError("mirror needs a journal in a directory. On PostgreSQL, use a synchronous standby instead.")
    if options.max_size is not None:
        _check_max_size(options.max_size)
    parameters = {
        "enc_hook": ("value",),
        "dec_hook": ("type", "value"),
        "redact": ("text",),
        "on_error": ("error",),
        "connect": (),
    }
    for name, arguments in parameters.items():
        function = getattr(options, name)
        if function is not None:
            check_function(function, name, arguments)
    check_logger(options.logger)


def _check_max_size(size: Any) -> None:
    if not MAP_BYTES_MIN <= check_int(size, "max_size") <= MAP_BYTES_MAX:
        raise ValueError(f"max_size must be from {MAP_BYTES_MIN} to {MAP_BYTES_MAX} bytes, not {size}")


def checked_clock(clock: Callable[[], int]) -> Callable[[], int]:
    """Return a clock that raises if the application's clock gives an invalid time."""
    if clock is time.time_ns:
        return time.time_ns
    check_function(clock, "clock")
    return lambda: check_time(clock(), "the result of clock")


def checked_rates(rate_limits: object) -> Rates:
    """Return the requests per second for each provider, or raise `TypeError` or `ValueError`.

    For a function, return one that checks each answer.
    """
    if rate_limits is None:
        return {}
    if callable(rate_limits):
        check_function(rate_limits, "rate_limits", ("provider",))
        return partial(_ask_rate, rate_limits)
    if not isinstance(rate_limits, Mapping):
        raise TypeError(
            "rate_limits must map providers to requests per second, as in {'sms': 10}, or be a function of the "
            f"provider's name, not {rate_limits!r:.80}"
        )
    rates = {provider_name(key, "a key of rate_limits"): rate for key, rate in rate_limits.items()}
    if isinstance(rate_limits, defaultdict) or any("*" in name for name in rates):
        raise ValueError(
            "rate_limits only matches the exact names that it lists, so a name with '*' or a defaultdict wouldn't "
            "limit any others. Pass a function, such as lambda name: 2 if name.startswith('shop:') else None."
        )
    return {name: _checked_rate(rate, f"rate_limits[{name!r}]", "leave it out") for name, rate in rates.items()}


def _ask_rate(function: Callable[[str], object], provider: str) -> float | None:
    """Return a provider's rate. An error names the provider, and doesn't delay the events of any other."""
    subject = f"rate_limits({provider!r})"
    try:
        rate = function(provider)
    except Exception as error:
        raise add_mark(RuntimeError(f"{subject} raised {type(error).__name__}: {error}"), ONLY_ITS_EVENT) from error
    try:
        return None if rate is None else _checked_rate(rate, f"the result of {subject}", "return None")
    except (TypeError, ValueError) as error:
        add_mark(error, ONLY_ITS_EVENT)
        raise


def _checked_rate(rate: object, subject: str, without_limit: str) -> float:
    if not isinstance(rate, int | float) or isinstance(rate, bool):
        raise TypeError(f"{subject} must be a number of requests per second, not {rate!r:.80}")
    if not _RATE_MIN <= rate < math.inf:
        raise ValueError(
            f"{subject} must be finite and at least one request a day (1 / 86_400), not {rate!r}. "
            f"If the provider has no limit, {without_limit}."
        )
    return rate


def open_store(options: OpenOptions, wait_timeout: float, now: Callable[[], int]) -> storage.Backend:
    """Open the store that `options.path` names."""
    path, readonly, create = options.path, options.readonly, options.create
    if is_postgres_url(path):
        with requiring_postgres(), late_import():
            from journal._backends.postgres.store import PostgresStore  # noqa: PLC0415
        return PostgresStore(
            path,
            connect=options.connect,
            readonly=readonly,
            create=create,
            wait_timeout=wait_timeout,
        )
    if options.connect is not None:
        raise ValueError("connect needs a postgresql:// URL as the path")
    if path == MemoryStore.location:
        if readonly:
            raise ValueError("an in-memory journal is always new and writable. Omit readonly.")
        return MemoryStore()
    return LmdbStore(
        check_directory(path),
        readonly=readonly,
        create=create,
        map_size=options._map_size,  # noqa: SLF001 - private to applications
        max_size=options.max_size,
        mirror=None if options.mirror is None else check_directory(options.mirror, "mirror"),
        wait_timeout=wait_timeout,
        clock=now,
    )
