"""The statement that blocks a claimed job at a gate."""

from __future__ import annotations

from django_pgjobs.models import ActiveJob
from django_pgjobs.schema.gate_names import PAUSE
from django_pgjobs.store.gates import admission as gates
from django_pgjobs.store.gates.admission import Refusal
from tests import factories
from tests.store import rows

BANK = "limit bank"


def block_jobs(connection, job, *, token=None, worker=factories.WORKER):
    refusals = [Refusal(job.id, BANK, 2)]
    return gates.block_jobs(connection, refusals, [token or job.fence_token], worker_id=worker)


def test_blocking_a_job_undoes_its_claim(connection):
    job = factories.running_job(attempt=2)

    assert block_jobs(connection, job) == [job.id]

    job.refresh_from_db()
    assert (job.status, job.held_by, job.held_cost) == ("blocked", BANK, 2)
    assert (job.attempt, job.claims, job.fence_token, job.locked_by) == (1, 1, None, None)


def test_only_the_owner_of_a_running_attempt_can_block_it(connection):
    job = factories.running_job()

    assert block_jobs(connection, job, token=job.fence_token - 1) == []
    assert block_jobs(connection, job, worker="worker-b") == []
    assert ActiveJob.objects.get().status == "running"


def test_a_job_that_started_before_keeps_its_first_start_time(connection):
    job = factories.running_job(attempt=2)
    ActiveJob.objects.update(started_at=job.created_at)

    block_jobs(connection, job)

    assert ActiveJob.objects.get().started_at == job.created_at


def test_a_locked_row_is_not_waited_for(connect):
    connection, other = connect(), connect()
    job = factories.running_job()
    with other.transaction():
        other.execute("SELECT FROM jobs_active FOR UPDATE")

        assert block_jobs(connection, job) == []


def test_a_probe_stays_one_behind_a_limit_but_not_behind_a_pause(connection):
    for gate in (BANK, f"{PAUSE}tests.noop"):
        job = factories.running_job(is_probe=True)
        gates.block_jobs(
            connection, [Refusal(job.id, gate)], [job.fence_token], worker_id=factories.WORKER
        )

    assert rows.select("held_by", "jobs_active", "is_probe") == [BANK]
    assert rows.select("gate", "pgjobs_gate_changes") == [BANK]
