"""Capture what a job logs, so that it can be stored with the attempt."""

from __future__ import annotations

import logging

from ...conf import PgJobsSettings
from ...definitions.registry import Registry
from ...handler.context import captured_log, running_job, set_captured_log
from ...handler.logs import AttemptLog
from .outcomes.reporting import is_outcome_log_record


class SkipsOutcomes:
    """Marks a root handler of ours that ignores a success which our stderr handler gets."""


class LogCapture(SkipsOutcomes, logging.Handler):
    """A root log handler that adds each record to the buffer of the running job.

    There is one handler per process, so a job that logs nothing costs nothing.

    Args:
        keep_logs: The ``KEEP_LOGS`` setting. A job's definition can override it.
    """

    def __init__(self, registry: Registry, keep_logs: str) -> None:
        super().__init__()
        self._registry = registry
        self._default_keep_logs = keep_logs
        self.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))

    @classmethod
    def start(cls, settings: PgJobsSettings, registry: Registry) -> LogCapture:
        """Start capturing in this process. A second call returns the existing handler."""
        root = logging.getLogger()
        for handler in root.handlers:
            if isinstance(handler, cls):
                return handler
        capture = cls(registry, settings.keep_logs)
        root.addHandler(capture)
        return capture

    def stop(self) -> None:
        """Stop capturing."""
        logging.getLogger().removeHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        """Buffer a record if a job logged it."""
        last_resort = logging.lastResort
        if (
            last_resort
            and record.levelno >= last_resort.level
            and self._is_only_handler_of(record.name)
        ):
            # Without this handler, logging would have printed the record to stderr.
            last_resort.handle(record)
        # Skip the line that reports an attempt's outcome: the attempt's log is already stored.
        if is_outcome_log_record(record) or (context := running_job()) is None:
            return
        log = captured_log(context)
        if log is None:
            log = AttemptLog(self._keep_logs_for(context.name))
            set_captured_log(context, log)
        if log.kept != "none":
            try:
                log.add(self.format(record))
            except Exception:
                # The arguments don't match the format string. Logging reports that on stderr.
                self.handleError(record)

    def _keep_logs_for(self, job_name: str) -> str:
        definition = self._registry.find(job_name)
        if definition and definition.keep_logs:
            return definition.keep_logs
        return self._default_keep_logs

    def _is_only_handler_of(self, name: str) -> bool:
        logger: logging.Logger | None = logging.getLogger(name)
        while logger is not None:
            if any(handler is not self for handler in logger.handlers):
                return False
            logger = logger.parent if logger.propagate else None
        return True
