"""Run attempts in one child process, and replace the process when it dies or reaches a limit.

The process pool (processes.py) has a ``ProcessRunner`` for each slot. The runner starts the child
through a ``PoolProcess``, sends it a job, and kills it if the job overruns a deadline. Terms:

- A *suspect* is a job that may be a poison pill, because it was in flight in processes that died.
- A handler's *leftovers* are the subprocesses, threads and queries that it has left running.
- A handler is *shielded* while it has work to record before it can be cancelled, such as a
  workflow's step.
- The soft and hard *time limits* are Celery's.
- An ``Alarm`` is a callback that the worker's timer thread, ``DeadlineWatch``, runs at a deadline.
"""

from __future__ import annotations

import logging
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from time import monotonic, perf_counter
from typing import Final, NamedTuple

from django.core.exceptions import ImproperlyConfigured

from ...definitions.registry import Registry
from ...exceptions import JobInterrupted, JobTimeout, ProcessDied
from ...handler.context import open_output, start_timeouts
from ...handler.output import Section
from ...handler.queued_mail import forget_mail
from ...states import FAILURES
from ...store.execute import WorkerId
from ...store.finish.finishing import AttemptOutcome, EndedJob, UnsuccessfulEnding
from ..attempts import Attempt, Phase
from ..extensions import installed
from ..run.outcomes.end_attempt import decide
from ..run.outcomes.failures import ending_with_stack, killed_after_cancel, process_died, requeued
from ..run.outcomes.reporting import log_in_thread
from ..run.stacks import Snapshot
from ..run.stopping.deadlines import Alarm, DeadlineWatch, explain_timeout
from ..watchdog import run_in_thread
from .messages import Done, Extended, OutputMessage, ProgressMessage, Update
from .process import KillReason, PoolProcess, ProcessEnded

#: Seconds that a process gets to load the project.
_START_WITHIN: Final = 120.0

#: Seconds that a process waits for its failure to be recorded.
_WRITE_WITHIN: Final = 5.0

#: Seconds that a replaced process gets to exit.
_END_WITHIN: Final = 5.0

#: Seconds that a process gets to exit if it has leftovers. They keep running meanwhile, so this is
#: short, but the process may still have errors to report.
_END_WITH_LEFTOVERS_WITHIN: Final = 1.0

#: Seconds between the end of the grace period and the kill. The process starts its clock after the
#: worker, and takes a moment to report that progress has extended the timeout.
_KILL_MARGIN: Final = 0.5

#: Seconds that a process gets after its snapshot was due, to finish cancelling its queries and
#: kill itself, or else to dump its stack.
_KILL_ITSELF_WITHIN: Final = 0.25


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessOptions:
    """The options for a pool's processes.

    Attributes:
        grace: How long a handler may keep running after a timeout, cancellation or lost lease.
        max_jobs: Replace a process after this many jobs. None for no limit.
        max_memory: Replace a process once it uses this many bytes. None for no limit.
    """

    worker_id: WorkerId
    grace: timedelta
    max_jobs: int | None
    max_memory: int | None


class _RecordedFailure(NamedTuple):
    """A failed attempt that is in the database, and has yet to be logged and sent to Sentry."""

    job: EndedJob
    #: Reports it from the worker, without a traceback, in case the child can't.
    report_in_worker: Callable[[EndedJob], None]


class ProcessRunner:
    """Runs attempts one after another in a child process.

    Only the runner's own thread may call ``prepare``, ``run``, ``let_child_report``,
    ``recycle_if_needed`` and ``close``. The other methods are thread-safe.
    """

    def __init__(self, options: ProcessOptions, registry: Registry, watch: DeadlineWatch) -> None:
        self._options = options
        # The seconds from a cancellation to the kill. The minimum gives the process time to say
        # that it is shielded.
        self._cancel_grace = max(options.grace.total_seconds(), 0.5)
        self._registry = registry
        self._watch = watch
        self._lock = threading.Lock()
        self._process: PoolProcess | None = None
        self._attempt: Attempt | None = None
        self._is_cancelled = False
        self._is_stopped = False
        # The last job was a suspected poison pill but succeeded, so its process can be reused.
        self._last_suspect_succeeded = False
        # The deadlines of the running attempt.
        self._alarms: list[Alarm] = []
        # After a failure, let_child_report() waits on this future until the outcome is recorded.
        self._recorded_failure: Future[_RecordedFailure] | None = None

    @property
    def is_busy(self) -> bool:
        """Whether an attempt is running."""
        return self._attempt is not None

    def prepare(self) -> PoolProcess | None:
        """Return a process that is ready for a job, or None if none could be started."""
        if self._process is not None and self._process.is_alive:
            return self._process
        if self._process is not None:
            log_in_thread(logging.WARNING, "An idle child process exited and will be replaced.")
            self.close()
        try:
            with _signals_blocked():
                process = PoolProcess(self._options.worker_id)
        except (OSError, ImproperlyConfigured) as error:
            log_in_thread(logging.ERROR, "Could not start a child process, will retry: %s", error)
            return None
        with self._lock:
            self._process = process
            if self._is_stopped:
                process.kill(KillReason.STOPPED)
        self._schedule(_START_WITHIN, lambda: self._kill_unless_ready(process))
        try:
            process.wait_until_ready()
        except ProcessEnded as end:
            self._process = None
            if end.killed is not KillReason.STOPPED:
                log_in_thread(
                    logging.ERROR,
                    "A child process exited before it was ready, will retry. See its output on "
                    "stderr for the cause. %s",
                    end,
                )
            return None
        return process

    def run(self, attempt: Attempt) -> None:
        """Run an attempt and decide its outcome, unless no process could be started."""
        # A suspected poison pill needs a process that no other job can have damaged. But one crash
        # can make hundreds of suspects, so those that succeed pass their process on to the next.
        is_used = self._process is not None and self._process.jobs_run > 0
        must_isolate_suspect = attempt.is_suspect and not self._last_suspect_succeeded
        if is_used and (must_isolate_suspect or self.needs_fresh_process(attempt)):
            self.close()
        self._last_suspect_succeeded = False
        process = self.prepare()
        if process is None:
            return
        with self._lock:
            self._attempt = attempt
            self._is_cancelled = False
        try:
            # Check only after setting _attempt, so that this or interrupt() sees a cancellation.
            if attempt.context._stop_reason or not attempt.may_start:
                decide(attempt, requeued(attempt))
            elif attempt.advance(Phase.RUNNING):
                self._run_in(process, attempt)
                has_succeeded = not isinstance(attempt.outcome, UnsuccessfulEnding)
                self._last_suspect_succeeded = attempt.is_suspect and has_succeeded
        finally:
            with self._lock:
                self._attempt = None
            if attempt.is_lost:
                # End the leftovers from here, because the handler may have returned just before
                # its process learned of the lost lease.
                process.end_leftovers(attempt.context)

    def let_child_report(self) -> None:
        """Have the child report its failure once that is recorded: only it has the exception.

        If the write takes long or the child dies, the worker reports without a traceback.
        """
        future = self._recorded_failure
        self._recorded_failure = None
        process = self._process
        if future is None or process is None:
            return
        wait([future], _WRITE_WITHIN)
        if future.cancel():
            # The outcome isn't recorded yet. When it is, _pass_to_child() reports it.
            return
        job, report_in_worker = future.result()
        alarm = self._schedule(_START_WITHIN, lambda: process.kill(KillReason.NOT_READY))
        try:
            process.report(job)
        except ProcessEnded:
            with self._lock:
                self._process = None
            run_in_thread(report_in_worker, job)
        self._watch.drop(alarm)

    def needs_fresh_process(self, attempt: Attempt) -> bool:
        """Return whether no other job may run in the attempt's process, before or after it."""
        definition = self._registry.find(attempt.job.job_name)
        return definition is not None and definition.needs_fresh_process

    def recycle_if_needed(self, attempt: Attempt) -> None:
        """Close the process if it should be replaced after ``attempt``."""
        if self.needs_fresh_process(attempt) or self._needs_recycling(attempt):
            self.close()

    def close(self, *, within: float = _END_WITHIN) -> None:
        """Ask the process to exit, and wait for it."""
        with self._lock:
            process = self._process
            self._process = None
        if process is not None:
            process.end(within=within)

    def interrupt(self, attempt: Attempt) -> None:
        """Cancel ``attempt`` if it is running here, and kill it after the grace period."""
        with self._lock:
            if self._attempt is not attempt or self._process is None or self._is_cancelled:
                return
            self._is_cancelled = True
            self._process.cancel(attempt.context)
        self._schedule(self._cancel_grace, lambda: self._kill_unless_shielded(attempt))

    def _kill_unless_shielded(self, attempt: Attempt) -> None:
        """Kill a cancelled attempt's process, or check again later if it is still shielded.

        An attempt that has lost its lease is killed regardless.
        """
        process = self._process
        seconds_left = process.shielded_at + self._cancel_grace - monotonic() if process else 0
        if seconds_left > 0 and not attempt.is_lost:
            self._schedule(seconds_left, lambda: self._kill_unless_shielded(attempt))
        else:
            self._kill_if_running(attempt, KillReason.CANCELLED)

    def inspect(self, attempt: Attempt) -> Snapshot | None:
        """Return the stack and log of the handler, or None if ``attempt`` isn't running here."""
        with self._lock:
            process = self._process if self._attempt is attempt else None
        snapshot = process.inspect() if process is not None else None
        # The process may have moved on to a job of another tenant.
        return snapshot if self._attempt is attempt else None

    def force_stop(self, attempt: Attempt) -> None:
        """Kill the process if ``attempt`` is running here."""
        self._kill_if_running(attempt, KillReason.FORCED)

    def notify_stopping(self) -> None:
        """Tell the handler that the worker is stopping."""
        with self._lock:
            if self._process is not None:
                self._process.notify_stopping()

    def stop(self) -> None:
        """Kill the process if it is running a handler or still starting."""
        with self._lock:
            self._is_stopped = True
            if self._process is not None and not self._process.is_ready:
                self._process.kill(KillReason.STOPPED)
        if (attempt := self._attempt) is not None:
            self._kill_if_running(attempt, KillReason.STOPPED)

    def _run_in(self, process: PoolProcess, attempt: Attempt) -> None:
        """Set the attempt's deadlines, run it in ``process``, and decide its outcome."""
        definition = attempt.definition = self._registry.find(attempt.job.job_name)
        attempt.started_at = perf_counter()
        if definition is not None and (timeout := definition.effective_timeout):
            seconds = (timeout + self._options.grace).total_seconds()
            alarm = self._kill_after(seconds + _KILL_MARGIN, attempt, KillReason.TIMEOUT)
            self._alarms.append(alarm)
        if definition is not None:
            # Start only the progress timeout. The worker tracks it, because it renews the lease.
            start_timeouts(attempt.context, None, definition.progress_timeout)
            if attempt.acknowledges_early:
                # The handler records its own start, as a Celery task may, and never runs again.
                attempt.context.max_attempts = 1
        # Only the child knows which mail a retry may leave out, and tells that in its outcome.
        forget_mail(attempt.context)
        is_first = not process.jobs_run
        try:
            done = process.run(attempt.job, lambda message: self._handle_message(attempt, message))
        except ProcessEnded as end:
            with self._lock:
                self._process = None
            outcome, error = self._explain_exit(end, attempt, is_first=is_first)
            decide(attempt, outcome, error)
            return
        finally:
            while self._alarms:
                self._watch.drop(self._alarms.pop())
        self._accept_outcome(done, process, attempt)

    def _accept_outcome(self, done: Done, process: PoolProcess, attempt: Attempt) -> None:
        """Give an attempt the outcome that its process has sent."""
        if done.has_leftovers:
            # End the process and its children before the outcome is recorded, so that nothing runs
            # beside the retry.
            self.close(within=_END_WITH_LEFTOVERS_WITHIN)
            process.kill_group()
        attempt.end_leftovers = process.end_leftovers
        attempt.seconds = done.seconds
        if done.seconds is None:
            # The child has requeued the job without calling its handler.
            attempt.started_at = None
        decide(attempt, done.outcome)
        # Drop the signals, because the child has already sent them.
        attempt.take_signals()
        report = attempt.report
        # Only the child has a failure's exception, so pass its report to let_child_report().
        has_failed = done.outcome.outcome in FAILURES
        if report and has_failed and self._process and not attempt.is_lost:
            self._recorded_failure = Future()
            attempt.report = partial(_pass_to_child, self._recorded_failure, report)

    def _handle_message(self, attempt: Attempt, message: Update) -> None:
        """Act on a message that the process sends while its handler runs."""
        if isinstance(message, OutputMessage):
            self._store_output(attempt, message)
            return
        if isinstance(message, ProgressMessage):
            attempt.context.progress(message.current, message.total, message.message)
            return
        if isinstance(message, Extended):
            attempt.context._has_saved_progress = message.has_saved_progress  # noqa: SLF001
            # Progress has extended the timeout, so postpone the kill.
            for alarm in self._alarms:
                self._watch.add(monotonic() + message.seconds + _KILL_MARGIN, alarm)
            return
        # The remaining kind of message is TimeLimits.
        if message.soft:
            self._alarms.append(
                self._schedule(message.soft, lambda: self._signal_soft_limit(attempt))
            )
        if message.hard:
            self._alarms.append(self._kill_after(message.hard, attempt, KillReason.TIME_LIMIT))

    def _store_output(self, attempt: Attempt, message: OutputMessage) -> None:
        if (output := open_output(attempt.context)) and (process := self._process):
            for section, text in message.writes:
                output.write(Section(*section), text)
            if message.flush is not None and output.flush():
                process.confirm_output(message.flush)

    def _signal_soft_limit(self, attempt: Attempt) -> None:
        with self._lock:
            if self._attempt is attempt and self._process is not None:
                self._process.signal_soft_limit()

    def _explain_exit(
        self, end: ProcessEnded, attempt: Attempt, *, is_first: bool
    ) -> tuple[AttemptOutcome, Exception | None]:
        """Return the outcome and the error of an attempt whose process has ended.

        ``is_first`` says whether the attempt was the first that the process ran.
        """
        if end.killed is KillReason.STOPPED or not end.has_begun:
            error = JobInterrupted(str(end))
            # An ordinary shutdown is no error of the job's, so none is stored.
            stored_error = None if end.killed is KillReason.STOPPED else error
            ending = requeued(attempt, error=stored_error)
            return replace(ending, has_started=end.has_begun), error
        if end.killed is KillReason.TIMEOUT:
            timeout = JobTimeout(f"The handler kept running after its timeout. {end}")
            explain_timeout(timeout, attempt.definition)
            return ending_with_stack(attempt, timeout, end.stack), timeout
        if end.killed is KillReason.TIME_LIMIT:
            timeout = JobTimeout(f"The hard time limit was exceeded. {end}")
            return ending_with_stack(attempt, timeout, end.stack), timeout
        death = ProcessDied(str(end), exit_code=end.exit_code)
        if end.killed is None:
            extension = None if attempt.is_lost else installed.get(self._registry)
            if extension and (outcome := extension.child_died(attempt, death)):
                return outcome, None
            return process_died(attempt, death, end.stack, is_first=is_first), death
        return killed_after_cancel(attempt, death), death

    def _needs_recycling(self, attempt: Attempt) -> bool:
        process = self._process
        options = self._options
        if process is None:
            return False
        if options.max_jobs is not None and process.jobs_run >= options.max_jobs:
            log_in_thread(
                logging.INFO, "process replaced: pid=%s jobs=%s", process.pid, process.jobs_run
            )
            return True
        if options.max_memory is not None and process.memory >= options.max_memory:
            log_in_thread(
                logging.INFO, "process replaced: pid=%s bytes=%s", process.pid, process.memory
            )
            return True
        if process.is_out_of_memory:
            log_in_thread(
                logging.WARNING, "process replaced after a MemoryError: pid=%s", process.pid
            )
            return True
        if attempt.is_suspect and not self._last_suspect_succeeded:
            return True
        # The process may have been killed just after its handler ended.
        return process.killed is not None

    def _kill_after(self, seconds: float, attempt: Attempt, reason: KillReason) -> Alarm:
        return self._schedule(seconds, lambda: self._kill_if_running(attempt, reason))

    def _kill_if_running(self, attempt: Attempt, reason: KillReason) -> None:
        with self._lock:
            if self._attempt is attempt and (process := self._process) is not None:
                process.force_stop(reason)
                # This is 0 if an inspection has already found that the handler holds the GIL.
                seconds = process.seconds_to_answer
                self._schedule(seconds, process.request_dump_if_silent)
                self._schedule(seconds + _KILL_ITSELF_WITHIN, lambda: process.kill(reason))

    def _kill_unless_ready(self, process: PoolProcess) -> None:
        with self._lock:
            if self._process is process and not process.is_ready:
                process.kill(KillReason.NOT_READY)

    def _schedule(self, seconds: float, callback: Callable[[], None]) -> Alarm:
        alarm = Alarm(callback)
        self._watch.add(monotonic() + seconds, alarm)
        return alarm


def _pass_to_child(
    future: Future[_RecordedFailure], report: Callable[[EndedJob], None], job: EndedJob
) -> None:
    """Give a recorded outcome to ``let_child_report``, or report it here if that has given up."""
    if future.set_running_or_notify_cancel():
        future.set_result(_RecordedFailure(job, report))
    else:
        report(job)


@contextmanager
def _signals_blocked() -> Iterator[None]:
    """Block SIGTERM and SIGINT in this thread, and in its child processes until they unblock them.

    This protects a child during startup, before it can install its own signal handlers. The
    mask is restored, because receivers of ``job_finished`` in this thread may start programs too.
    """
    stops = {signal.SIGTERM, signal.SIGINT}
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, stops)
    try:
        yield
    finally:
        # Greenlets share one mask, so setting the old one could restore another's block for good.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, stops - mask)
