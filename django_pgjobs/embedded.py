"""Embedded worker: run jobs in threads of the web process, for small sites and for development.

Beside a web server with forked processes, each of them gets a worker with its first request: a
thread that was started before the fork would not be there afterwards.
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

#: Pause before a worker that has failed is replaced.
_RESTART_AFTER: Final = timedelta(seconds=5)

#: Seconds for the last outcomes, beyond the shutdown timeout.
_SLACK: Final = 5.0

_UID: Final = "django_pgjobs.embedded"


def run_worker_here(
    *,
    queues: Mapping[str, int] | None = None,
    concurrency: int = 2,
    maintains: bool = True,
) -> None:
    """Run jobs in threads of this process from its next request on.

    For ``wsgi.py`` or ``asgi.py``. When the process exits, the worker drains.

    Args:
        queues: to serve, with their weights; None for all.
        concurrency: jobs to run at a time.
        maintains: run maintenance here too: schedules, retries of lost jobs and so on.

    Raises:
        OperationError: the number makes no sense.
    """
    if type(concurrency) is not int or concurrency < 1:
        raise OperationError(f"concurrency must be a whole number above 0, not {concurrency!r}.")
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
    """A worker in threads of a process that does something else. Started once in each process.

    Args:
        options: of the worker.
        maintains: run maintenance too.
    """

    options: WorkerOptions
    maintains: bool
    _pid: int | None = None
    _stopping: threading.Event = field(default_factory=threading.Event)
    _starting: threading.Lock = field(default_factory=threading.Lock)
    _worker: Worker | None = None

    def ensure_started(self, **kwargs: Any) -> None:
        """Start the worker, unless this process has done so."""
        if self._pid == os.getpid():
            return
        with self._starting:
            if self._pid == os.getpid():
                return
            self._pid = os.getpid()
        # It needs the models, and wsgi.py imports this module before Django is set up.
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
            # Worker and maintenance wait for the server themselves.
            with suppress(OperationalError):
                if problem := explain_unusable(settings.database):
                    logger.error("no jobs run in this process. %s", problem)
                    return
        run()

    def _work(self) -> None:
        while not self._stopping.is_set():
            worker = self._worker = Worker(self.options, registry)
            if self._stopping.is_set() or worker.run() is StopReason.ASKED:
                return
            logger.error("the embedded worker has ended, another one follows")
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
