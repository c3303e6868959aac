import logging
from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def keep_log_level() -> Iterator[None]:
    """Restore the level of the journal's logger, which the harnesses raise to hide the failures that they inject."""
    logger = logging.getLogger("journal")
    level = logger.level
    yield
    logger.setLevel(level)
