"""Passes failures to the application's `on_error` function."""

from __future__ import annotations

import inspect
from collections.abc import Callable

from journal._base.support.hidden_secrets import inherit_secrets
from journal._base.support.redaction import error_text
from journal._engine.logging.log_writer import EventLog


def call_on_error(
    on_error: Callable[[BaseException], object],
    log: EventLog,
    redact: Callable[[str], str] | None,
    error: BaseException,
) -> None:
    """Call a handle's `on_error` function, and log any exception that it raises."""
    try:
        result = on_error(error)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("on_error returned a coroutine, which would never be awaited. Pass a plain function.")
    except Exception as failure:  # noqa: BLE001 - an error tracker must not change what a consumer does
        inherit_secrets(failure, error)  # For example, a tracker quotes the report that it has rejected.
        log.emit("error", "error_hook_failed", error=error_text(failure, redact))
