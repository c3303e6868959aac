"""A Django project in the working directory. Settings are global, so tests run it in other processes."""

import subprocess
from pathlib import Path
from typing import Any


def write(files: dict[str, str]) -> None:
    """Create the application `shop`, and add files to the project."""
    Path("shop").mkdir(exist_ok=True)
    for name, text in {"shop/__init__.py": "", **files}.items():
        Path(name).write_text(text)


def configure(database: object = None) -> None:
    """Write the settings. The default database is SQLite."""
    settings = {
        "INSTALLED_APPS": ["shop"],
        "DATABASES": {"default": database or {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}},
        "DEFAULT_AUTO_FIELD": "django.db.models.AutoField",
    }
    Path("settings.py").write_text("".join(f"{name} = {value!r}\n" for name, value in settings.items()))


def postgres_database(server: str) -> dict[str, Any]:
    """Return the entry of `DATABASES` for a URL."""
    from psycopg.conninfo import conninfo_to_dict

    options = conninfo_to_dict(server)
    return {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}


def run(*command: str) -> str:
    """Run a command, and return its standard output."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
