"""Process runner: run attempts in one child process, and replace it when it dies or is worn."""

from __future__ import annotations

import logging
import signal
import threading
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta
from time import monotonic
from typing import Final

from django.core.exceptions import ImproperlyConfigured

from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...exceptions import JobTimeout, ProcessDied
from ...store.execute import WorkerId
from ...store.finish import AttemptOutcome, Ending
from ..attempts import Attempt
from ..run.connection_cleanup import clean_connections
from ..run.deadlines import Alarm, DeadlineWatch
from ..run.endings import killed_at_timeout, lost, released, unwanted
from ..run.reporting import AttemptEnd, report
from .child import ProgressMessage
from .process import Killed, PoolProcess, ProcessEnded

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds in which a process must have loaded the project.
_START_WITHIN: Final = 120.0

#: Seconds in which a replaced process must have ended.
_END_WITHIN: Final = 5.0

#: Seconds after the grace in which a hung process writes its stack.
_LAST_WORDS: Final = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessOptions:
    """Options of the processes of a pool.

    Attributes:
        worker_id: of the worker.
        grace: how long a handler may go on after its timeout, or after it was cancelled or lost.
        max_jobs: a process is replaced after so many; None for no limit.
        max_memory: a process is replaced when it has grown to so many bytes; None for no limit.
    """

    worker_id: WorkerId
    grace: timedelta
    max_jobs: int | None
    max_memory: int | None


class ProcessRunner:
    """Runs one attempt after the other in a child process.

    ``prepare``, ``run``, ``renew`` and ``close`` are for the runner's own thread, the others
    for any.

    Args:
        options: of the process.
        registry: of definitions.
        watch: expires the timeouts.
    """

    def __init__(self, options: ProcessOptions, registry: Registry, watch: DeadlineWatch) -> None:
        self._options = options
        self._registry = registry
        self._watch = watch
        self._lock = threading.Lock()
        self._process: PoolProcess | None = None
        self._attempt: Attempt | None = None
        self._is_unwanted = False
        self._is_stopped = False
        # The last job was a suspect and has succeeded: the next suspect may have its process.
        self._last_was_innocent = False

    @property
    def is_busy(self) -> bool:
        """True while an attempt runs."""
        return self._attempt is not None

    def prepare(self) -> PoolProcess | None:
        """Return a process that is ready for a job, or None if none could be started."""
        if self._process is not None and self._process.is_alive:
            return self._process
        if self._process is not None:
            logger.warning("An idle process has ended, and is replaced.")
            self.close()
        try:
            process = PoolProcess(self._options.worker_id)
        except (OSError, ImproperlyConfigured) as error:
            logger.error("A process could not be started, will retry: %s", error)
            return None
        with self._lock:
            self._process = process
            if self._is_stopped:
                process.kill(Killed.STOPPED)
        self._after(_START_WITHIN, lambda: self._kill_unless_ready(process))
        try:
            process.wait_until_ready()
        except ProcessEnded as end:
            self._process = None
            if end.killed is not Killed.STOPPED:
                logger.error(
                    "A process has ended before it was ready, will retry. Its output on the "
                    "terminal shows why. %s",
                    end,
                )
            return None
        return process

    def run(self, attempt: Attempt) -> AttemptOutcome | None:
        """Run an attempt; return its outcome, or None if no process could be started for it."""
        # Suspects come in hundreds, and nearly all are innocent: they need not start one each.
        is_used = self._process is not None and self._process.jobs_run > 0
        if attempt.is_suspect and is_used and not self._last_was_innocent:
            self.close()
        self._last_was_innocent = False
        process = self.prepare()
        if process is None:
            return None
        with self._lock:
            self._attempt, self._is_unwanted = attempt, False
        try:
            # Checked only now that interrupt() finds the attempt: one of the two is in time.
            if attempt.context.is_cancelled or attempt.context.is_stopping or not attempt.begin():
                return released(attempt)
            outcome = self._run_in(process, attempt)
            self._last_was_innocent = attempt.is_suspect and not isinstance(outcome, Ending)
            return outcome
        finally:
            with self._lock:
                self._attempt = None

    def retire_if_worn(self, attempt: Attempt) -> None:
        """Close the process after ``attempt`` if it has to be replaced."""
        if self._is_worn(attempt):
            self.close()

    def close(self) -> None:
        """Let the process exit."""
        process, self._process = self._process, None
        if process is not None:
            process.end(within=_END_WITHIN)

    def interrupt(self, attempt: Attempt) -> None:
        """Cancel the handler of ``attempt``, if it runs here; kill it after the grace."""
        with self._lock:
            if self._attempt is not attempt or self._process is None or self._is_unwanted:
                return
            self._is_unwanted = True
            self._process.cancel(attempt.job)
        self._kill_after(self._options.grace.total_seconds(), attempt, Killed.UNWANTED)

    def notify_stopping(self) -> None:
        """Notify the handler that the worker stops."""
        with self._lock:
            if self._process is not None:
                self._process.notify_stopping()

    def stop(self) -> None:
        """Kill a process that runs a handler, or that is not ready yet."""
        with self._lock:
            self._is_stopped = True
            process = self._process
            if process is not None and (self._attempt is not None or not process.is_ready):
                process.kill(Killed.STOPPED)

    def _run_in(self, process: PoolProcess, attempt: Attempt) -> AttemptOutcome:
        definition = self._registry.find(attempt.job.job_name)
        alarm = None
        if definition is not None and definition.timeout is not None:
            seconds = (definition.timeout + self._options.grace).total_seconds()
            alarm = self._kill_after(seconds + _LAST_WORDS, attempt, Killed.TIMEOUT)
        if definition is not None:
            # The progress timeout runs here, where the lease is renewed.
            attempt.context.begin(None, definition.progress_timeout)
        began, is_first = monotonic(), not process.jobs_run
        try:
            return process.run(
                attempt.job, lambda message: _note_progress(attempt, message)
            ).outcome
        except ProcessEnded as end:
            with self._lock:
                self._process = None
            if end.killed is Killed.STOPPED or not end.has_begun:
                return replace(released(attempt), has_started=end.has_begun)
            return self._report(definition, attempt, end, monotonic() - began, is_first=is_first)
        finally:
            if alarm is not None:
                self._watch.drop(alarm)

    def _report(
        self,
        definition: JobDefinition | None,
        attempt: Attempt,
        end: ProcessEnded,
        duration: float,
        *,
        is_first: bool,
    ) -> Ending:
        error: JobTimeout | ProcessDied
        if end.killed is Killed.TIMEOUT and definition is not None:
            error = JobTimeout(f"The handler did not end at its timeout. {end}")
            ending = killed_at_timeout(definition, attempt, error, end.last_words)
        else:
            error = ProcessDied(str(end), exit_code=end.exit_code)
            if end.killed is None:
                ending = lost(definition, attempt, error, end.last_words, is_first=is_first)
            else:
                ending = unwanted(attempt, error)
        if definition is not None:
            # The dead process cannot.
            report(AttemptEnd(definition, attempt.context, ending, error, duration))
            # Receivers may have used the ORM, and no handler runs in this thread.
            clean_connections()
        return ending

    def _is_worn(self, attempt: Attempt) -> bool:
        process, options = self._process, self._options
        if process is None:
            return False
        if options.max_jobs is not None and process.jobs_run >= options.max_jobs:
            logger.info("process replaced: pid=%s jobs=%s", process.pid, process.jobs_run)
            return True
        if options.max_memory is not None and process.memory >= options.max_memory:
            logger.info("process replaced: pid=%s bytes=%s", process.pid, process.memory)
            return True
        if process.lacks_memory:
            logger.warning("process replaced, a handler has found no memory: pid=%s", process.pid)
            return True
        # Or it was killed after the handler had ended.
        return (attempt.is_suspect and not self._last_was_innocent) or process.killed is not None

    def _kill_after(self, seconds: float, attempt: Attempt, reason: Killed) -> Alarm:
        return self._after(seconds, lambda: self._kill_if_running(attempt, reason))

    def _kill_if_running(self, attempt: Attempt, reason: Killed) -> None:
        with self._lock:
            if self._attempt is attempt and self._process is not None:
                self._process.kill(reason)

    def _kill_unless_ready(self, process: PoolProcess) -> None:
        with self._lock:
            if self._process is process and not process.is_ready:
                process.kill(Killed.NOT_READY)

    def _after(self, seconds: float, act: Callable[[], None]) -> Alarm:
        alarm = Alarm(act)
        self._watch.add(monotonic() + seconds, alarm)
        return alarm


def block_signals() -> None:
    """Block SIGTERM and SIGINT in this thread, and in its child processes until they unblock them.

    A process can ignore a signal only once it runs.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGINT})


def _note_progress(attempt: Attempt, message: ProgressMessage) -> None:
    attempt.context.progress(message.current, message.total, message.message)
