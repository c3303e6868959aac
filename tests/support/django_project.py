"""A Django project in the working directory. Settings are global, so tests run it in other processes."""

import secrets
import subprocess
from pathlib import Path
from typing import Any

MANAGE = """
import multiprocessing
import sys
from django.core.management import execute_from_command_line
if __name__ == "__main__":
    if multiprocessing.get_all_start_methods()[0] == "forkserver":  # Django 5 cannot run tests in parallel with it.
        multiprocessing.set_start_method("fork")
    execute_from_command_line(sys.argv)
"""


def write(files: dict[str, str]) -> None:
    """Create the application `shop`, and add files to the project."""
    Path("shop").mkdir(exist_ok=True)
    for name, text in {"manage.py": MANAGE, "shop/__init__.py": "", **files}.items():
        Path(name).write_text(text)


def configure(setting: object, database: object = None, **others: object) -> None:
    """Write the settings. `setting` is the value of `JOURNAL`."""
    settings = {
        "INSTALLED_APPS": ["journal.contrib.django", "shop"],
        "DATABASES": {"default": database or {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}},
        "DEFAULT_AUTO_FIELD": "django.db.models.AutoField",
        "JOURNAL": setting,
        **others,
    }
    Path("settings.py").write_text("".join(f"{name} = {value!r}\n" for name, value in settings.items()))


def postgres_database(server: str) -> dict[str, Any]:
    """Return the entry of `DATABASES` for a URL."""
    from psycopg.conninfo import conninfo_to_dict

    options = conninfo_to_dict(server)
    test = {"NAME": f"test_{secrets.token_hex(6)}"}
    return {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options, "TEST": test}


def run(*command: str, status: int = 0) -> str:
    """Run a command. Return its standard output, or its error output if it is meant to fail."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stderr if status else done.stdout
