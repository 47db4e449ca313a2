"""The system checks of the settings that name jobs, or decide how long jobs are kept."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator, Mapping
from datetime import timedelta
from typing import Any, NamedTuple

from django.core.checks import CheckMessage, Error, Warning, register

from ..celery.loading import is_transport_in_settings
from ..conf import get_settings, has_valid_settings
from ..conf.default_settings import PgJobsSettings
from ..definitions.definition import JobDefinition
from ..definitions.discovery import has_tasks_modules, has_unique_for_in_tasks_modules
from ..definitions.registry import registry
from ..parsing.suggestions import find_misspelled
from ..states import EVENT_JOBS


class _Entry(NamedTuple):
    """A name in a setting, and all the names in that setting."""

    setting: str
    name: str
    listed: Collection[str]


@register()
def check_unique_periods(**kwargs: Any) -> list[CheckMessage]:
    """Refuse a retention that deletes a completed job while it should still hold its key."""
    if not has_valid_settings():
        return []
    settings = get_settings()
    # Iterating over the registry imports the tasks modules, and peeking doesn't. Every command
    # runs this check, so import them only if they use ``unique_for``.
    jobs = registry if has_unique_for_in_tasks_modules() else registry.peek_definitions()
    return [
        Error(
            f"{setting} is shorter than the job's unique_for. A deleted job no longer holds its "
            "key, so a duplicate can run before that period is over.",
            hint=f"Keep the job for at least {job.unique_for}, or shorten its unique_for.",
            obj=f"Job {job.name!r}",
            id="pgjobs.E021",
        )
        for job in jobs
        if job.unique_for
        for setting, retention in _list_retentions(job, settings).items()
        if retention is not None and retention < job.unique_for
    ]


def _list_retentions(job: JobDefinition, settings: PgJobsSettings) -> dict[str, timedelta | None]:
    """Return the retentions of a job's successes, by the setting that has each."""
    queue = job.queue or settings.default_queue
    successes = settings.success_retention
    return {
        "PGJOBS['HISTORY_RETENTION']": settings.history_retention,
        f"PGJOBS['QUEUE_RETENTION'][{queue!r}]": (settings.queue_retention or {}).get(queue),
        "PGJOBS['JOB_RETENTION']": (settings.job_retention or {}).get(job.name),
        "PGJOBS['SUCCESS_RETENTION']": (
            successes.get(job.name) if isinstance(successes, Mapping) else successes
        ),
    }


@register()
def check_names(**kwargs: Any) -> list[CheckMessage]:
    """Warn of a name in a setting that matches no job.

    Every command runs this check, so it skips names that can only be checked by importing tasks.
    """
    return _list_problems(with_task_imports=False)


@register(deploy=True)
def check_names_of_tasks(**kwargs: Any) -> list[CheckMessage]:
    """Like ``check_names``, for the names that can only be checked by importing tasks.

    Only on deploy, because tasks may need libraries that only workers have.
    """
    return _list_problems(with_task_imports=True)


def _list_problems(*, with_task_imports: bool) -> list[CheckMessage]:
    """Check one of two sets of names: those that require importing tasks, or all the others."""
    if not has_valid_settings():
        return []
    settings = get_settings()
    entries = (
        entry
        for entry in _list_entries(settings)
        if _needs_task_imports(entry, settings) == with_task_imports
    )
    return [
        Warning(
            f"PGJOBS[{entry.setting!r}] lists {entry.name!r}, {problem}.",
            hint=hint,
            id="pgjobs.W022",
        )
        for entry in entries
        for problem, hint in _find_mistakes(entry, settings)
    ]


def _list_entries(settings: PgJobsSettings) -> Iterator[_Entry]:
    successes = settings.success_retention
    names: dict[str, Collection[str]] = {
        "QUEUE_RETENTION": settings.queue_retention or (),
        "JOB_RETENTION": settings.job_retention or (),
        "SUCCESS_RETENTION": successes if isinstance(successes, Mapping) else (),
        "EXPECTED_CANCELLATIONS": settings.expected_cancellations,
        "EXPECTED_WAITS": settings.expected_waits,
    }
    for setting, listed in names.items():
        yield from (_Entry(setting, name, listed) for name in listed)


def _needs_task_imports(entry: _Entry, settings: PgJobsSettings) -> bool:
    """Return whether judging a name could import ``tasks`` modules or a Celery app's tasks."""
    if "*" in entry.name:
        return False
    has_celery = settings.celery_app or is_transport_in_settings() or "celery.app" in sys.modules
    return bool(has_celery) or has_tasks_modules()


def _find_mistakes(entry: _Entry, settings: PgJobsSettings) -> Iterator[tuple[str, str]]:
    """Yield what is wrong with a name, if anything is, and what to do."""
    if "*" in entry.name:
        hint = "List each full name."
        if entry.setting == "SUCCESS_RETENTION":
            hint += " For all jobs, give one duration instead of a dict."
        yield "but names are not patterns", hint
    elif entry.setting == "QUEUE_RETENTION":
        # An enqueue can name any queue, so only a near miss is likely to be a mistake.
        queues = {settings.default_queue, *(job.queue for job in registry if job.queue)}
        if close := find_misspelled(entry.name, queues):
            yield "but no job declares that queue", f"Did you mean {close!r}?"
    elif job := registry.load(entry.name):
        if job.name not in entry.listed:
            yield "a former name, which new jobs don't have", f"Add {job.name!r}."
    elif _is_surely_unknown(entry.name):
        yield "but no job has that name", _advise_on_unknown(entry.name)


def _is_surely_unknown(name: str) -> bool:
    """Return whether a name that this process can't load would be unknown to workers too."""
    if name in EVENT_JOBS:
        return False
    failed = registry.failed_imports
    if any(name.startswith(f"{failure.module}.") for failure in failed):
        return False
    # ``worker_discoverer`` finds the jobs that only workers load. It is None if none are left.
    has_loaded_everything = registry.worker_discoverer is None and not failed
    if has_loaded_everything:
        return True
    # This process hasn't loaded every task that workers have, and those may have any name. So a
    # name is likely to be a mistake only if it is a shortened job name, or is in the module of a
    # known job.
    module = name.rpartition(".")[0]
    return any(
        job.name.endswith(f".{name}") or (module and _job_module(job) == module)
        for job in registry
    )


def _job_module(job: JobDefinition) -> str:
    # A foreign job is a Celery task. Those often have custom names, which don't show the module.
    return job.function.__module__ if job.is_foreign else job.name.rpartition(".")[0]


def _advise_on_unknown(name: str) -> str:
    if close := registry.find_nearest(name):
        return f"Did you mean {registry.get(close).name!r}?"
    return "Write the job's full name. If the job was removed, keep it until its history is gone."
