"""Find the waiting jobs that this code can't run, as after a rename or a rollback."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import partial
from shlex import quote
from typing import Final

from django.apps import apps
from django.db import DatabaseError, connections, transaction

from ..arguments.version_stamps import STAMP_NAME
from ..conf import get_settings
from ..definitions.registry import registry
from ..models import ActiveJob, CronSchedule, JobWorker
from ..store.monitoring.server import read_with_timeout
from ..store.monitoring.unrunnable import Handler, UnrunnableJobs, count_unrunnable_jobs

#: How long a scan may take. If the payloads take longer, a second scan reads only the names.
_TIMEOUT: Final = "3s"

#: What is wrong, and how to fix it, for each cause.
_ADVICE: Final = {
    "unknown": (
        "no job has this name",
        "If it was renamed, add {name!r} to its former_names. Keep a Celery task's old name.",
    ),
    "newer": (
        "their payload_version is newer",
        "Deploy the code that has enqueued them.",
    ),
    "arguments": (
        "their arguments don't match the handler's parameters",
        "Give new and removed parameters a default, or add a payload_version and an upcast.",
    ),
}


def find_warnings(alias: str) -> Iterator[tuple[str, str]]:
    """Yield the text and the hint of a warning for each job name and cause on a shard."""
    try:
        with transaction.atomic(using=alias):
            # Without jobs, there is no need to import the code.
            if not ActiveJob.objects.using(alias).exists():
                return
        counts = _count(alias)
    except DatabaseError:
        # migrate runs the checks before it creates the tables.
        return
    if counts is None:
        text = f"Database {alias!r} took over {_TIMEOUT} to list the names of its waiting jobs."
        yield text, "After the deploy, manage.py pgjobs_health reports those that can't run."
        return
    for (name, cause), jobs in sorted(counts.items()):
        problem, cure = _ADVICE[cause]
        yield (
            f"This code can't run {jobs:,} waiting {name} {'job' if jobs == 1 else 'jobs'} in "
            f"database {alias!r}: {problem}.",
            f"{cure.format(name=name)} To see them: manage.py pgjobs_list --job {quote(name)}",
        )


def _count(alias: str) -> Counter[tuple[str, str]] | None:
    """Count this codebase's jobs that can't run, by name and cause. None after a timeout."""
    connection = connections[alias]
    handlers = list(_list_handlers())
    for reads_arguments in (True, False):
        read = partial(
            count_unrunnable_jobs, connection, handlers, reads_arguments=reads_arguments
        )
        groups = read_with_timeout(connection, read, timeout=_TIMEOUT, may_scan=True)
        if groups is not None:
            break
    else:
        return None
    counts: Counter[tuple[str, str]] = Counter()
    for group in groups:
        # Tasks and mail are loaded when their name is first looked up.
        is_explained = group.cause == "unknown" and (
            registry.load(group.job_name) is not None or _is_of_other_codebase(alias, group)
        )
        if not is_explained:
            counts[group.job_name, group.cause] += group.jobs
    return counts


def _list_handlers() -> Iterator[Handler]:
    for job in registry:
        parameters = job.signature.parameters
        required = [
            name
            for name, parameter in parameters.items()
            if parameter.default is parameter.empty and parameter.kind is not parameter.VAR_KEYWORD
        ]
        for name in job.names:
            yield Handler(
                job_name=name,
                version=job.payload_version,
                has_upcast=job.upcast is not None,
                required=required,
                allowed=None if job.parameters is None else [*parameters, STAMP_NAME],
            )


def _is_of_other_codebase(alias: str, group: UnrunnableJobs) -> bool:
    """Return whether a codebase with another ``SCHEDULE_OWNER`` schedules or runs these jobs."""
    settings = get_settings()
    own = ("", settings.schedule_owner)
    schedules = CronSchedule.objects.using(alias).filter(job_name=group.job_name)
    if schedules.exclude(owner__in=own).exists():
        return True
    workers = JobWorker.objects.using(alias).filter(schedule_owner__isnull=False)
    served = workers.exclude(schedule_owner__in=own).values_list("queues", flat=True)
    if not any(group.queue_name in queues for queues in served):
        return False
    # Both codebases may use the queue. Then the package in the job's name tells them apart.
    own_queues = {job.queue or settings.default_queue for job in registry}
    own_names = [*registry.names, *(app.name for app in apps.get_app_configs())]
    own_packages = {name.partition(".")[0] for name in own_names}
    return (
        group.queue_name not in own_queues or group.job_name.partition(".")[0] not in own_packages
    )
