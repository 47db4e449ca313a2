"""A task within its own time limit is not hung."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.registry import registry
from django_pgjobs.monitoring.status.lateness import seems_hung
from django_pgjobs.store.monitoring.stuck import LongRun
from tests.celery.transport import tasks


def test_a_time_limit_is_a_declared_timeout():
    task = next(one for one in tasks.limited.app.tasks.values() if one.soft_time_limit)
    register(task.app, registry, [task.name])
    limit = timedelta(seconds=task.time_limit or task.soft_time_limit)

    def is_hung(age):
        run = LongRun(1, task.name, "q", 0, "w", "", False, age, age, limit / 10, False)
        return seems_hung(run, None)

    assert (is_hung(limit), is_hung(2 * limit)) == (False, True)
