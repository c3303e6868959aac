import signal
import sys

from adverts import adverts
from database import open_journal

signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit())
with open_journal() as j, adverts.consumer(j) as done:
    done.result()
