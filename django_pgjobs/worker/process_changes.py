"""Undo the changes that a worker makes to its whole process, such as to logging or signals.

That matters when a worker runs inside ``call_command()``, whose caller goes on afterward. The
command runs in a ``temporary_changes()`` block, and the code that makes a change registers the
reverse call with ``register_undo()``.

Outside such a block nothing is registered, and a change lasts as long as the process.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, wraps
from threading import Lock
from typing import Any, Final

_undo_stack: Final = ExitStack()

#: One item for each open block of ``temporary_changes``.
_open_blocks: Final[list[None]] = []
_open_blocks_lock: Final = Lock()


@contextmanager
def temporary_changes() -> Iterator[None]:
    """Undo the changes of a block. Overlapping blocks share theirs, until the last one ends."""
    with _open_blocks_lock:
        _open_blocks.append(None)
    try:
        yield
    finally:
        with _open_blocks_lock:
            _open_blocks.pop()
            if not _open_blocks:
                _undo_stack.close()


def register_undo(function: Callable[..., object], *args: Any, **kwargs: Any) -> None:
    """Register a call that undoes a change, to be made when ``temporary_changes`` ends."""
    if _open_blocks:
        _undo_stack.callback(function, *args, **kwargs)


def once(change: Callable[..., None]) -> Callable[..., None]:
    """Decorate a function so that it runs only once, until its changes are undone."""

    @cache
    @wraps(change)
    def apply(*args: Any) -> None:
        change(*args)
        register_undo(apply.cache_clear)

    return apply


def patch(owner: object, name: str, value: object) -> None:
    """Replace an attribute. It isn't restored if another library has patched it again since."""
    previous = getattr(owner, name)

    def undo() -> None:
        if getattr(owner, name) is value:
            setattr(owner, name, previous)

    setattr(owner, name, value)
    register_undo(undo)


@contextmanager
def tracking_logger_changes(name: str | None = None) -> Iterator[None]:
    """Register calls that undo what a block does to a logger, which defaults to the root."""
    logger = logging.getLogger(name)
    handlers = logger.handlers.copy()
    level = logger.level
    propagates = logger.propagate
    try:
        yield
    finally:
        for handler in logger.handlers:
            if handler not in handlers:
                register_undo(logger.removeHandler, handler)
        for handler in reversed(handlers):
            if handler not in logger.handlers:
                register_undo(logger.addHandler, handler)
        if logger.level != level:
            register_undo(logger.setLevel, level)
        if logger.propagate != propagates:
            register_undo(setattr, logger, "propagate", propagates)
