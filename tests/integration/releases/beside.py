"""A process of version 0.6 that shares a journal with this version. See README.md."""

from collections.abc import Callable
from pathlib import Path

from tests.support.migration import OtherVersion

_CHECKS = """
import tempfile
from journal.admin import Admin

def read_and_verify(j):
    log = list(j.log())
    unreadable = [entry for entry in log if entry.kind == "corrupt"]
    assert not unreadable, f"0.6 cannot read {unreadable}"
    findings = list(j.verify(deep=True))
    assert not findings, f"0.6 cannot verify {findings}"

    admin = Admin(j)
    admin.status()
    for effect in j.effects():
        admin.effect(effect.key)
    page = admin.jobs()
    while True:
        for job in page.jobs:
            admin.job(job.handler, job.id)
        if page.next is None:
            return log
        page = admin.jobs(after=page.next)

def check_journal(j, restored_location):
    log = read_and_verify(j)
    with tempfile.TemporaryDirectory() as backup:
        j.backup(backup)
        journal.restore(backup, restored_location)
    with journal.open(restored_location) as restored:
        # A restore may append records of its own.
        assert read_and_verify(restored)[:len(log)] == log, "the restored log differs"
"""


class Version06(OtherVersion):
    """A process of 0.6 that creates a journal, and keeps it open. Its code can use the variables `j` and `location`."""

    def __init__(self, source: Path, new_location: Callable[[], str]) -> None:
        super().__init__(source)
        self._new_location = new_location
        self.location = new_location()
        self.run(f"location = {self.location!r}")
        self.run("j = journal.open(location)")

    def check_journal(self) -> str:
        """Read, verify, back up and restore the journal. Return the location of the restored journal."""
        restored = self._new_location()
        check_journal(self, "j", restore_to=restored)
        return restored


def check_journal(old: OtherVersion, handle: str, *, restore_to: str) -> None:
    """Let a process of 0.6 read, verify, back up and restore the journal that the expression `handle` returns.

    Raises:
        OtherVersionError: One of those steps failed.
    """
    old.run(_CHECKS)
    old.run(f"check_journal({handle}, {restore_to!r})")
    old.check_imports()
