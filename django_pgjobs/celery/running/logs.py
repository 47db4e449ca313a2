"""Set up logging for Celery tasks, without replacing the project's handlers as Celery does.

Celery gives each of its loggers a NullHandler, which turns off Python's fallback to stderr.
Without a handler of ours, even a task's warnings would be lost in a project with no ``LOGGING``.
"""

from __future__ import annotations

import logging
import sys
from typing import Any, Final

from celery import signals
from celery.app.log import TaskFormatter

from ...terminal import stop_logging_to_stderr
from ...worker.process_changes import changing_logger, once
from ...worker.run.log_capture import LogCapture
from .. import internals

#: What Celery's logging signals say about the worker's command line.
_OPTIONS: Final = {"loglevel": logging.INFO, "logfile": None, "colorize": False}


@once
@changing_logger()
@changing_logger("celery.task")
def set_up_logging(app: Any) -> None:
    """Send Celery's logging signals. Only once, because receivers add handlers."""
    root, conf = logging.getLogger(), app.conf
    # Receivers commonly replace or reformat every handler that they find.
    captures = [one for one in root.handlers if isinstance(one, LogCapture)]
    for capture in captures:
        root.removeHandler(capture)
    try:
        if not signals.setup_logging.send(None, format=conf.worker_log_format, **_OPTIONS):
            _set_up_loggers(conf, captures)
    finally:
        for capture in captures:
            root.addHandler(capture)
    if any(getattr(one, "stream", None) in (sys.stdout, sys.stderr) for one in _handlers_of(root)):
        stop_logging_to_stderr()


def _set_up_loggers(conf: Any, captures: list[LogCapture]) -> None:
    root, tasks = logging.getLogger(), logging.getLogger("celery.task")
    configured = _handlers_of(tasks)
    if not _handlers_of(root):
        root.addHandler(_Fallback(logging.Formatter(conf.worker_log_format)))
    if not configured:
        tasks.handlers = [_Fallback(TaskFormatter(conf.worker_task_log_format, use_color=False))]
        tasks.setLevel(tasks.level or logging.getLogger("celery").level or _default_level(root))
    signals.after_setup_logger.send(None, logger=root, format=conf.worker_log_format, **_OPTIONS)
    before = set(tasks.handlers)
    signals.after_setup_task_logger.send(
        None, logger=tasks, format=conf.worker_task_log_format, **_OPTIONS
    )
    if not before.issuperset(tasks.handlers):
        # This logger doesn't propagate in Celery, so projects add the same output to both.
        inherited = set(_handlers_of(tasks))
        tasks.propagate = False
        for handler in [*(one for one in configured if one in inherited), *captures]:
            tasks.addHandler(handler)


def _default_level(root: logging.Logger) -> int:
    """Return INFO, like the worker's own lines, unless the project has set the root's level."""
    return logging.INFO if root.level == logging.WARNING else root.level


class _Fallback(logging.StreamHandler):  # type: ignore[type-arg]
    """Writes the records that none of the project's handlers takes to stderr."""

    def __init__(self, formatter: logging.Formatter) -> None:
        super().__init__()
        self.setFormatter(formatter)

    def emit(self, record: logging.LogRecord) -> None:
        logger = logging.getLogger(record.name)
        # The worker logs each outcome itself.
        if internals.is_outcome_record(record):
            return
        if any(record.levelno >= one.level for one in _handlers_of(logger)):
            return
        if next((one for one in _chain_of(logger) if isinstance(one, _Fallback)), self) is self:
            super().emit(record)


def _handlers_of(logger: logging.Logger) -> list[logging.Handler]:
    """Return the project's handlers that get a logger's records."""
    ignored = (logging.NullHandler, LogCapture, _Fallback)
    return [one for one in _chain_of(logger) if not isinstance(one, ignored)]


def _chain_of(logger: logging.Logger) -> list[logging.Handler]:
    inherited = _chain_of(logger.parent) if logger.propagate and logger.parent else []
    return [*logger.handlers, *inherited]
