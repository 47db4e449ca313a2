"""Signals about attempts, leases, maintenance and schedules.

Most are sent in worker and maintenance processes. An exception in a receiver is logged and does
not affect the job. Receivers run where the handler runs, except that synchronous receivers run in
a thread when the handler runs in an event loop.

``job_started(sender, context)``
    An attempt is starting. ``sender`` is the job definition.
``job_finished(sender, context, outcome, error, duration, will_retry)``
    An attempt has ended. ``outcome`` is an ``Outcome``, ``error`` is the exception or None, and
    ``duration`` is in seconds. ``will_retry`` is True if another attempt follows. It is sent once,
    where the handler runs. If the handler is abandoned or its process dies, another thread of the
    worker sends it. It doesn't wait for the outcome to be written, so it can't know of a
    cancellation in the last moment, a superseded job, or a circuit breaker that excuses a last
    attempt. The log, the metrics and Sentry follow what is written.
``job_failed(sender, context, outcome, error, duration, will_retry)``
    An attempt has failed or timed out. Use it for error reporting. It follows ``job_finished``,
    with the same arguments, but not when the handler raises ``Retry`` and has attempts left.
``attempt_lost(sender, attempt)``
    The maintenance process has closed the attempt of a dead worker, or a stopping worker has
    interrupted a job with ``max_attempts=1``. ``attempt`` has ``id``, ``job_name``,
    ``queue_name``, ``worker_id``, ``attempt`` and ``status``. ``status`` is the job's new status,
    which is ``dead`` if this was its last attempt. It is also sent for an outbox event that is
    dead because it is too old, with an empty ``worker_id``.
``jobs_cancelled(sender, job_ids, reason)``
    Jobs were cancelled while they were not running. ``reason`` is ``"cancelled"`` (by an operator
    or by code), ``"expired"``, ``"superseded"`` (by a job with newer arguments), or
    ``"dependency"`` (a dependency did not finish with the required status). It is sent after the
    commit, in the process that cancelled them. Cancelling a running job sends ``job_finished``
    instead, and a force stop sends both.
``lease_lost(sender, job_id, fence_token)``
    A worker has found that it no longer owns an attempt.
``maintenance_ran(sender, service, report)``
    A maintenance service has completed a step. ``report`` is its Report.
``schedule_late(sender, schedule)``
    A schedule has not fired within a minute of its scheduled time, or cannot fire. ``schedule`` is
    a LateSchedule with ``name``, ``tenant_id``, ``due_at``, ``late_by`` and ``problem``. Each
    maintenance process sends it once per scheduled time.
``problem_started(sender, alert)``
    A problem has lasted long enough to alert on. It is sent once, by one of the worker and
    maintenance processes, in a background thread. ``alert`` is a ``django_pgjobs.alerts.Alert``.
    If the problem escalates, it is sent again with the same ``alert.id`` and an ``escalated_at``.
``problem_ended(sender, alert)``
    That problem is over. ``alert.id`` is the same as when it started.
"""

from __future__ import annotations

from .utils.observers import ObserverSignal as _ObserverSignal

# Cached, so that receivers connected only for django.tasks jobs do not slow down other jobs.
# Signal(use_caching=True) would add a weak cache, which rejects ``send(sender=None)`` in tests.
job_started = _ObserverSignal()
job_finished = _ObserverSignal()
job_started.use_caching = job_finished.use_caching = True
job_failed = _ObserverSignal()
attempt_lost = _ObserverSignal()
jobs_cancelled = _ObserverSignal()
lease_lost = _ObserverSignal()
maintenance_ran = _ObserverSignal()
schedule_late = _ObserverSignal()
problem_started = _ObserverSignal()
problem_ended = _ObserverSignal()
