"""Start processes whose flushes take longer."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

_SOURCE = Path(__file__).with_name("slow_flush.c")


def has_compiler() -> bool:
    """Return whether a C compiler is installed, and print what to install if it is not."""
    if not shutil.which("cc"):
        print("\nSkipped the slow disk. To include it, install a C compiler, for example with `apt install gcc`.")
        return False
    return True


@contextmanager
def for_new_processes(directory: Path, milliseconds: int) -> Iterator[None]:
    """Delay every flush of the processes that start in this block, for as long as they live."""
    library = directory.resolve() / "slow_flush.so"
    delay = f"-DDELAY_MICROSECONDS={milliseconds * 1000}"
    subprocess.run(["cc", "-shared", "-fPIC", "-O2", delay, "-o", library, _SOURCE, "-ldl"], check=True)
    with mock.patch.dict(os.environ, LD_PRELOAD=str(library)):
        yield
