"""Gives the public classes and functions of private modules the names under which programs import them."""

from __future__ import annotations

import inspect
from typing import Any


def set_public_module(module: str, *exports: Any) -> None:
    """Make `help` and `repr` show classes and functions as members of `module`.

    Do not pass an exception, or a class whose values can be stored, because a stored name can include the module.
    `inspect.getsource` no longer finds such a class, although it still finds the methods.
    """
    for export in exports:
        if inspect.isclass(export):  # Later, its annotations would be evaluated in the public module.
            export.__annotations__ = inspect.get_annotations(export, eval_str=True)
        export.__module__ = module
