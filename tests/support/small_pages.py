"""Shrinks the library's pages and batches, so that a few items fill three of them."""

import contextlib
import functools
import importlib
from pathlib import Path
from types import ModuleType

import pytest

import journal

PAGE_SIZE = 3
NAMES = list("abcdefgh")
"""Enough items for two full pages and part of a third."""

CONSTANTS = (
    "BATCH_ROWS_MAX",
    "BATCH_WRITES_MAX",
    "DROP_RECORDS_MAX",
    "KEYS_PER_READ",
    "PAGE_RECORDS",
    "PAGE_ROWS",
    "_BATCH_OPERATIONS",
    "_BATCH_WRITES_MAX",
    "_BUILD_EVENTS",
    "_CHECKED_WATCHES_MAX",
    "_OUTCOMES_PER_READ",
    "_TRANSACTION_ROWS",
)


@functools.cache
def import_paging_modules() -> list[ModuleType]:
    """Import the modules that use the constants. One that was first imported during a test would keep a small value."""
    package = Path(journal.__file__).parent
    modules = []
    for file in sorted(package.rglob("*.py")):
        source = file.read_text(encoding="utf-8")
        if any(constant in source for constant in CONSTANTS):
            name = ".".join(file.relative_to(package.parent).with_suffix("").parts)
            with contextlib.suppress(ImportError):  # It needs an extra that is not installed.
                modules.append(importlib.import_module(name.removesuffix(".__init__")))
    return modules


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set each constant to `PAGE_SIZE` in every module that has it. Default arguments keep their values."""
    for constant in CONSTANTS:
        modules = [module for module in import_paging_modules() if constant in vars(module)]
        assert modules, f"{constant} has been renamed or removed"
        for module in modules:
            monkeypatch.setattr(module, constant, PAGE_SIZE)
