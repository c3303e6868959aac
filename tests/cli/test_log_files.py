"""The audit and a restore undo what transports do to a log file, and refuse a file that they cannot read."""

from __future__ import annotations

import bz2
import contextlib
import gzip
import io
import json
import logging
import lzma
import tarfile
import zipfile
import zlib
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from tests.support.cli import run

AUDIT = ("audit", "logs", "live", "--complete")
CONFIRM = ("store", "confirm-restored", "copy", "--reason", "disk failure", "--logs")
KEY = 'mail "MESSAGE":[65] zoë'
ORIGINAL = Path("original.log")
KEPT = Path("kept.log")


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> bytes:
    """Run an effect after a backup, and return the log."""
    monkeypatch.chdir(tmp_path)
    logger = logging.Logger("shop", logging.INFO)  # noqa: LOG001 - no other test may share it
    with contextlib.closing(logging.FileHandler(ORIGINAL, encoding="utf-8")) as handler:
        logger.addHandler(handler)
        with journal.open("live", create=True, logger=logger) as j:
            j.store.backup("copy")
            j.effect(KEY, run=lambda: "sent")
    return ORIGINAL.read_bytes()


def cri(tag: bytes, text: bytes) -> bytes:
    return b"2026-01-01T00:00:00.5+01:00 %s %s\n" % (tag, text)


def json_line(**fields: object) -> bytes:
    return json.dumps(fields).encode() + b"\n"


def cri_parts(line: bytes) -> bytes:
    parts = [cri(b"stderr P", bytes([byte])) for byte in line]
    other_stream = cri(b"stdout F", b"GET /") + cri(b"stdout P", b"...")
    return other_stream.join([*parts, cri(b"stderr F", b"")])


def docker_parts(line: bytes) -> bytes:
    first = json_line(log=line[:40].decode().rjust(16 * 1024), stream="stderr")
    last = json_line(log=line[40:].decode() + "\n", stream="stderr")
    return first + json_line(log="GET /\n", stream="stdout") + last


TRANSPORTS: dict[str, Callable[[bytes], bytes]] = {
    "cri": cri_parts,
    "cri saved on Windows": lambda line: b"\xef\xbb\xbf" + cri_parts(line).replace(b"\n", b"\r\n"),
    "docker": docker_parts,
    "collector": lambda line: json_line(log=line.decode(), stream="stderr"),
    "journald": lambda line: json_line(MESSAGE=list(b"\x1b[32m" + line + b"\x1b[0m")),
    "binary noise": lambda line: b"\x16\x03\x01\xff\n" + line + b"\n",
}


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_transported_log_passes_the_audit_and_protects_its_effect(log: bytes, transport: str) -> None:
    KEPT.write_bytes(b"".join(map(TRANSPORTS[transport], log.splitlines())))

    assert run(*AUDIT, KEPT).exit_code == 0
    with journal.open("copy", grace=0) as j:
        j.admin.confirm_restored(logs=[KEPT], actor="ann", reason="restored")
        assert isinstance(j.effect(KEY, run=lambda: "sent again"), journal.Uncertain)


@pytest.mark.parametrize("length", [20, 40, 80])
def test_file_that_ends_in_a_part_is_cut_off(log: bytes, length: int) -> None:
    KEPT.write_bytes(log + cri(b"stderr P", log.splitlines()[-1][:length]) + cri(b"stdout F", b"GET /"))

    assert "the last line of kept.log is cut off" in run(*CONFIRM, KEPT, "--dry-run").output


def zipped(log: bytes) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("log", log)
    return file.getvalue()


UNREADABLE: dict[str, Callable[[bytes], bytes]] = {
    "bzip2 data": bz2.compress,
    "xz data": lzma.compress,
    "zip data": zipped,
    "zstd data": lambda log: b"\x28\xb5\x2f\xfd" + log,
    "lz4 data": lambda log: b"\x04\x22\x4d\x18" + log,
    "tar data": lambda log: gzip.compress(tarfile.TarInfo("log").tobuf() + log),
    "gzip data at line 1": lambda log: gzip.compress(gzip.compress(log)),
    "gzip data": lambda log: log + gzip.compress(log),
    "not UTF-8 text": zlib.compress,
    "UTF-16": lambda log: log + log.decode().encode("utf-16-le"),
    "UTF-32": lambda log: log.decode().encode("utf-32"),
    "with --all": lambda log: log + json_line(__CURSOR="s=1", MESSAGE=None),
    "archive is cut off": lambda _: b"",
    "longer than 16 MiB": lambda _: cri(b"stderr P", b"x" * 2**20) * 17,
}


@pytest.mark.slow
@pytest.mark.parametrize("problem", UNREADABLE)
def test_unreadable_file_is_an_error_with_its_name(log: bytes, problem: str) -> None:
    Path("bad.gz").write_bytes(UNREADABLE[problem](log))

    for result in (run(*AUDIT, ORIGINAL, "bad.gz"), run(*CONFIRM, ORIGINAL, "--logs", "bad.gz")):
        assert result.exit_code == 2
        assert "bad.gz" in result.stderr
        assert problem in result.stderr


@pytest.mark.parametrize(
    "torn",
    [b"cache_miss key='k ", b"effect_accepted journal_id='%s' position=2 INFO:shop:" % (b"0" * 32)],
    ids=["application", "other journal"],
)
def test_line_after_a_torn_key_is_not_taken_for_another_journals(log: bytes, torn: bytes) -> None:
    KEPT.write_bytes(log + torn + log.splitlines()[-1] + b"\n")

    assert run(*AUDIT, KEPT).exit_code == 1
    assert run(*CONFIRM, KEPT).exit_code == 2


def test_application_line_with_its_own_journal_id_is_ignored(log: bytes) -> None:
    with journal.open("live", readonly=True) as j:
        KEPT.write_bytes(log + json_line(event="entry_posted", journal_id=7, position=1, store=j.journal_id))

    assert run(*AUDIT, KEPT).exit_code == 0


OTHER_LOGS = {
    "empty": b"",
    "empty.gz": gzip.compress(b""),
    "members.gz": gzip.compress(b"one\n") * 2,
    "unpacked-by-a-browser.gz": b"worker started\n",
    "blank": b"\n\r\n",
    "bom": b"\xef\xbb\xbf",
    "nginx": b'::1 - - "\\x16\\x03\\x01" 400\n',
    "torn-at-end": b"paid 5 \xe2\x82",
    "torn-at-start": b"\xac paid\n",
    "latin-1": "café\n".encode("latin-1"),
    "shift-jis": "起動\n".encode("shift-jis"),
    "utf-16": "started\n".encode("utf-16"),
    "copytruncate": bytes(4096) + b"\xac paid\n",
    "terminal": b"\x1b[32m50%\b\b\r\a\x0f\xe2\x96",
    "fix-protocol": b"8=FIX.4.2\x019=65\x01\n",
    "like-signatures": b"BZh9 started\nPK violated\n" + b"m" * 257 + b"ustard\n",
    "other-journal": b"stream_reset journal_id='%s' position=1 kind='reset'\n" % (b"0" * 32),
    "accounting": b"entry_posted journal_id=7 position=1\n",
    "cri": cri(b"stdout P", b"\xe2") + cri(b"stdout F", b"\x82\xac") + cri(b"stdout P", b"50%"),
    "docker": json_line(log="started\n", stream="stdout") + b'{"log":"sto',
    "not-docker": json_line(log={"level": "info"}),
    "journald": json_line(MESSAGE=[255, 1]) + json_line(MESSAGE=["one", "two"]),
    "not-journald": json_line(MESSAGE=None) + json_line(MESSAGE=[404]),
}


@pytest.mark.usefixtures("log")
def test_readable_files_without_events_pass_the_audit() -> None:
    for name, content in OTHER_LOGS.items():
        Path(name).write_bytes(content)

    result = run(*AUDIT, ORIGINAL, *OTHER_LOGS)

    assert result.exit_code == 0, result.output
