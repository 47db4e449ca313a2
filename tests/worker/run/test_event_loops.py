"""asyncio logs a handler's own unretrieved errors, but not those that stop it."""

from __future__ import annotations

import asyncio
import gc

import pytest

from django_pgjobs.exceptions import LeaseLost
from django_pgjobs.models import CompletedJob
from django_pgjobs.worker.run.stopping.halts import Halted
from tests.fixtures.workers import wait_until
from tests.worker.in_process import worker

__all__ = ["worker"]


@pytest.mark.parametrize("pool", ["async", "threads"])
def test_only_a_handlers_own_unretrieved_error_is_logged(declare, worker, caplog, pool):
    own = ValueError("a bug")

    @declare(name="tests.forgetful", pool=pool)
    async def forgetful():
        for error in (Halted(), LeaseLost("ended", job_id=1, fence_token=1), own):
            asyncio.get_running_loop().create_future().set_exception(error)
        gc.collect()

    forgetful.enqueue()
    with worker():
        wait_until(CompletedJob.objects.exists, "the job has finished")

    logged = [record.exc_info[1] for record in caplog.records if record.exc_info]
    assert own in logged
    assert not any(isinstance(error, (Halted, LeaseLost)) for error in logged)
