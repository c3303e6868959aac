"""Start the providers and the shop: `python -m shop.run [PORT]`.

Run this in the directory that contains `shop`. Before the first start, run
`journal init shop.journal` there.
uvicorn replaces a worker that you kill.
"""

import os
import sys

import uvicorn
from uvicorn.config import LOGGING_CONFIG

from .providers import Providers

if __name__ == "__main__":
    with Providers(
        lambda event, description, _port: print(event, description, flush=True)
    ).running() as environment:
        os.environ.update(environment)
        # A restore needs the journal's INFO lines.
        LOGGING_CONFIG["handlers"]["file"] = {
            "class": "logging.FileHandler",
            "filename": "shop.log",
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
            "shop.shop:api",
            port=int(sys.argv[1]) if sys.argv[1:] else 8000,
            workers=2,
            log_config=LOGGING_CONFIG,
            timeout_worker_healthcheck=60,
        )
