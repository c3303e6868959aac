"""Start a mail server and the bank: `python run.py [PORT [SMTP_PORT]]`.

Before the first start, run `journal init bank.journal`.
uvicorn replaces a worker that you kill.
"""

import os
import sys
from typing import Any

import uvicorn
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Debugging
from uvicorn.config import LOGGING_CONFIG


class Mailbox(Debugging):
    async def handle_RCPT(  # noqa: N802 - aiosmtpd calls this name
        self,
        _server: Any,
        _session: Any,
        envelope: Any,
        address: str,
        _options: Any,
    ) -> str:
        if address.endswith(".invalid"):
            return "550 no such mailbox"
        envelope.rcpt_tos.append(address)
        return "250 OK"


if __name__ == "__main__":
    port = int(sys.argv[1]) if sys.argv[1:] else 8000
    smtp_port = int(sys.argv[2]) if sys.argv[2:] else 8025
    mail_server = Controller(
        Mailbox(sys.stderr), "127.0.0.1", smtp_port, ready_timeout=60
    )
    mail_server.start()
    os.environ["SMTP_HOST"] = f"127.0.0.1:{smtp_port}"
    # A restore needs the journal's lines at level INFO.
    # In production, keep them on another disk.
    LOGGING_CONFIG["handlers"]["file"] = {
        "class": "logging.FileHandler",
        "filename": "bank.log",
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
        "bank:api",
        port=port,
        workers=2,
        log_config=LOGGING_CONFIG,
        timeout_worker_healthcheck=60,
    )
    mail_server.stop()
