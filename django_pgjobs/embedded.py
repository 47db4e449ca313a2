"""The embedded worker: runs jobs in threads of the web process, for small projects or development.

The worker starts on a process's first request, because threads don't survive a fork. With a
preforking web server, each process gets its own worker.
"""

from __future__ import annotations

import atexit
import logging
import os
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from django.core.signals import request_started
from django.db import OperationalError

from .conf import PgJobsSettings, get_settings
from .definitions.registry import registry
from .exceptions import OperationError
from .observability.schema import explain_unusable
from .worker.options import WorkerOptions
from .worker.run.connection_cleanup import QueryMonitor
from .worker.run.log_capture import LogCapture
from .worker.worker import StopReason, Worker

if TYPE_CHECKING:
    from .maintenance.maintainer import Maintainer

logger: Final = logging.getLogger("django_pgjobs.worker")

#: The pause before a failed worker is replaced.
_RESTART_AFTER: Final = timedelta(seconds=5)

#: Extra seconds after the shutdown timeout for recording the last outcomes.
_SLACK: Final = 5.0

_UID: Final = "django_pgjobs.embedded"


def run_worker_here(
    *,
    queues: Mapping[str, int] | None = None,
    concurrency: int = 2,
    maintains: bool = True,
) -> None:
    """Run jobs in threads of this process, starting with its next request.

    Call this in ``wsgi.py`` or ``asgi.py``. The worker shuts down gracefully when the process
    exits.

    Args:
        queues: The queues to serve, with their weights. Defaults to all queues.
        concurrency: How many jobs to run at once.
        maintains: Whether to also run maintenance: cron schedules, retries of lost jobs and so on.

    Raises:
        OperationError: ``concurrency`` is not a positive integer.
    """
    if type(concurrency) is not int or concurrency < 1:
        raise OperationError(f"concurrency must be a positive integer, not {concurrency!r}.")
    settings = get_settings()
    options = WorkerOptions(
        queues=queues,
        is_strict=False,
        concurrency=concurrency,
        async_concurrency=concurrency,
        settings=settings,
        process_concurrency=1,
    )
    worker = EmbeddedWorker(options, maintains=maintains)
    request_started.connect(worker.ensure_started, weak=False, dispatch_uid=_UID)


@dataclass(slots=True)
class EmbeddedWorker:
    """A worker, and optionally maintenance, in background threads. Starts once per process."""

    options: WorkerOptions
    maintains: bool
    _pid: int | None = None
    _stopping: threading.Event = field(default_factory=threading.Event)
    _starting: threading.Lock = field(default_factory=threading.Lock)
    _worker: Worker | None = None

    def ensure_started(self, **kwargs: Any) -> None:
        """Start the worker, unless it is already running in this process."""
        if self._pid == os.getpid():
            return
        with self._starting:
            if self._pid == os.getpid():
                return
            self._pid = os.getpid()
        # This imports the models, and wsgi.py imports this module before Django is set up.
        from .maintenance.maintainer import Maintainer  # noqa: PLC0415

        QueryMonitor(comments=self.options.settings.comment_queries).start()
        LogCapture.start(self.options.settings, registry)
        threads = [self._thread("pgjobs-embedded", self._work)]
        maintainers = []
        for settings in self.options.served if self.maintains else []:
            maintainer = Maintainer.from_settings(settings, registry)
            maintainers.append(maintainer)
            threads.append(self._thread("pgjobs-maintenance", maintainer.run))
        for thread in threads:
            thread.start()
        atexit.register(self._stop, threads, maintainers, self.options.settings)

    def _thread(self, name: str, run: Callable[[], object]) -> threading.Thread:
        return threading.Thread(target=self._run_if_usable, args=[run], name=name, daemon=True)

    def _run_if_usable(self, run: Callable[[], object]) -> None:
        for settings in self.options.served:
            # If the database is down, the worker and maintenance wait for it themselves.
            with suppress(OperationalError):
                if problem := explain_unusable(settings.database):
                    logger.error("the embedded worker cannot run jobs. %s", problem)
                    return
        run()

    def _work(self) -> None:
        while not self._stopping.is_set():
            worker = self._worker = Worker(self.options, registry)
            if self._stopping.is_set() or worker.run() is StopReason.ASKED:
                return
            logger.error("the embedded worker stopped unexpectedly and will be restarted")
            self._stopping.wait(_RESTART_AFTER.total_seconds())

    def _stop(
        self,
        threads: list[threading.Thread],
        maintainers: list[Maintainer],
        settings: PgJobsSettings,
    ) -> None:
        self._stopping.set()
        if self._worker is not None:
            self._worker.stop()
        for maintainer in maintainers:
            maintainer.stop()
        for thread in threads:
            thread.join(settings.shutdown_timeout.total_seconds() + _SLACK)
