"""Makes `journal` take its macOS code path on Linux, in every interpreter that has this directory on PYTHONPATH.

Linux-only calls are removed. `journal._base.support` gets no /proc, and an `fcntl` with the constants and structures of
macOS's <sys/fcntl.h>. Other modules still see `sys.platform == "linux"`.
"""

import fcntl
import os
import stat
import struct
import sys
from importlib.machinery import PathFinder, SourceFileLoader
from pathlib import Path
from types import SimpleNamespace
from typing import Any

F_RDLCK, F_UNLCK, F_WRLCK, F_FULLFSYNC = 1, 2, 3, 51
LINUX_COMMANDS = {90: fcntl.F_OFD_SETLK, 92: fcntl.F_OFD_GETLK}
LINUX_TYPES = {F_RDLCK: fcntl.F_RDLCK, F_UNLCK: fcntl.F_UNLCK, F_WRLCK: fcntl.F_WRLCK}
MACOS_TYPES = {linux: macos for macos, linux in LINUX_TYPES.items()}


def macos_fcntl(descriptor: int, command: int, request: bytes = b"") -> bytes:
    if command == F_FULLFSYNC:
        os.fsync(descriptor)
        return b""
    start, length, pid, kind, whence = struct.unpack("qqihh", request)
    request = struct.pack("hhqqi4x", LINUX_TYPES[kind], whence, start, length, pid)
    kind, whence, start, length, pid = struct.unpack(
        "hhqqi4x", fcntl.fcntl(descriptor, LINUX_COMMANDS[command], request)
    )
    return struct.pack("qqihh", start, length, pid, MACOS_TYPES[kind], whence)


def macos_flock(descriptor: int, operation: int) -> None:
    assert stat.S_ISDIR(os.fstat(descriptor).st_mode), "on macOS, flock conflicts with a file's byte locks"
    fcntl.flock(descriptor, operation)


def macos_open(path: str, mode: str) -> Any:
    assert not path.startswith("/proc"), "macOS has no /proc"
    return Path(path).open(mode)


REPLACEMENTS = {
    "sys": SimpleNamespace(**vars(sys) | {"platform": "darwin"}),
    "fcntl": SimpleNamespace(
        fcntl=macos_fcntl,
        flock=macos_flock,
        F_RDLCK=F_RDLCK,
        F_UNLCK=F_UNLCK,
        F_WRLCK=F_WRLCK,
        F_FULLFSYNC=F_FULLFSYNC,
        LOCK_EX=fcntl.LOCK_EX,
        LOCK_NB=fcntl.LOCK_NB,
        LOCK_UN=fcntl.LOCK_UN,
    ),
}


def macos_import(name: str, *arguments: Any) -> Any:
    return REPLACEMENTS.get(name) or __import__(name, *arguments)


for name in ("O_TMPFILE", "fdatasync", "memfd_create", "pidfd_open", "posix_fallocate", "sched_getaffinity", "waitid"):
    vars(os).pop(name, None)
os.environ["JOURNAL_TEST_PLATFORM"] = "darwin"


class SupportFinder:
    """Gives the modules of `journal._base.support` the replacements above."""

    def find_spec(self, name: str, path: Any, target: Any = None) -> Any:
        if name.rpartition(".")[0] != "journal._base.support":
            return None
        spec = PathFinder.find_spec(name, path)
        assert spec is not None
        assert spec.origin is not None
        spec.loader = SupportLoader(name, spec.origin)
        return spec


class SupportLoader(SourceFileLoader):
    def exec_module(self, module: Any) -> None:
        vars(module)["__builtins__"] = vars(sys.modules["builtins"]) | {"__import__": macos_import, "open": macos_open}
        super().exec_module(module)


sys.meta_path.insert(0, SupportFinder())
