"""Attempts that were made with the default grace, so that a lookup's `NotPerformed` is not believed at once."""

import journal
from common import *

CALLS = ("letter request-lost", "letter killed-before", "letter killed-after")


def call(j, what):
    return j.effect(what, run=lambda: perform(what), reconcile=as_lookup(find))


def start():
    j = journal.open(LOCATION, **OPTIONS)
    clock.advance(DAY)  # The second run starts a second later.
    error_of(lambda: call(j, "letter request-lost"))
    run_until_it_hangs(lambda: call(j, "letter killed-before"))
    run_until_it_hangs(lambda: call(j, "letter killed-after"))
    kill()


def finish():
    errors = []
    with journal.open(LOCATION, **OPTIONS) as j:
        for seconds in (0, 59, 2):
            clock.advance(seconds)
            errors.append({what: error_of(lambda: call(j, what)) for what in CALLS})
    return errors
