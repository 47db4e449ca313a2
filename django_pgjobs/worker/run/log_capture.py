"""Log capture: a handler of the root logger that keeps what jobs log with their attempts."""

from __future__ import annotations

import logging

from ...conf import PgJobsSettings
from ...definitions.attempts.context import running_job
from ...definitions.attempts.logs import AttemptLog
from ...definitions.registry import Registry
from ...exceptions import JobTimeout


class LogCapture(logging.Handler):
    """Adds each log record to the buffer of the job that runs in its context.

    One handler for the process, so a job that logs nothing costs nothing.

    Args:
        registry: of definitions, which may choose what is kept of their jobs.
        kept: of which attempts, where a definition does not choose.
    """

    def __init__(self, registry: Registry, kept: str) -> None:
        super().__init__()
        self._registry = registry
        self._kept = kept
        self.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))

    @classmethod
    def start(cls, settings: PgJobsSettings, registry: Registry) -> LogCapture:
        """Capture in this process from now on. Once is enough: a second call changes nothing."""
        root = logging.getLogger()
        for handler in root.handlers:
            if isinstance(handler, cls):
                return handler
        capture = cls(registry, settings.keep_logs)
        root.addHandler(capture)
        return capture

    def stop(self) -> None:
        """Capture no more."""
        logging.getLogger().removeHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        """Keep a record, if a job has logged it."""
        if self._is_only_handler_of(record.name):
            _write_as_without_handlers(record)
        context = running_job()
        if context is None:
            return
        log = context.log
        if log is None:
            log = context.log = AttemptLog(self._kept_of(context.name))
        if log.kept != "none":
            try:
                log.add(self.format(record))
            except JobTimeout:
                # Raised in whatever the handler does at that moment. It is not ours.
                raise
            except Exception:
                # Arguments that do not fit the message. Logging says so on stderr.
                self.handleError(record)

    def _kept_of(self, job_name: str) -> str:
        definition = self._registry.find(job_name)
        return (definition and definition.keep_logs) or self._kept

    def _is_only_handler_of(self, name: str) -> bool:
        logger: logging.Logger | None = logging.getLogger(name)
        while logger is not None:
            if any(handler is not self for handler in logger.handlers):
                return False
            logger = logger.parent if logger.propagate else None
        return True


def _write_as_without_handlers(record: logging.LogRecord) -> None:
    """Write a record to stderr, as logging does where a project has configured no handler."""
    last = logging.lastResort
    if last is not None and record.levelno >= last.level:
        last.handle(record)
