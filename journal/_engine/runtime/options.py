"""The arguments of `journal.open`, their checks, and the store that they choose."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from journal._backends.lmdb.store import LmdbStore
from journal._backends.memory import MemoryStore
from journal._base import storage
from journal._base.primitives.validation import check_bool, check_choice, check_function, check_int, check_time
from journal._base.support.imports import late_import
from journal._base.support.sizes import MAP_BYTES_MAX, MAP_BYTES_MIN
from journal._engine.effects.options import provider_name
from journal._engine.log import hooks
from journal._engine.log.tag_declarations import Tag
from journal._engine.logging.log_writer import check_logger
from journal._engine.runtime.paths import check_directory, is_postgres_url, requiring_postgres
from journal._engine.runtime.type_check import CheckTypes
from recovery.retry import Duration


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
    rate_limits: Mapping[str, float] | None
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


def checked_rates(rate_limits: object) -> dict[str, float]:
    """Return the requests per second for each provider, or raise `TypeError` or `ValueError`."""
    if rate_limits is None:
        return {}
    if not isinstance(rate_limits, Mapping):
        raise TypeError(
            f"rate_limits must map providers to requests per second, as in {{'sms': 10}}, not {rate_limits!r:.80}"
        )
    rates = {}
    for key, rate in rate_limits.items():
        name = provider_name(key, "a key of rate_limits")
        if not isinstance(rate, int | float) or isinstance(rate, bool):
            raise TypeError(f"rate_limits[{name!r}] must be a number of requests per second, not {rate!r:.80}")
        if not 0 < rate < math.inf:
            raise ValueError(
                f"rate_limits[{name!r}] must be finite and greater than 0, not {rate!r}. "
                "If the provider has no limit, leave it out."
            )
        rates[name] = rate
    return rates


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
