"""The process pool: runs handlers in child processes, with hard timeouts.

A handler that holds the GIL slows down no other job, a stuck handler is killed, and a crash costs
only its own attempt. The worker renews the leases regardless of what its children do.

A *suspect* is a job that may be a poison pill, because it was in flight in processes that died.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import partial
from random import Random
from time import monotonic
from typing import Final

from ...definitions.registry import Registry
from ..attempts import Attempt, add_waiting
from ..capacity import RunTime
from ..outages import pause_before_restart
from ..run.connections.cleanup import close_connections
from ..run.outcomes.end_attempt import end_from_outside
from ..run.outcomes.failures import requeued
from ..run.outcomes.uncounted_attempts import requeue_without_process
from ..run.stacks import Snapshot
from ..run.stopping.deadlines import Alarm, DeadlineWatch
from ..watchdog import CHECK_EVERY, VitalThread
from .process_runner import ProcessOptions, ProcessRunner

#: Seconds that a suspect may wait for its turn before it is requeued. While it waits, it would
#: lose an attempt if the worker were killed.
_SUSPECT_WAIT: Final = 0.25

#: The range of its delay after that, in seconds. Jitter keeps suspects from returning together.
_SUSPECT_DELAY: Final = (1.0, 10.0)

#: Seconds to wait for idle processes to exit.
_END_WITHIN: Final = 6.0


class ProcessPool:
    """Up to ``size`` child processes, each started when a job needs it. See ``Pool``.

    Each process has a thread in the worker that drives it through a ``ProcessRunner``.
    Suspects run one at a time. If one exceeds a container's memory limit, all processes are
    killed, and any other running suspect would be blamed too.
    """

    def __init__(
        self,
        size: int,
        *,
        options: ProcessOptions,
        registry: Registry,
        run_time: RunTime,
        watch: DeadlineWatch,
        random: Random,
        may_start: Callable[[float], bool] = lambda timeout: True,
    ) -> None:
        self.size = size
        self._may_start = may_start
        self._options = options
        self._registry = registry
        self._run_time = run_time
        self._watch = watch
        self._random = random
        self._waiting: deque[Attempt] = deque()
        # Suspects wait here until it is their turn to join _waiting.
        self._suspects: deque[Attempt] = deque()
        self._is_running_suspect = False
        self._changed = threading.Condition()
        self._runners: dict[ProcessRunner, threading.Thread] = {}
        # How many runners have no attempt.
        self._free_runners = 0
        # How many of those have a process that is ready, and wait in _take_attempt().
        self._ready_runners = 0
        self._is_draining = False
        # When an attempt was last submitted or started.
        self._last_activity = 0.0
        #: Whether an attempt was ever requeued because no process could be started.
        self.has_lacked_process = False

    @property
    def is_busy(self) -> bool:
        """Whether any handler is running."""
        return any(runner.is_busy for runner in list(self._runners))

    def start(self) -> None:
        """Do nothing: the first job starts the first process."""

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts in this order, as processes become free."""
        with self._changed:
            self._last_activity = monotonic()
            add_waiting(self._waiting, (attempt for attempt in attempts if not attempt.is_suspect))
            if suspects := [attempt for attempt in attempts if attempt.is_suspect]:
                self._suspects.extend(suspects)
                self._queue_next_suspect()
                alarm = Alarm(lambda: self._requeue_suspects(suspects))
                self._watch.add(monotonic() + _SUSPECT_WAIT, alarm)
            missing_runners = len(self._waiting) - self._free_runners
            for _ in range(min(missing_runners, self.size - len(self._runners))):
                self._add_runner()
            self._changed.notify(len(attempts))

    def _queue_next_suspect(self) -> None:
        """Move the next suspect to the waiting attempts, unless another is waiting or running."""
        is_suspect_waiting = any(attempt.is_suspect for attempt in self._waiting)
        if self._suspects and not (self._is_running_suspect or is_suspect_waiting):
            self._waiting.append(self._suspects.popleft())

    def _requeue_suspects(self, suspects: list[Attempt]) -> None:
        """Requeue, with a random delay, those of ``suspects`` that haven't had their turn."""
        with self._changed:
            still_waiting = set(suspects).intersection(self._suspects)
            self._suspects = deque(
                attempt for attempt in self._suspects if attempt not in still_waiting
            )
        for attempt in still_waiting:
            delay = timedelta(seconds=self._random.uniform(*_SUSPECT_DELAY))
            end_from_outside([attempt], partial(requeued, delay=delay))

    def begin_drain(self) -> list[Attempt]:
        """Remove and return the attempts that haven't started, and notify the handlers."""
        with self._changed:
            self._is_draining = True
            unstarted = [*self._waiting, *self._suspects]
            self._suspects.clear()
            self._waiting.clear()
            self._changed.notify_all()
        for runner in list(self._runners):
            runner.notify_stopping()
        return unstarted

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return the attempts that are waiting behind slow handlers.

        Attempts whose process is still starting are kept.
        """
        with self._changed:
            surplus = len(self._waiting) - self._free_runners
            if surplus <= 0 or monotonic() - self._last_activity < after:
                return []
            last_first = [self._waiting.pop() for _ in range(surplus)]
            return last_first[::-1]

    def interrupt(self, attempt: Attempt) -> None:
        """Mark an attempt as cancelled in its process, and kill that after the grace period."""
        for runner in list(self._runners):
            runner.interrupt(attempt)

    def inspect(self, attempt: Attempt) -> Snapshot:
        """Return the stack and log of an attempt's handler."""
        snapshots = (runner.inspect(attempt) for runner in list(self._runners))
        return next(filter(None, snapshots), Snapshot())

    def force_stop(self, attempt: Attempt) -> None:
        """Kill the attempt's process."""
        for runner in list(self._runners):
            runner.force_stop(attempt)

    def stop(self) -> None:
        """Kill running handlers, and wait briefly for the processes to exit."""
        with self._changed:
            self._is_draining = True
            self._changed.notify_all()
        for runner in list(self._runners):
            runner.stop()
        deadline = monotonic() + _END_WITHIN
        for thread in list(self._runners.values()):
            thread.join(max(0.0, deadline - monotonic()))

    def _add_runner(self) -> None:
        runner = ProcessRunner(self._options, self._registry, self._watch)
        thread = VitalThread(
            self._run, name=f"pgjobs-process-{len(self._runners) + 1}", args=[runner]
        )
        # Start before registering, so that stop() never joins a thread that failed to start.
        thread.start()
        self._runners[runner] = thread
        self._free_runners += 1

    def _run(self, runner: ProcessRunner) -> None:
        """Keep a runner's process ready and give it attempts, until the pool drains."""
        failures = 0
        while not self._is_draining:
            if not self._may_start(CHECK_EVERY):
                continue
            if runner.prepare() is None:
                failures += 1
                self._back_off(failures)
                continue
            failures = 0
            attempt = self._take_attempt()
            if attempt is not None:
                self._run_attempt(runner, attempt)
                if runner.needs_fresh_process(attempt) and self._retire_if_unneeded(runner):
                    break
        runner.close()
        close_connections()

    def _retire_if_unneeded(self, runner: ProcessRunner) -> bool:
        """Remove a free runner, so that it starts no idle process. Return whether it was removed.

        It stays if a waiting attempt needs it.
        """
        with self._changed:
            if len(self._waiting) >= self._free_runners:
                return False
            self._free_runners -= 1
            del self._runners[runner]
            # Wake another runner, in case this one has queued a suspect that it won't run.
            self._changed.notify()
            return True

    def _take_attempt(self) -> Attempt | None:
        """Wait for an attempt and take it. Return None if the pool drains first."""
        with self._changed:
            self._ready_runners += 1
            self._changed.wait_for(lambda: self._waiting or self._is_draining)
            self._ready_runners -= 1
            if not self._waiting:
                return None
            self._free_runners -= 1
            self._last_activity = monotonic()
            attempt = self._waiting.popleft()
            if attempt.is_suspect:
                self._is_running_suspect = True
            return attempt

    def _run_attempt(self, runner: ProcessRunner, attempt: Attempt) -> None:
        """Run an attempt, submit its outcome, and replace the process if necessary."""
        started = monotonic()
        runner.run(attempt)
        if attempt.outcome is not None:
            self._run_time.note(monotonic() - started)
        with self._changed:
            self._free_runners += 1
            if attempt.is_suspect:
                self._is_running_suspect = False
                # Don't wake another runner for the next suspect: it would need a new process.
                self._queue_next_suspect()
        # Submit the outcome. If there is none, no process could be started: requeue the job.
        if attempt.outcome is None and not self._is_draining:
            self.has_lacked_process = True
        end_from_outside([attempt], requeue_without_process)
        runner.let_child_report()
        runner.recycle_if_needed(attempt)

    def _back_off(self, failures: int) -> None:
        """Requeue the waiting attempts if no process can run them, then pause before retrying."""
        with self._changed:
            unrunnable = []
            if not self._ready_runners and not self.is_busy:
                unrunnable = list(self._waiting)
                self._waiting.clear()
        if unrunnable:
            self.has_lacked_process = True
        end_from_outside(unrunnable, requeue_without_process)
        with self._changed:
            self._changed.wait_for(
                lambda: self._is_draining, pause_before_restart(failures, self._random)
            )
