"""Keeps the log of a lost journal in the provider's record, which is the only file that `finish` is given."""

import contextlib
import io
import logging
from pathlib import Path

from common import note, requests


@contextlib.contextmanager
def recording():
    text = io.StringIO()
    logging.basicConfig(stream=text, level="INFO")
    yield
    note("old log", "logged", text=text.getvalue())


def as_file():
    (text,) = [each["text"] for each in requests() if each["what"] == "old log"]
    path = Path("old.log")
    path.write_text(text)
    return path
