"""Registries and options that decide which pools a worker has."""

from __future__ import annotations

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.pools import THREADS
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.worker.worker import WorkerOptions


def declaring(*, is_async=False, pool=None):
    """Return a registry of one job."""

    def plain(): ...

    async def coroutine(): ...

    registry = Registry()
    registry.add(JobDefinition(name="job", function=coroutine if is_async else plain, pool=pool))
    return registry


def options(pool=THREADS, **values):
    return WorkerOptions(
        queues=None,
        is_strict=False,
        concurrency=7,
        async_concurrency=500,
        process_concurrency=3,
        pool=pool,
        settings=PgJobsSettings.from_mapping(values),
    )


async def coroutine() -> None: ...


def registry_of(*functions, **options):
    registry = Registry()
    for function in functions:
        registry.add(JobDefinition(name=function.__name__, function=function, **options))
    return registry
