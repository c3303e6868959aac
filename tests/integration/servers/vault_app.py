"""A service that sets up vaults in several ways before it forks. Load it with gunicorn, or run it to start Celery."""

import asyncio
import json
import multiprocessing
import os
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import sqlalchemy as sa

from journal.contrib.vault import Vault

SETTINGS = json.loads(Path("settings.json").read_text())
MASTER_KEYS = [SETTINGS["master_key"]]
all_workers = multiprocessing.get_context("fork").Barrier(len(SETTINGS["subjects"]))


def set_up(setup: str, url: str) -> Callable[[], Vault]:
    """Do the parent's part of a setup, and return the function with which a worker gets its vault."""
    if setup == "late_engine":
        return lambda: Vault(sa.create_engine(url), MASTER_KEYS)

    engine = sa.create_engine(url)
    if setup == "late_vault":
        sa.inspect(engine).get_table_names()
        return lambda: Vault(engine, MASTER_KEYS)

    vault = Vault(engine, MASTER_KEYS)
    vault.check()
    if setup == "used":
        vault.create("parent")
    return lambda: vault


VAULTS = {setup: set_up(setup, url) for setup, url in SETTINGS["urls"].items()}


def use(vault: Vault, subject: str) -> str:
    """Seal and reveal a text, shred another subject, and return the token."""
    vault.create(subject)
    sealed = vault.seal(subject, f"{subject}@example.org")
    assert vault.reveal(sealed) == f"{subject}@example.org"
    vault.create(f"former-{subject}")
    vault.shred(f"former-{subject}")
    return sealed.token


async def use_concurrently(vault: Vault, subjects: list[str]) -> list[str]:
    return await asyncio.gather(*(asyncio.to_thread(use, vault, subject) for subject in subjects))


def work(number: int) -> None:
    """Use each vault at the same time as the other workers, and save the tokens. Every second worker is async."""
    subjects = SETTINGS["subjects"][number]
    tokens = {}
    try:
        for setup, get_vault in VAULTS.items():
            all_workers.wait()
            vault = get_vault()
            if number % 2:
                tokens[setup] = asyncio.run(use_concurrently(vault, subjects))
            else:
                tokens[setup] = [use(vault, subject) for subject in subjects]
    except Exception:
        traceback.print_exc()
        Path("failed").touch()
        raise
    draft = Path(f"draft-{number}")
    draft.write_text(json.dumps({"pid": os.getpid(), "tokens": tokens}))
    draft.rename(f"result-{number}")


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    work(int(environ["QUERY_STRING"]))
    start_response("200 OK", [])
    return []


def run_celery() -> None:
    from celery import Celery

    celery = Celery("vaults", broker="memory://")
    task = celery.task(work)
    for number in range(all_workers.parties):
        task.delay(number)
    celery.worker_main(["--quiet", "worker", "--pool", "prefork", "--concurrency", str(all_workers.parties)])


if __name__ == "__main__":
    run_celery()
