"""Start and stop the threads of an embedded worker.

The web server owns the process and its signals, and each server ends it differently:

- Most exit the interpreter: gunicorn, and runserver when it reloads. An exit hook drains first.
- ``runserver --noreload`` leaves SIGTERM to kill the process. A signal handler drains first.
- uvicorn shuts down, restores the default handler and raises SIGTERM again. That signal is held
  back until the exit hook has drained.

To *drain* is to shut the worker down gracefully, and wait for that. To *recycle* is to replace the
process after the server's ``max_requests``. A *once-only* job has ``max_attempts=1``.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial, wraps
from importlib import import_module
from multiprocessing.util import Finalize
from time import monotonic
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

from asgiref.sync import async_to_sync
from django.db import OperationalError, connections

from ..adapters.django_tests import is_test_run
from ..definitions.registry import registry
from ..monitoring.database.schema import explain_unusable
from ..monitoring.log_relay import relayed_logging
from ..sentry import empty_scope
from ..store.connections.outages import outages_as_operational
from ..utils.script_prefix import apply_script_prefix
from ..utils.terminal import has_log_handlers, log_to_stderr
from ..worker.finish.success_lines import limit_success_lines
from ..worker.forks import isolate_forks, terminate_children
from ..worker.monkey_patches import explain_broken_threads
from ..worker.options import WorkerOptions
from ..worker.run.connections.cleanup import QueryMonitor
from ..worker.run.log_capture import LogCapture
from ..worker.runserver import choose_shutdown_timeout
from ..worker.startup import flush_each_line
from ..worker.watchdog import empty_context_arguments
from ..worker.worker import ExitReason, Worker
from .servers import RequestLimit, may_become_uvicorn, take_over_request_limit, wait_for_uvicorn

if TYPE_CHECKING:
    from ..maintenance.maintainer import Maintainer
    from ..monitoring.alerts.watcher import Watcher

logger: Final = logging.getLogger("django_pgjobs.worker")

#: The pause before a failed worker is replaced.
_RESTART_AFTER: Final = timedelta(seconds=5)

#: Seconds between checks of tables that can't be used yet, as before ``migrate``.
_RECHECK_TABLES_EVERY: Final = 3.0

#: Seconds for which long jobs may postpone the web server's ``max_requests``.
_RECYCLE_WITHIN: Final = 3600.0

#: Seconds between checks of whether those jobs have finished.
_RECHECK_JOBS_EVERY: Final = 0.2

#: Extra seconds after the shutdown timeout for recording the last outcomes.
_LAST_WRITE_SECONDS: Final = 5.0


@dataclass(slots=True)
class EmbeddedWorker:
    """A worker, and optionally maintenance, in background threads. Starts once per process."""

    options: WorkerOptions
    maintains: bool
    #: The process in which it has started. A fork of that process has to start its own.
    _pid: int | None = None
    _stopping: threading.Event = field(default_factory=threading.Event)
    _starting: threading.Lock = field(default_factory=threading.Lock)
    _worker: Worker | None = None
    _maintenance_and_alerts: list[Maintainer | Watcher] = field(default_factory=list)
    _threads: list[threading.Thread] = field(default_factory=list)
    #: Whether SIGTERM is blocked, and must be let through once the exit hook has drained.
    _has_blocked_sigterm: bool = False
    _waiting_for_tables: threading.Lock = field(default_factory=threading.Lock)
    #: Whether a request has arrived. The first one takes over the server's request limit.
    _has_served: bool = False
    _request_limit: RequestLimit | None = None

    def note_request(self, sender: object, **kwargs: Any) -> None:
        """Receive ``request_started``: start the worker, and enforce ``max_requests``."""
        if _is_test_client(sender):
            return
        # Django's ASGI handler sends the signal with ``scope``, and the WSGI one with ``environ``.
        self.ensure_started(is_asgi="scope" in kwargs)
        if limit := self._take_reached_limit():
            _new_thread("pgjobs-recycling", partial(self._recycle, limit)).start()

    def start_with_uvicorn(self) -> None:
        """Start the worker as soon as uvicorn listens, if that is what has loaded the project."""

        def start() -> None:
            if loop := wait_for_uvicorn():
                asyncio.run_coroutine_threadsafe(self._wrap_server_sigterm(), loop).result()
                self.ensure_started()

        if may_become_uvicorn():
            _new_thread("pgjobs-starting", start).start()

    def ensure_started(self, *, is_asgi: bool = False) -> None:
        """Start the worker, unless it is already running in this process."""
        if self._pid == os.getpid():
            return
        with self._starting:
            if self._pid == os.getpid():
                return
            self._pid = os.getpid()
        # A job module may apply monkey patches.
        registry.discover()
        if not has_log_handlers():
            log_to_stderr()
            limit_success_lines()
        if problem := explain_broken_threads():
            logger.error("the embedded worker cannot run jobs. %s", problem)
            return
        flush_each_line()
        self._start(is_asgi=is_asgi)

    def _start(self, *, is_asgi: bool) -> None:
        """Install the hooks for the exit, and start the worker, maintenance and alerts."""
        # These import the models, and wsgi.py imports this module before Django is set up.
        from ..maintenance.maintainer import Maintainer  # noqa: PLC0415
        from ..monitoring.alerts.watcher import create_watchers  # noqa: PLC0415

        try:
            _before_exit(self._drain_at_exit)
        except RuntimeError:
            # The process is already exiting.
            return
        if is_asgi:
            # Under ASGI, this moves the call to the server's event loop, in the main thread.
            async_to_sync(self._wrap_server_sigterm)()
        # With --preload, gunicorn has installed its handler since run_worker_here().
        self.wrap_gunicorn_sigterm()
        isolate_forks()
        QueryMonitor(comments=self.options.settings.comment_queries).start()
        LogCapture.start(self.options.settings, registry)
        # ``options.served`` has one copy of the settings for each database that the worker uses.
        maintained = self.options.served if self.maintains else []
        maintainers = [Maintainer.from_settings(settings, registry) for settings in maintained]
        watchers = create_watchers(self.options.served, maintains=self.maintains)
        self._maintenance_and_alerts = [*maintainers, *watchers]
        work = partial(self._run_worker, sends_alerts=bool(watchers))
        threads = [self._new_service_thread("pgjobs-embedded", work)]
        relayed = relayed_logging()
        threads += [
            self._new_service_thread("pgjobs-maintenance", relayed(maintainer.run))
            for maintainer in maintainers
        ]
        threads += [self._new_service_thread("pgjobs-alerts", watcher.run) for watcher in watchers]
        # Keep the threads from inheriting the current request's Sentry data.
        with empty_scope():
            for thread in threads:
                thread.start()
        self._threads = threads

    def handle_default_sigterm(self) -> None:
        """Drain before SIGTERM kills the process, unless the web server handles the signal."""

        def handle(number: int, frame: FrameType | None) -> None:
            self._drain()
            terminate_children()
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
            # The first process of a container survives its own signal.
            os._exit(128 + number)

        if _is_main_thread() and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
            signal.signal(signal.SIGTERM, handle)

    def wrap_gunicorn_sigterm(self) -> None:
        """Drain while gunicorn finishes its requests: both have to fit its graceful timeout."""
        handle_in_server: Any = signal.getsignal(signal.SIGTERM)

        @wraps(handle_in_server, assigned=(), updated=())
        def handle(number: int, frame: FrameType | None) -> None:
            self._request_stop()
            handle_in_server(number, frame)

        module = str(getattr(handle_in_server, "__module__", ""))
        if module.startswith("gunicorn.workers.") and _is_main_thread():
            signal.signal(signal.SIGTERM, handle)
            # gunicorn sets this too, so that the signal doesn't interrupt a request.
            signal.siginterrupt(signal.SIGTERM, False)

    async def _wrap_server_sigterm(self) -> None:
        """Let an ASGI server shut down on SIGTERM, but not kill the process before the drain."""
        handle_in_server = signal.getsignal(signal.SIGTERM)
        if not (callable(handle_in_server) and _is_main_thread()):
            return

        @wraps(handle_in_server, assigned=(), updated=())
        def handle(number: int, frame: FrameType | None) -> None:
            # Block the signal, so that it stays pending when uvicorn raises it again. Blocking it
            # in this thread is enough, because raise_signal() signals only the calling thread.
            signal.pthread_sigmask(signal.SIG_BLOCK, {number})
            self._has_blocked_sigterm = True
            self._request_stop()
            handle_in_server(number, frame)

        if hasattr(signal, "pthread_sigmask"):
            signal.signal(signal.SIGTERM, handle)

    def _new_service_thread(self, name: str, run: Callable[[], object]) -> threading.Thread:
        """Return a thread that calls ``run`` once the tables of all databases can be used."""
        return _new_thread(name, partial(self._run_when_usable, run))

    def _run_when_usable(self, run: Callable[[], object]) -> None:
        if all(self._wait_for_tables(settings.database) for settings in self.options.served):
            run()

    def _wait_for_tables(self, alias: str) -> bool:
        """Wait until a database's tables can be used. Return False if the process stops first."""
        try:
            if not _explain_unusable_tables(alias):
                return True
        except OperationalError:
            # If the database is down, the worker and maintenance wait for it themselves.
            return True
        reported = None
        # One thread polls and logs, and the others line up behind it.
        with self._waiting_for_tables:
            while not self._stopping.is_set():
                with suppress(OperationalError):
                    problem = _explain_unusable_tables(alias)
                    if not problem:
                        return True
                    if problem != reported:
                        logger.error("the embedded worker cannot run jobs. %s", problem)
                        reported = problem
                self._stopping.wait(_RECHECK_TABLES_EVERY)
        return False

    def _run_worker(self, *, sends_alerts: bool) -> None:
        """Run a worker until it is asked to stop. Replace it if it stops for another reason."""
        # This imports the models too.
        from ..worker.startup_checks import StartupChecks  # noqa: PLC0415

        while not self._stopping.is_set():
            worker = self._worker = Worker(self.options, registry)
            checks = StartupChecks(
                worker_id=worker.worker_id,
                options=self.options,
                maintains=self.maintains,
                sends_alerts=sends_alerts,
                may_sync=True,
            )
            checks.run(self.options.served)
            with checks.checkups():
                if self._stopping.is_set() or worker.run() is ExitReason.ASKED:
                    return
            logger.error("the embedded worker stopped unexpectedly and will be restarted")
            self._stopping.wait(_RESTART_AFTER.total_seconds())

    def _take_reached_limit(self) -> RequestLimit | None:
        """Return the server's request limit if this request is the first to reach it, or None."""
        with self._starting:
            if not self._has_served:
                self._has_served = True
                self._request_limit = take_over_request_limit()
            limit = self._request_limit
            if limit is None or not limit.is_reached():
                return None
            self._request_limit = None
            return limit

    def _recycle(self, limit: RequestLimit) -> None:
        """Let the jobs finish while the process still serves requests, and then end it.

        The server starts a replacement only after this process has exited. If the jobs were
        drained at the exit, visitors would have to wait for them.

        The worker stops claiming meanwhile, or overlapping jobs would keep it busy forever. The
        exception is while a long job runs, because short ones such as emails would wait for it.
        """
        deadline = monotonic() + _RECYCLE_WITHIN
        if self._worker is not None and not self._worker.is_idle:
            logger.info("max_requests is reached, waiting up to %.0f s for jobs", _RECYCLE_WITHIN)
        while (worker := self._worker) is not None and monotonic() < deadline:
            is_paused = not worker.has_long_jobs
            worker.set_paused(is_paused)
            # The wait also lets a claim that is under way deliver its jobs before the check.
            if self._stopping.wait(_RECHECK_JOBS_EVERY):
                return
            if is_paused and worker.is_idle:
                break
        logger.info("max_requests is reached, replacing this process")
        self._drain()
        limit.end_process()

    def _request_stop(
        self, timeout: float | None = None, *, waits_for_once_only: bool = False
    ) -> None:
        self._stopping.set()
        if self._worker is not None:
            self._worker.stop(timeout=timeout, waits_for_once_only=waits_for_once_only)
        for service in self._maintenance_and_alerts:
            service.stop()

    def _drain(self, timeout: float | None = None, *, waits_for_once_only: bool = False) -> None:
        """Stop the worker and maintenance, and wait for their threads.

        Running jobs get ``timeout`` seconds. With ``waits_for_once_only``, those that can't run
        again get the whole shutdown timeout.
        """
        # A forked child inherits the exit hooks, but not the worker.
        if self._pid != os.getpid():
            return
        shutdown_timeout = self.options.settings.shutdown_timeout.total_seconds()
        if timeout is None:
            timeout = shutdown_timeout
        with _sigterm_ignored():
            self._request_stop(timeout, waits_for_once_only=waits_for_once_only)
            if (
                waits_for_once_only
                and self._worker is not None
                and self._worker.has_once_only_jobs
            ):
                timeout = shutdown_timeout
            # One deadline for all threads: the server kills a process that takes much longer.
            deadline = monotonic() + timeout + _LAST_WRITE_SECONDS
            try:
                for thread in self._threads:
                    thread.join(max(deadline - monotonic(), 0))
            finally:
                # Even after a second Ctrl-C, the next exit hook must not wait again.
                self._threads = []

    def _stop_without_waiting(self) -> None:
        if self._worker is not None:
            self._worker.stop(timeout=0.0)

    def _drain_at_exit(self) -> None:
        """Drain, with a shorter timeout under runserver, and then deliver a blocked SIGTERM."""
        timeout = choose_shutdown_timeout()
        if timeout:
            with _on_ctrl_c(self._stop_without_waiting):
                self._drain(timeout, waits_for_once_only=True)
        else:
            self._drain(timeout)
        if self._has_blocked_sigterm:
            terminate_children()
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})


def _is_test_client(sender: object) -> bool:
    """Return whether a test has made a request without a server."""
    if not is_test_run():
        return False
    from django.test.client import AsyncClientHandler, ClientHandler  # noqa: PLC0415

    return isinstance(sender, type) and issubclass(sender, ClientHandler | AsyncClientHandler)


def _explain_unusable_tables(alias: str) -> str | None:
    # This imports the models.
    from ..worker.role_checks import explain_required_grants  # noqa: PLC0415

    with outages_as_operational(), closing(connections[alias]):
        return explain_unusable(alias) or explain_required_grants(alias)


def _new_thread(name: str, run: Callable[[], object]) -> threading.Thread:
    def run_with_prefix() -> None:
        apply_script_prefix()
        run()

    return threading.Thread(
        target=run_with_prefix, name=name, daemon=True, **empty_context_arguments()
    )


def _before_exit(function: Callable[[], None]) -> None:
    """Call ``function`` at exit, while handlers can still use executors and start threads.

    Executors shut down in the exit hooks of ``threading``, which run before those of ``atexit``,
    and in reverse order of registration. So ours has to be registered after theirs.

    Raises:
        RuntimeError: Those hooks are already running.
    """
    for module in ("concurrent.futures.thread", "concurrent.futures.process"):
        import_module(module)
    threading._register_atexit(function)  # type: ignore[attr-defined]
    # If multiprocessing started this process, as uvicorn --workers does, its cleanup comes even
    # earlier, and would terminate the handlers' children.
    Finalize(None, function, exitpriority=sys.maxsize)
    # For a server that embeds Python and runs only the atexit hooks.
    atexit.register(function)


@contextmanager
def _sigterm_ignored() -> Iterator[None]:
    """Ignore SIGTERM during a block.

    A server's parent process sends another SIGTERM after Ctrl-C, or when it gets one itself.
    """
    previous = signal.getsignal(signal.SIGTERM)
    if previous is None or not _is_main_thread():
        yield
        return
    # SIG_IGN would be inherited by the programs that handlers start.
    signal.signal(signal.SIGTERM, lambda number, frame: None)
    isolate_forks()
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous)


@contextmanager
def _on_ctrl_c(function: Callable[[], None]) -> Iterator[None]:
    """During a block, call ``function`` on the first SIGINT instead of raising KeyboardInterrupt.

    The exception would end the process before its jobs are requeued.
    """
    previous = signal.getsignal(signal.SIGINT)
    if not (callable(previous) and _is_main_thread()):
        yield
        return

    def handle(number: int, frame: FrameType | None) -> None:
        signal.signal(signal.SIGINT, previous)
        function()

    signal.signal(signal.SIGINT, handle)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()
