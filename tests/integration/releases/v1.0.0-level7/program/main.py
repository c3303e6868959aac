"""Usage: python main.py start|finish NAME LOCATION

`start` writes the journal of the module NAME, and kills the process. `finish` completes the work, and writes what it
has seen to report.json. Both add their requests to provider.jsonl in the current directory.
"""

import importlib
import json
import socket
import sys
from pathlib import Path

import journal
from common import IS_FIRST_RUN, LOCATION, OPTIONS


def describe():
    with journal.open(LOCATION, readonly=True, **OPTIONS) as j:
        return {
            "effects": {str(effect.key): effect.phase for effect in j.effects()},
            "outbox": [j.store.stats().outbox_waiting, j.store.stats().outbox_refused],
        }


socket.gethostname = lambda: "example-host"
module = importlib.import_module(sys.argv[2])
if IS_FIRST_RUN:
    module.start()
else:
    report = {"before": describe(), "result": module.finish(), "after": describe()}
    Path("report.json").write_text(json.dumps(report, indent=1, sort_keys=True) + "\n")
