"""The Django `AppConfig` of `journal.contrib.django`."""

import importlib

import django
from django.apps import AppConfig
from django.utils.module_loading import autodiscover_modules

from journal.contrib.django import get_app


class JournalConfig(AppConfig):
    """The configuration that Django loads for `journal.contrib.django`."""

    name = "journal.contrib.django"
    label = "effect_journal"

    def ready(self) -> None:
        """Check `settings.JOURNAL`, and import each installed application's `jobs` module to declare its handlers.

        Django calls this at startup. If the project uses `JournalBackend`, the `tasks` modules are imported too.
        """
        get_app()
        autodiscover_modules("jobs")
        if django.VERSION >= (6,):
            backends = importlib.import_module("django.tasks").task_backends.all()  # This declares the handlers.
            tasks = importlib.import_module("journal.contrib.django.tasks")
            if any(isinstance(backend, tasks.JournalBackend) for backend in backends):
                tasks.load_tasks()
