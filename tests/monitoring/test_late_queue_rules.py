"""Symptoms have no metric, so the Prometheus rules must name each cause of a late queue."""

from __future__ import annotations

import re
from datetime import timedelta

import yaml

from django_pgjobs.models import JobWorker
from django_pgjobs.monitoring.status.problems import Kind
from tests import factories
from tests.docs.blocks import DOCS
from tests.monitoring.backlogs import ago, problems_of, running_for, site

__all__ = ["site"]

#: A queue's problem is never folded into one of these, directly or through another cause.
UNRELATED = {
    Kind.BLOCKED,
    Kind.BREAKER,
    Kind.CANCELLED_DEPENDENTS,
    Kind.CLOCK,
    Kind.CRASHING_WORKERS,
    Kind.DATABASE,
    Kind.DEADLOCK,
    Kind.DEAD_JOBS,
    Kind.EXPIRED_JOBS,
    Kind.FAILING,
    Kind.KILLED_WHILE_STOPPING,
    Kind.LATE_SCHEDULE,
    Kind.MAINTENANCE,
    Kind.MISNAMED_MESSAGE,
    Kind.OVERDUE_JOBS,
    Kind.PARTITIONS,
    Kind.PAUSED_JOB,
    Kind.SKIPPED_SCHEDULE,
    Kind.SNOOZING,
    Kind.STALLED_BATCH,
    Kind.TENANT_MOVE,
    Kind.UNAPPLIED_MIGRATION,
    Kind.UNAVAILABLE,
    Kind.UNKNOWN_JOB,
    Kind.UNREAD_MESSAGE,
    Kind.UNRESPONSIVE_WORKER,
    Kind.UNSYNCED_SCHEDULES,
}


def kinds_in(alert):
    text = (DOCS / "monitoring" / "pgjobs-alerts.yml").read_text(encoding="utf-8")
    (group,) = yaml.safe_load(text)["groups"]
    (rule,) = (rule for rule in group["rules"] if rule["alert"] == alert)
    patterns = re.findall(r'kind=~?"(.+?)"', rule["expr"])
    return {kind for pattern in patterns for kind in pattern.split("|")}


def test_the_rules_name_every_kind_that_can_stand_for_a_queue():
    assert kinds_in("JobsWaitTooLong") | kinds_in("PausedQueueForgotten") == set(Kind) - UNRELATED


def test_an_interrupted_job_that_fills_the_slots_is_an_error_that_the_rule_names(site):
    JobWorker.objects.update(concurrency=1, running=1)
    running_for(timedelta(hours=2), claims=20, meta={"outages": {"requeued": 10}})
    factories.pending_job(scheduled_at=ago())

    (problem,) = problems_of(site)

    assert Kind.LATE_QUEUE in {symptom.kind for symptom in problem.consequences}
    assert problem.is_error
    assert problem.kind in kinds_in("JobsWaitTooLong")
