"""The diagnosis of a job names the real cause, whatever that is, and what to do."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.core.management import call_command

from django_pgjobs import enqueue_batch
from django_pgjobs.administration import operations
from django_pgjobs.maintenance.breakers import BreakerKeeper
from django_pgjobs.maintenance.stager import Expirer
from django_pgjobs.models import ActiveJob, Limit, QueueConfig, TenantConfig
from django_pgjobs.observability.diagnosis import diagnose
from django_pgjobs.states import Outcome
from django_pgjobs.store.maintenance.upkeep import record_worker
from tests import factories
from tests.app.jobs import noop
from tests.worker.turns import Turns, registry_of

HOUR = timedelta(hours=1)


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


@pytest.fixture
def site(connection):
    """Return the connection to a site with a worker that has room, and maintenance."""
    add_worker(connection)
    connection.execute(
        "INSERT INTO maintenance_leader VALUES ('maintenance', 'm', now() + interval '1 min')"
    )
    return connection


def reasons(job) -> list[str]:
    return diagnose(job.id).reasons


def reason(job) -> str:
    (found,) = reasons(job)
    return found


class TestPending:
    def test_a_job_that_nothing_holds_up(self, site):
        job = noop.enqueue()

        assert reason(job) == f"Nothing holds up job {job.id}: the workers of its queue have room."
        assert diagnose(job.id).status == "pending"

    def test_those_before_it(self, site):
        noop.using(tenant=7, priority=1).enqueue()
        noop.using(tenant=8, priority=1).enqueue()
        job = noop.using(tenant=7).enqueue()

        before, _ = reasons(job)

        assert before == f"1 job of tenant 7 in the queue 'default' comes before job {job.id}."

    def test_no_worker(self, connection):
        assert reason(noop.enqueue()) == "No worker runs. Start manage.py pgjobs_worker."

    def test_no_worker_of_its_queue(self, site):
        job = noop.using(queue="bulk").enqueue()

        assert reason(job) == (
            "No worker serves the queue 'bulk'. Start one: manage.py pgjobs_worker --queues bulk"
        )

    def test_busy_workers(self, site):
        add_worker(site, running=1)

        assert reason(noop.enqueue()).startswith("Every worker of the queue 'default' is busy: 1 ")

    def test_a_paused_queue(self, site):
        job = noop.enqueue()
        operations.pause(None, "default")
        QueueConfig.objects.update(paused_by="ann")

        assert reason(job) == (
            "The queue 'default' was paused by ann 0 s ago. Resume it on the overview of the "
            "admin."
        )

    def test_a_tenant_at_its_cap(self, site):
        TenantConfig.objects.create(tenant_id=7, max_concurrent_jobs=1)
        factories.running_job(tenant_id=7)

        assert reason(noop.using(tenant=7).enqueue()) == (
            "Tenant 7 may run 1 job at a time, and runs 1. Raise its cap in the admin, under "
            "Tenants."
        )

    def test_a_locked_row(self, site, connect):
        job = noop.enqueue()
        other = connect(autocommit=False, application_name="psql")
        other.execute("SELECT FROM jobs_active FOR UPDATE")

        found = reason(job)

        assert f"by server process {other.info.backend_pid}, application 'psql'" in found
        site.execute(found.partition("End that: ")[2])
        other.close()
        site.execute("SELECT FROM jobs_active FOR UPDATE")
        assert reason(job).startswith("Nothing holds up")

    def test_workers_without_its_code(self, site):
        worker = Turns(site, registry_of())
        job = noop.enqueue()
        (begun,) = worker.begin()
        worker.fail(
            begun,
            outcome=Outcome.RELEASED,
            delay=timedelta(0),
            error_class="django_pgjobs.exceptions.UnknownJob",
            error_message="There is no job 'noop'.",
        )
        ActiveJob.objects.update(status="pending")

        assert reason(job) == (
            f"Worker worker-a could not run job {job.id}. There is no job 'noop'. Deploy the code "
            "that declares it, and restart the workers."
        )


class TestWaiting:
    def test_a_delay(self, site):
        job = noop.using(delay=HOUR).enqueue()

        found = reason(job)

        assert found.startswith(f"Job {job.id} is scheduled for later. It is due in 1 h. To run")
        assert f"manage.py pgjobs_reschedule {job.id}" in found
        call_command("pgjobs_reschedule", str(job.id))
        assert diagnose(job.id).status == "pending"

    def test_a_failure(self, site):
        worker = Turns(site, registry_of())
        job = noop.enqueue()
        worker.fail(*worker.begin(), delay=HOUR, error_class="ValueError")

        assert f"has failed, attempt 1 of {ActiveJob.objects.get().max_attempts}, with Value" in (
            reason(job)
        )

    def test_a_snooze(self, site):
        worker = Turns(site, registry_of())
        job = noop.enqueue()
        worker.fail(*worker.begin(), outcome=Outcome.SNOOZED, delay=HOUR)

        assert "was snoozed by its handler. It is due in 1 h" in reason(job)

    def test_nothing_that_makes_it_pending(self, connection):
        job = factories.scheduled_job(due_in=-HOUR)

        assert reasons(job) == [
            f"Job {job.id} has been due for 1 h, and was not made pending.",
            "No maintenance runs. Start manage.py pgjobs_maintain.",
            "No worker runs. Start manage.py pgjobs_worker.",
        ]

    def test_an_expiry(self, site):
        now = factories.server_now()
        job = factories.pending_job(scheduled_at=now - HOUR, expires_at=now - HOUR)

        assert reason(job).startswith(f"Job {job.id} expired 1 h ago, and will be cancelled.")
        Expirer().run_once(site, batch_size=10)
        assert reason(job).startswith(f"Job {job.id} was cancelled at ")


class TestBlocked:
    def test_a_full_limit(self, site):
        worker = Turns(site, registry_of(at_a_time=1))
        jobs = [noop.enqueue() for _ in range(3)]
        worker.begin()

        full, line = reasons(jobs[2])

        assert full.startswith(
            f"Job {jobs[2].id} waits for the limit 'tests.noop'. It lets 1 run at a time. "
            f"These run: {jobs[0].id}."
        )
        assert line == f"1 job in the same line comes before job {jobs[2].id}."

    def test_a_closed_limit(self, site):
        worker = Turns(site, registry_of(at_a_time=1))
        worker.admission.prepare(site)
        Limit.objects.update(at_a_time_override=0)
        job = noop.enqueue()
        worker.begin()

        assert "It is closed: it lets 0 jobs run. Open it in the admin" in reason(job)

    def test_a_used_up_limit(self, site):
        factories.LimitFactory(name="api", at_a_time=None, per_period=1, period=HOUR)
        site.execute(
            "INSERT INTO limit_uses VALUES ('limit api', now(), 1, 1, now() + interval '1 h')"
        )
        job = factories.pending_job(status="blocked", held_by="limit api")

        assert "It lets 1 begin in 1 h. There is room again in 1 h." in reason(job)

    def test_a_limit_with_room_and_no_maintenance(self, connection):
        add_worker(connection)
        factories.LimitFactory(name="api")
        job = factories.pending_job(status="blocked", held_by="limit api")

        assert reasons(job) == [
            f"Job {job.id} has waited for the limit 'api', and may run now: it is unblocked "
            "within seconds.",
            "No maintenance runs. Start manage.py pgjobs_maintain.",
        ]

    def test_its_turn_and_what_holds_up_the_first(self, site):
        worker = Turns(site, registry_of())
        first, second = (noop.using(group="ledger", tenant=7).enqueue() for _ in range(2))
        (begun,) = worker.begin()
        worker.fail(begun, delay=HOUR, error_class="ValueError")

        turn, cause = reasons(second)

        assert turn.startswith(
            f"Job {second.id} waits for job {first.id}: jobs of the group 'ledger' run one at a "
            "time."
        )
        assert cause.startswith(f"Job {first.id} has failed, attempt 1 of ")

    def test_other_jobs_up_to_the_root_of_it(self, site):
        first = noop.using(delay=HOUR).enqueue()
        batch = enqueue_batch([noop.using(after=first).prepare()])
        (member,) = ActiveJob.objects.filter(batch_id=batch.id)
        last = noop.using(after=batch).enqueue()

        assert [found.partition(". ")[0] for found in reasons(last)] == [
            f"Job {last.id} runs after batch {batch.id}",
            f"Job {member.id} runs after job {first.id}, which has not ended.",
            f"Job {first.id} is scheduled for later",
        ]

    def test_a_breaker_before_and_after_a_claim_met_it(self, site):
        factories.BreakerFactory(
            name="bank", job_names=["tests.noop"], state="open", reason="3 of 3 failed."
        )
        job = noop.enqueue()

        pending = reason(job)
        Turns(site, registry_of()).begin()

        assert diagnose(job.id).status == "blocked"
        assert reason(job) == pending
        assert pending == (
            f"Job {job.id} waits for the breaker 'bank', which is open. 3 of 3 failed. It stays "
            "so until somebody closes it in the admin, under Limits."
        )
        factories.Breaker.objects.update(state="closed")
        assert "may run now" in reason(job)
        BreakerKeeper(listen=False).run_once(site, batch_size=10)
        assert reason(job).startswith("Nothing holds up")


class TestRunningAndOver:
    def test_a_running_job(self, site):
        job = factories.running_job()

        assert reason(job).startswith(f"Job {job.id} is running in worker {job.locked_by}, for 3")
        operations.cancel(None, [job.id])
        assert "Its cancellation was requested" in reasons(job)[1]

    def test_a_dead_worker(self, connection):
        job = factories.running_job(lease_expired_by=HOUR)

        died, maintenance = reasons(job)

        assert "which has died or cannot reach the database: its lease ended 1 h ago" in died
        assert maintenance == "No maintenance runs. Start manage.py pgjobs_maintain."

    def test_a_job_that_has_ended(self, site):
        dead = reason(factories.dead_job())

        assert reason(factories.completed_job()).partition(" has ")[2].startswith("run, and was")
        assert " failed for good at " in dead
        assert " ValueError: no. To run it again: manage.py pgjobs_redrive " in dead
        hidden = diagnose(factories.dead_job().id, shows_errors=False)
        assert " ValueError. To run it again" in hidden.reasons[0]

    def test_what_is_no_job(self, site):
        batch = factories.JobBatchFactory()

        assert reason(batch) == (
            f"{batch.id} is a batch, not a job. Its jobs are in the admin: batch:{batch.id}"
        )
        assert diagnose(4711).reasons[0].startswith("There is no job 4711. Its transaction has")


def test_the_command_prints_sentences_or_json(site, capsys):
    job = noop.enqueue()

    call_command("pgjobs_why", str(job.id))
    call_command("pgjobs_why", str(job.id), "--json")

    first, _, rest = capsys.readouterr().out.partition("\n")
    found = json.loads(rest)
    assert all(one["is_met"] for one in found.pop("conditions"))
    assert found == {"job_id": job.id, "status": "pending", "reasons": [first]}
