import logging
import os

from adverts import adverts

import journal


def open_journal() -> journal.Journal:
    logging.basicConfig(level="INFO")  # A restore needs these logs.
    url = os.environ["DATABASE_URL"]
    return journal.open(url, state=adverts.reducer, run_timeout=30)
