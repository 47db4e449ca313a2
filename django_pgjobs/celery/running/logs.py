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

from ...utils.terminal import stop_logging_to_stderr
from ...worker.process_changes import once, tracking_logger_changes
from ...worker.run.log_capture import LogCapture, SkipsOutcomes
from .. import internals

#: What Celery's logging signals say about the worker's command line.
_OPTIONS: Final = {"loglevel": logging.INFO, "logfile": None, "colorize": False}


@once
@tracking_logger_changes()
@tracking_logger_changes("celery.task")
def set_up_logging(app: Any) -> None:
    """Send Celery's logging signals. Only once, because receivers add handlers."""
    root = logging.getLogger()
    conf = app.conf
    # Receivers commonly replace or reformat every handler that they find.
    captures = [handler for handler in root.handlers if isinstance(handler, LogCapture)]
    for capture in captures:
        root.removeHandler(capture)
    try:
        if not signals.setup_logging.send(None, format=conf.worker_log_format, **_OPTIONS):
            _set_up_loggers(conf, captures)
    finally:
        for capture in captures:
            root.addHandler(capture)
    if any(
        getattr(handler, "stream", None) in (sys.stdout, sys.stderr)
        for handler in _project_handlers(root)
    ):
        stop_logging_to_stderr()


def _set_up_loggers(conf: Any, captures: list[LogCapture]) -> None:
    """Add stderr handlers where the project has none, and send the ``after_setup`` signals.

    ``captures`` are our handlers that store a job's log. The caller has taken them off the root.
    """
    root = logging.getLogger()
    tasks = logging.getLogger("celery.task")
    configured = _project_handlers(tasks)
    if not _project_handlers(root):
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
        # A receiver has added a handler to the task logger. That logger doesn't propagate in
        # Celery, so projects add the same output to it and to the root. Stop propagating to avoid
        # duplicate lines, and attach the handlers that its records must still reach.
        inherited = set(_project_handlers(tasks))
        tasks.propagate = False
        still_configured = [handler for handler in configured if handler in inherited]
        for handler in [*still_configured, *captures]:
            tasks.addHandler(handler)


def _default_level(root: logging.Logger) -> int:
    """Return INFO, like the worker's own lines, unless the project has set the root's level."""
    return logging.INFO if root.level == logging.WARNING else root.level


class _Fallback(SkipsOutcomes, logging.StreamHandler):  # type: ignore[type-arg]
    """Writes the records that none of the project's handlers takes to stderr."""

    def __init__(self, formatter: logging.Formatter) -> None:
        super().__init__()
        self.setFormatter(formatter)

    def emit(self, record: logging.LogRecord) -> None:
        logger = logging.getLogger(record.name)
        # The worker logs each outcome itself.
        if internals.is_outcome_record(record):
            return
        if any(record.levelno >= handler.level for handler in _project_handlers(logger)):
            return
        # A record may reach two fallbacks. Only the first one writes it.
        fallbacks = (
            handler for handler in _all_handlers(logger) if isinstance(handler, _Fallback)
        )
        if next(fallbacks, self) is self:
            super().emit(record)


def _project_handlers(logger: logging.Logger) -> list[logging.Handler]:
    """Return the project's handlers that get a logger's records."""
    ignored = (logging.NullHandler, LogCapture, _Fallback)
    return [handler for handler in _all_handlers(logger) if not isinstance(handler, ignored)]


def _all_handlers(logger: logging.Logger) -> list[logging.Handler]:
    inherited = _all_handlers(logger.parent) if logger.propagate and logger.parent else []
    return [*logger.handlers, *inherited]
