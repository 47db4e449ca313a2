"""The logging filter that adds a job's id and name."""

from __future__ import annotations

import asyncio
import logging

import pytest

from django_pgjobs import JobLogFilter
from django_pgjobs.testing import run_jobs


@pytest.mark.django_db
def test_a_record_names_the_job_that_logged_it(declare, caplog, monkeypatch):
    monkeypatch.setattr(caplog.handler, "filters", [JobLogFilter()])
    logger = logging.getLogger(__name__)

    @declare(name="talks")
    async def talks():
        await asyncio.to_thread(logger.warning, "inside")
        logger.warning("of another", extra={"job_id": 0, "job_name": "other"})

    job = talks.enqueue()
    run_jobs()
    logger.warning("outside")

    seen = [(one.job_id, one.job_name) for one in caplog.records if one.name == __name__]
    assert seen == [(job.id, "talks"), (0, "other"), ("-", "-")]
