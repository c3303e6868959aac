"""Migrate the tables and start the service: `python run.py [PORT]`."""

import sys
from pathlib import Path

import uvicorn
from alembic import command
from alembic.config import Config

if __name__ == "__main__":
    directory = Path(__file__).parent
    port = int(sys.argv[1]) if len(sys.argv) > 1 else 8000
    command.upgrade(Config(directory / "alembic.ini"), "head")
    uvicorn.run(
        "server:api", port=port, log_config=str(directory / "logging.json")
    )
