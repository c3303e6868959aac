"""The app that `journal worker` imports. It does not configure logging."""

import os
from pathlib import Path

from tests.faults.restores.service import Service

app = Service(os.environ["DRILL_JOURNAL"], Path(os.environ["DRILL_DIRECTORY"])).app
