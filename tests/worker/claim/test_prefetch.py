"""With PGJOBS["PREFETCH"] off, a worker holds no job that it has no slot for."""

from __future__ import annotations

import json

import pytest

from django_pgjobs import enqueue_many
from django_pgjobs.models import ActiveJob
from tests import factories
from tests.acceptance.jobs import gated, quick
from tests.worker.turns import Turns, registry_of


@pytest.mark.slow
def test_a_killed_worker_had_claimed_only_the_jobs_that_it_started(processes, tmp_path):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"PREFETCH": False})
    once = gated.using(max_attempts=1).prepare(gate=str(tmp_path / "gate"))
    started = enqueue_many([quick.prepare()] * 20 + [once] * 10)[20:22]
    worker = processes.worker("--concurrency", "2", durations={"LEASE_DURATION": 60})
    for job in started:
        processes.wait_for_start(job.id)

    worker.kill()

    claimed = ActiveJob.objects.filter(claims__gt=0).values_list("pk", flat=True)
    assert sorted(claimed) == [job.id for job in started]


def test_a_claim_is_not_enlarged_to_get_past_blocked_jobs(connection):
    worker = Turns(connection, registry_of(concurrency=1), prefetches=False)
    factories.pending_jobs(2)

    assert [len(worker.begin(room=1)) for _ in range(2)] == [1, 0]
    assert worker.admission.room("default") == 1


def test_with_prefetch_an_enlarged_claim_starts_only_as_many_jobs_as_there_are_slots(connection):
    worker = Turns(connection, registry_of(concurrency=1))
    factories.pending_jobs(3)
    assert [len(worker.begin(room=room)) for room in (1, 2)] == [1, 0]
    for _ in range(4):
        factories.pending_job(job_name="tests.unlimited")

    assert worker.admission.room("default") == 4
    worker.places = 0
    assert worker.admission.room("default") == 0
    assert len(worker.begin(room=1)) == 1
    assert ActiveJob.objects.filter(job_name="tests.unlimited", status="pending").count() == 3
