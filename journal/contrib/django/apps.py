"""The application's configuration."""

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
        """Check the settings, and import the `jobs` module of each installed application."""
        get_app()
        autodiscover_modules("jobs")
        if django.VERSION >= (6,):
            importlib.import_module("django.tasks").task_backends.all()  # A `JournalBackend` declares its handlers.
