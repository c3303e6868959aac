"""Start the providers and the billing service, and bill three invoices.

Usage: `python run.py [PORT]`.
"""

import os
import shlex
import sys
from datetime import UTC, datetime

import uvicorn
from providers import Providers, add_invoices, create_tables
from uvicorn.config import LOGGING_CONFIG

import journal

if __name__ == "__main__":
    # Only a demo creates its journal at startup. On a server, do so by hand.
    journal.open(os.environ.get("JOURNAL_URL", "billing.journal")).close()
    port = int(sys.argv[1]) if sys.argv[1:] else 8000
    providers = Providers(
        lambda event, description, _port: print(event, description, flush=True)
    )
    with providers.running() as environment:
        os.environ.update(environment)
        os.environ.setdefault("DATABASE_URL", "sqlite:///billing.sqlite")
        from billing import app, engine, nightly  # It reads the environment.

        providers.add_customer("ann", "good")
        providers.add_customer("ben", "declined")
        providers.send_webhooks(f"http://127.0.0.1:{port}/stripe")
        create_tables(engine)
        add_invoices(engine, [("1", "ann"), ("2", "ann"), ("3", "ben")])
        nightly.submit(datetime.now(UTC), id=f"by-hand-{os.getpid()}")
        app.close()

        names = ["DATABASE_URL", *environment]
        print(
            "export",
            *(f"{name}={shlex.quote(os.environ[name])}" for name in names),
            flush=True,
        )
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
            "billing:api",
            port=port,
            workers=2,
            log_config=LOGGING_CONFIG,
            timeout_worker_healthcheck=60,
        )
