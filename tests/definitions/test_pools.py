"""The threads that a worker needs beyond its concurrency."""

from __future__ import annotations

import pytest

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.pools import count_spare_threads, count_threads
from tests.app.jobs import noop


@pytest.mark.parametrize(("pools", "spare"), [([], 3), ([99, 11], 1), ([99, 10], 0)])
def test_spare_threads_need_room_in_every_connection_pool(pools, spare):
    settings = PgJobsSettings.from_mapping({})

    assert count_spare_threads(settings, pools, is_default=True) == spare


@pytest.mark.parametrize(
    ("pool", "threads"), [(None, 7), ("async", 7), ("threads", 2), ("processes", 2)]
)
def test_one_job_in_the_event_loop_adds_its_threads(pool, threads):
    async def fetch(): ...

    jobs = [noop.definition, JobDefinition(name="fetch", function=fetch, pool=pool)]

    assert count_threads(PgJobsSettings.from_mapping({"ASYNC_THREADS": 5}), jobs, 2) == threads
