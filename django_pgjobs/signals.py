"""Signals about attempts, leases, maintenance and schedules.

Sent in worker and maintenance processes. An error of a receiver is logged and does no harm to the
job. Receivers are called where the handler runs, except that for a handler in an event loop a
receiver defined with ``def`` is called in a thread.

``job_started(sender, context)``
    An attempt begins. ``sender`` is the definition.
``job_finished(sender, context, outcome, error, duration, will_retry)``
    An attempt's handler has ended. ``outcome`` is an ``Outcome``, ``error`` the exception
    or None, ``duration`` seconds. ``will_retry`` is True when another attempt follows. Of a
    handler in a process it is sent there, as the others are; by the worker if the process has
    died, with ``ProcessDied`` or ``JobTimeout``.
``job_failed(sender, context, outcome, error, duration, will_retry)``
    An attempt has failed or timed out: for error reporters. Not sent when the handler has asked
    for another attempt by ``Retry`` and gets one. Sent as ``job_finished`` is, in the same thread.
    ``will_retry`` is False when the job will be dead. (After the last attempt it is False even if
    the job's circuit breaker is open and gives that attempt back.)
``attempt_lost(sender, attempt)``
    Maintenance has ended an attempt whose worker is dead, or a stopping worker has interrupted a
    job with ``max_attempts=1``. ``attempt`` has ``id``, ``job_name``, ``queue_name``,
    ``worker_id``, ``attempt`` and ``status``, the job's new one: ``dead`` if that was its last
    attempt.
``jobs_cancelled(sender, job_ids, reason)``
    Jobs have ended before an attempt could begin. ``reason`` is ``"cancelled"`` for those that an
    operator or code has cancelled, ``"expired"``, or ``"dependency"`` where a job that they waited
    for has not ended as they wanted. Sent after the commit, in the process that did it. A running
    job that is cancelled ends with ``job_finished``.
``lease_lost(sender, job_id, fence_token)``
    A worker learned that it no longer owns an attempt.
``maintenance_ran(sender, service, report)``
    A maintenance service has done a step. ``report`` is its Report.
``schedule_late(sender, schedule)``
    A schedule has not fired within a minute of its slot, or cannot be fired. ``schedule`` is a
    LateSchedule: ``name``, ``tenant_id``, ``due_at``, ``late_by`` and ``problem``. Sent once for a
    slot in each maintenance process.
"""

from __future__ import annotations

from django.dispatch import Signal

# Cached: receivers may have asked for the jobs of tasks only, and others must not pay for that.
# Not Signal(use_caching=True), whose weak cache refuses a test's ``send(sender=None)``.
job_started = Signal()
job_finished = Signal()
job_started.use_caching = job_finished.use_caching = True
job_failed = Signal()
attempt_lost = Signal()
jobs_cancelled = Signal()
lease_lost = Signal()
maintenance_ran = Signal()
schedule_late = Signal()
