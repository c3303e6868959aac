import logging
import shutil
from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def require_strace() -> None:
    if shutil.which("strace") is None:
        pytest.skip("strace is not installed")


@pytest.fixture(autouse=True)
def keep_log_level() -> Iterator[None]:
    """Restore the level of the journal's logger, which the harnesses raise to hide the failures that they inject."""
    logger = logging.getLogger("journal")
    level = logger.level
    yield
    logger.setLevel(level)
