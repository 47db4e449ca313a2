"""Report thread: log finished attempts in the background, and limit the memory that they hold.

A *report* is an attempt's log line, and its event for Sentry. The finisher submits it once the
outcome is recorded.

Until its report is made, a finished attempt holds its arguments, its result and the variables of
its traceback. ``expect`` adds an estimate of that memory to a running total, and ``stop_counting``
takes it off again. The attempts of a chunk share one handler call, and so one estimate. While the
total is too high, the pools start no handler: see ``wait_for_room``.

If the total is too high and no attempt is reported for seconds, a log handler is hung or a
database is down. That must not stop all work, so the pools go on. Further reports are then
*abridged*: they hold none of the job's data, and aren't counted.
"""

from __future__ import annotations

import gc
import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from queue import Empty, SimpleQueue
from time import monotonic, thread_time
from typing import Final

from ...definitions.files import FILE_MARK
from ...store.execute import WorkerId
from ...store.finish.finishing import AttemptOutcome, EndedJob, Success, UnsuccessfulEnding
from ..attempts import Attempt, build_context
from ..run.connections.cleanup import close_connections
from ..run.outcomes.reporting import is_dead_from_interruption, log, report
from ..watchdog import VitalThread
from .success_lines import PERIOD, print_success_count

#: The largest estimate for a handler call, in bytes, and the one for a traceback or payload file.
_MAX_CALL_BYTES: Final = 2**20

#: The estimate for each report itself. This also keeps the queue short enough for a shutdown.
_REPORT_BYTES: Final = 2**14

#: The pools pause when the total reaches this many bytes.
_PAUSE_AT: Final = 16 * _MAX_CALL_BYTES

#: They resume at this many bytes. If each report woke them, jobs would be written one by one.
_RESUME_AT: Final = _PAUSE_AT // 2

#: Seconds until paused pools take whatever room there is. It is short, so that their prefetched
#: jobs don't count as stuck.
_RECHECK_EVERY: Final = 0.1

#: Seconds without progress after which the pools go on.
_STALLED_AFTER: Final = 5.0

#: Abridged reports are dropped while this many reports are queued.
_MAX_QUEUED: Final = 10_000

#: The largest share of the time that is spent on extra garbage collections.
_COLLECTION_SHARE: Final = 0.1

#: A report, and the attempt to stop counting after it.
_Entry = tuple[Callable[[], None], Attempt | None]


@dataclass(slots=True)
class _Call:
    """The waiting attempts of one handler call, and their estimated size in bytes."""

    attempts: set[Attempt] = field(default_factory=set)
    size: int = 0


class ReportThread(VitalThread):
    """Makes the reports, so that a slow log handler, such as one that emails, delays no write."""

    def __init__(self) -> None:
        super().__init__(self._serve, name="pgjobs-reports")
        # None marks the end.
        self._queued: SimpleQueue[_Entry | None] = SimpleQueue()
        self._resumed = threading.Event()
        self._lock = threading.Lock()
        # The attempts that hold much memory or belong to a chunk, by the first of their call.
        self._calls: dict[Attempt, _Call] = {}
        # The attempts that hold little memory, which is most of them. They are counted without
        # the lock, for which all slots would otherwise contend.
        self._small_attempts: set[Attempt] = set()
        self._bytes_of_calls = 0
        self._reports_made = 0
        self._dropped = 0
        # The estimated bytes that finished jobs have left since the last garbage collection.
        self._garbage_bytes = 0
        #: When paused pools go on anyway, unless an attempt is reported first.
        self._stalls_at = 0.0
        self._collect_at = 0.0

    def expect(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        """Add a finished attempt's memory to the total, until ``stop_counting`` is called.

        If the total is too high and reporting has stalled, abridge the attempt's report instead.
        This may also run the garbage collector.
        """
        size = _estimate_size(attempt, outcome)
        # ``attempt.report`` is the function that makes the report, or None if there is none.
        is_negligible = attempt.report is None and size < _REPORT_BYTES
        if is_negligible or not self.is_alive():
            return
        self._collect_garbage(size)
        if self._total_bytes() < _PAUSE_AT:
            self._stalls_at = monotonic() + _STALLED_AFTER
        elif monotonic() >= self._stalls_at:
            if attempt.report is not None:
                attempt.report = _abridged_report(attempt)
            return
        if size < _REPORT_BYTES and not attempt.chunk:
            self._small_attempts.add(attempt)
            return
        with self._lock:
            call = self._calls.setdefault(attempt.chunk_members[0], _Call())
            added = min(size + _REPORT_BYTES, _MAX_CALL_BYTES - call.size)
            call.attempts.add(attempt)
            call.size += added
            self._bytes_of_calls += added

    def stop_counting(self, attempt: Attempt) -> None:
        """Take an attempt's memory off the total, if it is in it, and let paused pools resume."""
        if attempt in self._small_attempts:
            self._small_attempts.remove(attempt)
        elif self._is_counted_with_call(attempt):
            was_last = self._remove_from_call(attempt)
            if not was_last:
                return
        else:
            return
        self._stalls_at = monotonic() + _STALLED_AFTER
        if not self._resumed.is_set() and self._total_bytes() <= _RESUME_AT:
            self._resumed.set()

    def wait_for_room(self, timeout: float) -> bool:
        """Return whether another handler may start, after up to ``timeout`` seconds."""
        if not (self._small_attempts or self._calls) or self._has_room():
            return True
        self._resumed.clear()
        # The last attempt may have been reported just before the event was cleared.
        if not self._has_room():
            self._resumed.wait(min(timeout, _RECHECK_EVERY))
        return self._has_room()

    def submit(self, attempt: Attempt, stored: EndedJob | None) -> None:
        """Report an attempt if its outcome was recorded, and stop counting it. Never waits."""
        # Drop the attempt's reference. The report's exception refers back to the attempt, and
        # that cycle would wait for the garbage collector.
        make_report, attempt.report = attempt.report, None
        is_unreported = make_report is None and isinstance(attempt.outcome, UnsuccessfulEnding)
        if is_unreported and stored and is_dead_from_interruption(attempt, stored):
            # A job with max_attempts=1 must not start twice, so requeuing it after its start has
            # made it dead. Only the stored status shows that, and no report was prepared for it.
            make_report = _abridged_report(attempt)
        if make_report is None or stored is None:
            # There is nothing to report.
            if self._small_attempts or self._calls:
                self.stop_counting(attempt)
        elif not self.is_alive():
            make_report(stored)
        elif attempt in self._small_attempts or self._is_counted_with_call(attempt):
            self._queued.put((partial(make_report, stored), attempt))
        elif self._queued.qsize() < _MAX_QUEUED:
            # The total doesn't limit reports that aren't in it, such as abridged ones. The length
            # of the queue does.
            self._queued.put((partial(make_report, stored), None))
        else:
            self._dropped += 1

    def stop(self, *, timeout: float) -> None:
        """Make the remaining reports and stop. Give up if one takes ``timeout`` seconds."""
        self._queued.put(None)
        made_before = None
        while self.is_alive() and made_before != self._reports_made:
            made_before = self._reports_made
            # Wait at least a second. A worker's shards share the time for a shutdown, so
            # ``timeout`` may be zero by now.
            self.join(max(timeout, 1.0))

    def _total_bytes(self) -> int:
        return self._bytes_of_calls + len(self._small_attempts) * _REPORT_BYTES

    def _has_room(self) -> bool:
        return self._total_bytes() < _PAUSE_AT or monotonic() >= self._stalls_at

    def _is_counted_with_call(self, attempt: Attempt) -> bool:
        call = self._calls.get(attempt.chunk_members[0])
        return call is not None and attempt in call.attempts

    def _remove_from_call(self, attempt: Attempt) -> bool:
        """Remove an attempt from its call. Return True for the last, which frees the memory."""
        with self._lock:
            first = attempt.chunk_members[0]
            call = self._calls[first]
            call.attempts.remove(attempt)
            if not call.attempts:
                del self._calls[first]
                self._bytes_of_calls -= call.size
            return not call.attempts

    def _collect_garbage(self, size: int) -> None:
        """Collect garbage once finished jobs may have left much memory in reference cycles.

        Errors and chunks form such cycles. Python's own trigger counts objects, not bytes.
        """
        self._garbage_bytes += size
        if (
            self._garbage_bytes >= 2 * _PAUSE_AT
            and monotonic() >= self._collect_at
            and gc.isenabled()
        ):
            began = thread_time()
            self._garbage_bytes = 0
            gc.collect()
            self._collect_at = monotonic() + (thread_time() - began) / _COLLECTION_SHARE

    def _serve(self) -> None:
        """Make the queued reports in order, and log how many had to be dropped."""
        announced = 0
        while (entry := self._take_entry()) is not None:
            make_report, attempt = entry
            make_report()
            if attempt is not None:
                self.stop_counting(attempt)
            # Otherwise these variables would keep the job's data in memory until the next report.
            del entry, make_report, attempt
            self._reports_made += 1
            if dropped := self._dropped - announced:
                announced += dropped
                message = "attempts were not logged because a log handler was blocked: count=%s"
                log(logging.ERROR, message, dropped)
            if self._queued.empty():
                close_connections()
        print_success_count()

    def _take_entry(self) -> _Entry | None:
        """Wait for the next report. If the worker has gone idle, print its last count first."""
        try:
            return self._queued.get(timeout=PERIOD)
        except Empty:
            print_success_count()
        return self._queued.get()


def _estimate_size(attempt: Attempt, outcome: AttemptOutcome) -> int:
    """Estimate the bytes that running an attempt has left in memory."""
    if attempt.started_at is None:
        return 0
    payload = attempt.job.payload
    # The payload only refers to a file, which holds arguments that are too large for the row.
    if FILE_MARK in payload:
        return _MAX_CALL_BYTES
    if isinstance(outcome, Success):
        return len(payload) + len(outcome.result or "")
    return _MAX_CALL_BYTES if isinstance(outcome, UnsuccessfulEnding) else len(payload)


def _abridged_report(attempt: Attempt) -> Callable[[EndedJob], None]:
    """Return a function that reports an attempt without its error, arguments or context."""
    job = replace(attempt.job, payload="")
    context = build_context(job, WorkerId(attempt.context.worker_id), threading.Event())
    context.max_attempts = attempt.context.max_attempts
    copy = Attempt(job, context, attempt.pool, seconds=attempt.seconds)
    ending = attempt.outcome
    if isinstance(ending, UnsuccessfulEnding):
        copy.outcome = replace(ending, error_message=None, traceback=None, log=None, payload=None)
    return partial(report, copy, None)
