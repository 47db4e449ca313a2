"""A worker's changes to the whole process, which are undone when ``call_command()`` returns.

Outside ``temporary_changes()`` nothing is recorded, and a change lasts as long as the process.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, wraps
from threading import Lock
from typing import Any, Final

_undo: Final = ExitStack()

#: One item for each open block of ``temporary_changes``.
_blocks: Final[list[None]] = []
_blocks_lock: Final = Lock()


@contextmanager
def temporary_changes() -> Iterator[None]:
    """Undo the changes of a block. Overlapping blocks share theirs, until the last one ends."""
    with _blocks_lock:
        _blocks.append(None)
    try:
        yield
    finally:
        with _blocks_lock:
            _blocks.pop()
            if not _blocks:
                _undo.close()


def undo_with(function: Callable[..., object], *args: Any, **kwargs: Any) -> None:
    """Record the call that undoes a change."""
    if _blocks:
        _undo.callback(function, *args, **kwargs)


def once(change: Callable[..., None]) -> Callable[..., None]:
    """Decorate a function so that it runs only once, until its changes are undone."""

    @cache
    @wraps(change)
    def apply(*args: Any) -> None:
        change(*args)
        undo_with(apply.cache_clear)

    return apply


def patch(owner: object, name: str, value: object) -> None:
    """Replace an attribute. It isn't restored if another library has patched it again since."""
    previous = getattr(owner, name)

    def undo() -> None:
        if getattr(owner, name) is value:
            setattr(owner, name, previous)

    setattr(owner, name, value)
    undo_with(undo)


@contextmanager
def changing_logger(name: str | None = None) -> Iterator[None]:
    """Record what a block does to a logger, which defaults to the root."""
    logger = logging.getLogger(name)
    handlers = logger.handlers.copy()
    level = logger.level
    propagates = logger.propagate
    try:
        yield
    finally:
        for handler in logger.handlers:
            if handler not in handlers:
                undo_with(logger.removeHandler, handler)
        for handler in reversed(handlers):
            if handler not in logger.handlers:
                undo_with(logger.addHandler, handler)
        if logger.level != level:
            undo_with(logger.setLevel, level)
        if logger.propagate != propagates:
            undo_with(setattr, logger, "propagate", propagates)
