"""`manage.py journal_worker`."""

import argparse
import contextlib
from typing import Any

from django.core.management.base import BaseCommand, CommandError

from journal.app.worker.process import default_logging, stop_signals
from journal.contrib.django import get_app


class Command(BaseCommand):
    """The command `manage.py journal_worker`, which runs the Django project's jobs."""

    help = "Run the project's jobs until SIGINT or SIGTERM."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Declare the command-line options of `manage.py journal_worker`."""
        parser.add_argument("--once", action="store_true", help="Exit when no work is due.")
        parser.add_argument(
            "--handler", action="append", metavar="NAME", help="Run only this handler or read model. May be repeated."
        )
        parser.add_argument("--concurrency", type=int, metavar="N", help="Run N jobs at once.")
        parser.add_argument(
            "--shutdown-timeout", type=float, default=30, help="Seconds to wait for running effects on exit."
        )

    @default_logging()
    def handle(
        self, *, once: bool, handler: list[str] | None, concurrency: int | None, shutdown_timeout: float, **options: Any
    ) -> None:
        """Run the project's jobs until SIGINT or SIGTERM. With `--once`, run those that are due and return."""
        app = get_app()
        if once and (handler or concurrency):
            raise CommandError("--once runs all due jobs; omit --handler and --concurrency")
        if once:
            done = app.recover()
            self.stdout.write(
                f"{done.completed} completed, {done.waiting} waiting, {done.parked} parked, {done.failed} failed"
            )
            return
        with stop_signals(shutdown_timeout) as wait_for_signal, contextlib.ExitStack() as stack:
            try:
                stack.enter_context(app.worker(shutdown_timeout, handlers=handler, concurrency=concurrency))
            except ValueError as error:
                raise CommandError(error) from error
            self.stdout.write("running the jobs; press Ctrl+C to stop")  # `app.journal` would fail in an outage.
            self.stdout.flush()
            wait_for_signal()
