"""The rows of a health report as plain values for JSON, with durations in seconds."""

from __future__ import annotations

from typing import Any

from ...store.gates.breakers import BreakerState
from ...store.monitoring.queues import QueueState
from ...store.schedules import LateSchedule
from .problems import COUNT_AT_MOST


def schedule_as_dict(schedule: LateSchedule) -> dict[str, Any]:
    return {
        "schedule": schedule.name,
        "tenant": schedule.tenant_id,
        "due_at": schedule.due_at.isoformat(),
        "late_by_seconds": schedule.late_by.total_seconds(),
        "problem": schedule.problem,
    }


def breaker_as_dict(breaker: BreakerState) -> dict[str, Any]:
    return {
        "breaker": breaker.name,
        "state": breaker.state,
        "reason": breaker.reason,
        "successes": breaker.successes,
        "failures": breaker.failures,
    }


def queue_as_dict(queue: QueueState) -> dict[str, Any]:
    age = queue.oldest_pending_age
    return {
        "queue": queue.queue_name,
        "is_paused": queue.is_paused,
        "pending": queue.pending,
        "has_more_pending": queue.pending >= COUNT_AT_MOST,
        "running": queue.running,
        "oldest_pending_age_seconds": None if age is None else age.total_seconds(),
        "target_seconds": queue.target.total_seconds(),
        "tenants": len(queue.tenants),
        "workers": queue.workers,
        "slots": queue.slots,
    }
