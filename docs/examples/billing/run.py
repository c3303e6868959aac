"""Start the service and its providers.

Run `python -m billing.run [PORT]` in the directory that contains `billing`.
"""

import os
import sys
from tempfile import TemporaryDirectory

import uvicorn
from uvicorn.config import LOGGING_CONFIG

import journal

from .providers import Providers

if __name__ == "__main__":
    port = int(sys.argv[1]) if sys.argv[1:] else 8000
    providers = Providers(
        lambda event, description, _port: print(event, description, flush=True)
    )
    # The providers forget everything when they stop, so the journal does too.
    with providers.running() as environment, TemporaryDirectory() as location:
        # For a journal that you want to keep, run `journal init` instead.
        journal.open(location, create=True).close()
        os.environ.update(environment, JOURNAL_URL=location)
        providers.add_customer("ann", "good")
        providers.add_customer("ben", "declined")
        providers.send_webhooks(f"http://127.0.0.1:{port}/stripe")
        print(f"export STRIPE_URL={environment['STRIPE_URL']}", flush=True)

        # A restore needs the journal's INFO lines.
        LOGGING_CONFIG["handlers"]["file"] = {
            "class": "logging.FileHandler",
            "filename": "billing.log",
            "encoding": "utf-8",
        }
        LOGGING_CONFIG["handlers"]["problems"] = {
            "class": "logging.StreamHandler",
            "level": "WARNING",
        }
        LOGGING_CONFIG["loggers"]["journal"] = {
            "handlers": ["file", "problems"],
            "level": "INFO",
        }
        uvicorn.run(
            "billing.server:api",
            port=port,
            workers=2,
            log_config=LOGGING_CONFIG,
            timeout_worker_healthcheck=60,
        )
