"""Launches the system's Chromium through Playwright, and serves pages for it."""

import contextlib
import os
import shutil
import socket
import threading
from collections.abc import Iterator

import uvicorn
from playwright.sync_api import Browser, sync_playwright
from starlette.types import ASGIApp


def find_chromium() -> str | None:
    """Return the path of the executable, or `None` if it is not on PATH. The headless shell needs less CPU time."""
    return shutil.which("chromium-headless-shell") or shutil.which("chromium") or shutil.which("chromium-browser")


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """Launch a headless browser. The sandbox is disabled only for root, because Chromium requires that."""
    is_root = hasattr(os, "geteuid") and os.geteuid() == 0
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(
            executable_path=find_chromium(),
            chromium_sandbox=not is_root,
            # Partial repaints antialias rounded corners differently.
            args=["--disable-gpu", "--disable-quic", "--disable-partial-raster"],
        ) as browser,
    ):
        yield browser


@contextlib.contextmanager
def serve(app: ASGIApp) -> Iterator[str]:
    """Run an application in a thread, and yield its URL."""
    server = uvicorn.Server(uvicorn.Config(app, log_config=None, access_log=False, ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=server.run, args=([listener],))
        thread.start()
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            server.should_exit = True
            thread.join()
