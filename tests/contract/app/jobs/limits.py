"""Helpers for the tests of jobs that wait for a limit."""

from tests.support.service import Site

LIMITED = ("waiting", "limit")


def seconds(site: Site) -> int:
    """Return the seconds since the start of the clock."""
    return site.clock() // 10**9 - 1_767_225_600
