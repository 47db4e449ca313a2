"""Ask why a job is waiting."""

from __future__ import annotations

from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.store.maintenance.upkeep import record_worker


def add_worker(connection, *, running=0, queues=("default",)):
    record_worker(
        connection,
        worker_id="w",
        hostname="host",
        pid=1,
        queues=queues,
        concurrency=1,
        running=running,
        channel=None,
    )


def reasons(job) -> list[str]:
    return diagnose(job.id).reasons
