"""Console output: our log lines on stderr, and the progress of long operations."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

#: Set by a command that shows a progress bar.
progress_listener: Final[ContextVar[Callable[[str, int | None, int | None], None] | None]] = (
    ContextVar("pgjobs_progress_listener", default=None)
)

_STDERR_HANDLER: Final = "django_pgjobs.terminal"

_logger: Final = logging.getLogger("django_pgjobs")


def note_progress(step: str, done: int | None = None, total: int | None = None) -> None:
    """Tell the command that is running, if there is one, how far a long operation has got."""
    if listener := progress_listener.get():
        listener(step, done, total)


def count_for_progress(count: Callable[[], int]) -> int | None:
    """Return the total for ``note_progress``, or None if it isn't worth a query."""
    return count() if progress_listener.get() and sys.stderr.isatty() else None


def has_log_handlers() -> bool:
    """Return whether any of our loggers has a handler, its own or an ancestor's."""
    return any(
        isinstance(logger, logging.Logger) and logger.hasHandlers()
        for name, logger in list(logging.root.manager.loggerDict.items())
        if name.partition(".")[0] == "django_pgjobs"
    )


def log_to_stderr(label: str = "") -> None:
    """Log to stderr if our loggers have no handler. ``label`` prefixes each line."""
    if not _logger.hasHandlers():
        handler = logging.StreamHandler()
        handler.name = _STDERR_HANDLER
        prefix = f"{label} " if label else ""
        handler.setFormatter(logging.Formatter(f"{prefix}%(asctime)s %(levelname)s %(message)s"))
        _logger.addHandler(handler)
        if _logger.level == logging.NOTSET:
            _logger.setLevel(logging.INFO)


def find_stderr_handler() -> logging.Handler | None:
    """Return the handler that ``log_to_stderr`` has added, if there is one."""
    for handler in _logger.handlers:
        if handler.name == _STDERR_HANDLER:
            return handler
    return None


def stop_logging_to_stderr() -> None:
    """Remove the handler of ``log_to_stderr``, because another one now prints the same lines."""
    _logger.handlers = [handler for handler in _logger.handlers if handler.name != _STDERR_HANDLER]
