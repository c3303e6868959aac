"""Internal to `crash_points`: counts the places at which a service can crash, and kills it at one of them."""

from __future__ import annotations

import functools
import inspect
import itertools
import os
import sys
import threading
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, Final

import msgspec

import journal
import recovery
from journal._base.support import process_groups, processes
from journal.errors import StoredKey
from journal.testing.instrumentation import step_name, watch_log, watch_steps

_VISITS_MAX: Final = 2
"""How often one line can count as a crash point, so that long loops do not dominate.

The count restarts at each commit, `run` or `reconcile`.
"""
_LIBRARY: Final = tuple(f"{Path(str(module.__file__)).parent}{os.sep}" for module in (journal, recovery))
_STDLIB: Final = f"{Path(os.__file__).parent}{os.sep}"


class Trace(msgspec.Struct):
    """Internal to `crash_points`: what happened during one run of the service under test.

    Attributes:
        crashed_at: The point at which the process was killed. If set, the other fields are empty.
        points: For each crash point, whether it has priority when `points_max` limits the test. Those at a commit,
            `run` or `reconcile`, or inside `run`, do.
        run_count: The number of calls to `run`.
        untraced: Files that call the journal but whose lines are not crash points.
        unresolved: The key and error of each failure to resolve an effect, oldest first.
        stops: The key and reason of each effect at which `recover` stopped, unless a later call continued past it.
        failed_events: The stream and ID of each event at which `recover` stopped because a command failed, unless a
            later call continued past it.
        waiting_events: The same for the events that weren't ready.
        exit_error: The traceback, if the scenario called `sys.exit` with an error.
    """

    crashed_at: str = ""
    points: list[bool] = []
    run_count: int = 0
    untraced: set[str] = set()
    unresolved: list[tuple[StoredKey, str]] = []
    stops: list[tuple[StoredKey, str]] = []
    failed_events: list[tuple[str, str]] = []
    waiting_events: list[tuple[str, str]] = []
    exit_error: str = ""


class CrashInjector:
    """Internal to `crash_points`: kills the service under test when it reaches a chosen place in its code.

    It counts the places at which a crash is possible, such as each line and each commit, as the service passes them.
    These are the crash points.

    Args:
        target: The number of the point at which to kill the process group, starting at 1. With `None`, it only counts.
        report: Called with a description of the point just before the crash.
    """

    def __init__(self, target: int | None, report: Callable[[str], None]) -> None:
        self._target = target
        self._report = report
        self._trace = Trace()
        self._numbers = itertools.count(1)  # next() is atomic, so threads get distinct numbers
        self._visits: Counter[tuple[str, int]] = Counter()
        self._active_runs = 0
        self._stops: dict[StoredKey, tuple[int, str]] = {}
        self._failed_events: dict[tuple[str, str], int] = {}
        self._waiting_events: dict[tuple[str, str], int] = {}

    def start(self) -> None:
        """Start counting the crash points that this process passes. Forked children are not traced."""
        processes.on_fork(before=lambda: None, in_parent=lambda: None, in_child=self.stop)
        watch_steps(self._on_step)
        watch_log(self._on_log)
        threading.settrace(self._on_trace)
        sys.settrace(self._on_trace)

    def stop(self) -> None:
        """Stop counting crash points, so that the process is no longer killed."""
        sys.settrace(None)
        self._target = None

    def trace(self, exit_error: str) -> Trace:
        """Return a `Trace` of what the service under test has done so far."""
        stops = [(key, reason) for key, (_, reason) in self._stops.items()]
        return msgspec.structs.replace(
            self._trace,
            stops=stops,
            failed_events=list(self._failed_events),
            waiting_events=list(self._waiting_events),
            exit_error=exit_error,
        )

    def _on_step(self, when: str, request: object) -> None:
        name = step_name(request)
        if name is None:
            return
        self._visits.clear()
        self._record_untraced_caller(inspect.currentframe())
        if name == "run":
            self._active_runs += 1 if when == "before" else -1
            self._trace.run_count += when == "before"
        self._crash_point(f"{when} {name}", inspect.currentframe(), is_critical=True)

    def _on_log(self, event: str, fields: dict[str, Any]) -> None:
        if event == "effect_unresolved":
            cause = f"{fields['reason']}, {fields['error']}"
            if fields["reason"] == "too-early":
                cause = "the scenario ended during the grace period"
            self._trace.unresolved.append((fields["key"], cause))
        if event in ("recovery_stopped", "recovery_settled"):
            self._forget_passed_stops(fields)
        if event == "recovery_stopped" and fields["key"] is not None:
            self._stops[fields["key"]] = (fields["position"], fields["reason"])
        elif event == "recovery_stopped" and fields["reason"] == "failed":
            self._failed_events[fields["stream"], fields["op_id"]] = fields["position"]
        elif event == "recovery_stopped" and fields["reason"] == "waiting":
            self._waiting_events[fields["stream"], fields["op_id"]] = fields["position"]

    def _forget_passed_stops(self, fields: dict[str, Any]) -> None:
        cursor = fields["cursor"]
        self._failed_events = {event: position for event, position in self._failed_events.items() if position > cursor}
        self._waiting_events = {event: at for event, at in self._waiting_events.items() if at > cursor}
        if fields["failed_permanently"]:
            self._stops = {key: stop for key, stop in self._stops.items() if stop[0] > cursor}

    def _on_trace(self, frame: FrameType, event: str, _argument: object) -> Any:
        if not _is_user_code(frame.f_code.co_filename) or frame.f_code.co_name == "<module>":
            return None
        if event == "line":
            line = (frame.f_code.co_filename, frame.f_lineno)
            self._visits[line] += 1
            if self._visits[line] <= _VISITS_MAX:
                self._crash_point("", frame, is_critical=self._active_runs > 0)
        return self._on_trace

    def _record_untraced_caller(self, frame: FrameType | None) -> None:
        while frame is not None and not _is_user_code(file := frame.f_code.co_filename):
            if _is_third_party(file) or (file == "<string>" and frame.f_back):  # not the `python -c` of a child
                self._trace.untraced.add(file)
                return
            frame = frame.f_back

    def _crash_point(self, step: str, frame: FrameType | None, *, is_critical: bool) -> None:
        self._trace.points.append(is_critical)
        if next(self._numbers) == self._target:
            self._report(f"{step} {_user_location(frame)}".strip())
            process_groups.kill_group(process_groups.current_group())


def _user_location(frame: FrameType | None) -> str:
    """Describe the innermost line of user code on the stack, if there is one."""
    while frame is not None and not _is_user_code(frame.f_code.co_filename):
        frame = frame.f_back
    return "" if frame is None else f"at {Path(frame.f_code.co_filename).name}:{frame.f_lineno}"


@functools.cache
def _is_user_code(file: str) -> bool:
    if file.startswith("<"):
        return file.startswith(("<stdin", "<python-input", "<ipython", "<doctest"))
    return not file.startswith((*_LIBRARY, _STDLIB)) and not _is_third_party(file)


@functools.cache
def _is_third_party(file: str) -> bool:
    return not file.startswith(_LIBRARY) and not {"site-packages", "dist-packages"}.isdisjoint(Path(file).parts)
