"""A diagnosis names the real cause of a delay and what to do about it."""

from __future__ import annotations

import json
import re
from datetime import timedelta

import pytest
from django.core.management import call_command

from django_pgjobs import enqueue_batch
from django_pgjobs.maintenance.stager import Expirer
from django_pgjobs.maintenance.unblocking.breakers import BreakerKeeper
from django_pgjobs.models import ActiveJob, Limit, QueueConfig, TenantConfig
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.operations import actions
from django_pgjobs.states import Outcome
from tests import factories
from tests.app.jobs import noop
from tests.monitoring.diagnoses import add_worker, reasons
from tests.worker.turns import Turns, registry_of

HOUR = timedelta(hours=1)


@pytest.fixture
def deployment(connection):
    """Return a connection to a deployment with an idle worker and a maintenance leader."""
    add_worker(connection)
    connection.execute(
        "INSERT INTO maintenance_leader VALUES ('maintenance', 'm', now() + interval '1 min')"
    )
    return connection


def reason(job) -> str:
    (found,) = reasons(job)
    return found


def has(text, *values):
    """Return whether a sentence mentions each value, as a whole word."""
    return all(re.search(rf"(?<!\w){re.escape(str(value))}(?!\w)", text) for value in values)


def is_ready(job):
    return all(condition.is_met for condition in diagnose(job.id).conditions)


class TestPending:
    def test_a_job_that_nothing_blocks(self, deployment):
        job = noop.enqueue()

        assert has(reason(job), job.id)
        assert is_ready(job)
        assert diagnose(job.id).status == "pending"

    def test_only_jobs_of_the_same_tenant_count_as_ahead(self, deployment):
        noop.using(tenant=7, priority=1).enqueue()
        noop.using(tenant=8, priority=1).enqueue()
        job = noop.using(tenant=7).enqueue()

        ahead, _ = reasons(job)

        assert has(ahead, job.id, "1 job", "tenant 7", "default")

    def test_no_worker(self, connection):
        assert has(reason(noop.enqueue()), "manage.py pgjobs_worker")

    def test_no_worker_for_its_queue(self, deployment):
        job = noop.using(queue="bulk").enqueue()

        assert has(reason(job), "manage.py pgjobs_worker --queues bulk")

    def test_busy_workers(self, deployment):
        add_worker(deployment, running=1)

        assert has(reason(noop.enqueue()), "default", "busy", "1 of 1")

    def test_a_paused_queue(self, deployment):
        job = noop.enqueue()
        actions.pause(None, "default")
        QueueConfig.objects.update(paused_by="ann")

        assert has(reason(job), "default", "paused", "ann")

    def test_a_tenant_at_its_cap(self, deployment):
        TenantConfig.objects.create(tenant_id=7, max_concurrent_jobs=1)
        factories.running_job(tenant_id=7)

        assert has(reason(noop.using(tenant=7).enqueue()), 7, "cap", "1 job")

    def test_a_locked_row(self, deployment, connect):
        job = noop.enqueue()
        other = connect(autocommit=False, application_name="psql")
        other.execute("SELECT FROM jobs_active FOR UPDATE")

        found = reason(job)

        assert has(found, other.info.backend_pid, "psql")
        deployment.execute(found[found.index("SELECT") :])
        other.close()
        deployment.execute("SELECT FROM jobs_active FOR UPDATE")
        assert is_ready(job)

    def test_workers_without_its_code(self, deployment):
        worker = Turns(deployment, registry_of())
        job = noop.enqueue()
        (started,) = worker.begin()
        worker.fail(
            started,
            outcome=Outcome.RELEASED,
            delay=timedelta(0),
            error_class="django_pgjobs.exceptions.UnknownJob",
            error_message="There is no job 'noop'.",
        )
        ActiveJob.objects.update(status="pending")

        assert has(reason(job), "worker-a", job.id, "There is no job 'noop'.")


class TestWaiting:
    def test_a_delay(self, deployment):
        job = noop.using(delay=HOUR).enqueue()

        assert has(reason(job), "scheduled", "1 h", f"manage.py pgjobs_reschedule {job.id}")
        call_command("pgjobs_reschedule", str(job.id))
        assert diagnose(job.id).status == "pending"

    def test_a_failure(self, deployment):
        worker = Turns(deployment, registry_of())
        job = noop.enqueue()
        worker.fail(*worker.begin(), delay=HOUR, error_class="ValueError")

        assert has(reason(job), f"1 of {ActiveJob.objects.get().max_attempts}", "ValueError")

    def test_a_snooze(self, deployment):
        worker = Turns(deployment, registry_of())
        job = noop.enqueue()
        worker.fail(*worker.begin(), outcome=Outcome.SNOOZED, delay=HOUR)

        assert has(reason(job), "snoozed", "1 h")

    def test_a_due_job_that_no_process_makes_pending(self, connection):
        job = factories.scheduled_job(due_in=-HOUR)

        overdue, maintenance, workers = reasons(job)

        assert has(overdue, job.id, "1 h")
        assert has(maintenance, "pgjobs_maintain")
        assert has(workers, "pgjobs_worker")

    def test_an_expiry(self, deployment):
        now = factories.server_now()
        job = factories.pending_job(scheduled_at=now - HOUR, expires_at=now - HOUR)

        assert has(reason(job), job.id, "expired", "1 h")
        Expirer().run_once(deployment, batch_size=10)
        assert has(reason(job), "cancelled", f"pgjobs_redrive {job.id}")


class TestBlocked:
    def test_a_full_concurrency_limit(self, deployment):
        worker = Turns(deployment, registry_of(concurrency=1))
        jobs = [noop.enqueue() for _ in range(3)]
        worker.begin()

        full, line = reasons(jobs[2])

        assert has(full, f"#{jobs[2].id}", "tests.noop", "concurrency", f"#{jobs[0].id}")
        assert has(line, f"#{jobs[2].id}", "1 job")

    def test_a_limit_of_zero(self, deployment):
        worker = Turns(deployment, registry_of(concurrency=1))
        worker.admission.prepare(deployment)
        Limit.objects.update(at_a_time_override=0)
        job = noop.enqueue()
        worker.begin()

        assert has(reason(job), "tests.noop", 0)

    def test_an_exhausted_rate_limit(self, deployment):
        factories.LimitFactory(name="api", at_a_time=None, per_period=1, period=HOUR)
        deployment.execute(
            "INSERT INTO limit_uses VALUES ('limit api', now(), 1, 1, now() + interval '1 h')"
        )
        job = factories.pending_job(status="blocked", held_by="limit api")

        assert has(reason(job), "api", "1 per 1 h", "in 1 h")

    def test_a_limit_with_capacity_but_no_maintenance(self, connection):
        add_worker(connection)
        factories.LimitFactory(name="api")
        job = factories.pending_job(status="blocked", held_by="limit api")

        free, maintenance = reasons(job)

        assert has(free, job.id, "api", "unblocked")
        assert has(maintenance, "pgjobs_maintain")

    def test_a_group_and_what_delays_its_first_job(self, deployment):
        worker = Turns(deployment, registry_of())
        first, second = (noop.using(group="ledger", tenant=7).enqueue() for _ in range(2))
        (started,) = worker.begin()
        worker.fail(started, delay=HOUR, error_class="ValueError")

        turn, cause = reasons(second)

        assert has(turn, second.id, "ledger", f"pgjobs_cancel {first.id}")
        assert has(cause, first.id, "ValueError")

    def test_dependencies_are_followed_to_the_root_cause(self, deployment):
        first = noop.using(delay=HOUR).enqueue()
        batch = enqueue_batch([noop.using(after=first).prepare()])
        (member,) = ActiveJob.objects.filter(batch_id=batch.id)
        last = noop.using(after=batch).enqueue()

        assert [list(map(int, re.findall(r"#(\d+)", found))) for found in reasons(last)] == [
            [last.id, batch.id, member.id],
            [member.id, first.id],
            [first.id],
        ]

    def test_a_breaker_before_and_after_it_blocks_the_job(self, deployment):
        factories.BreakerFactory(
            name="bank", job_names=["tests.noop"], state="open", reason="3 of 3 failed."
        )
        job = noop.enqueue()

        pending = reason(job)
        Turns(deployment, registry_of()).begin()

        assert diagnose(job.id).status == "blocked"
        assert reason(job) == pending
        assert has(pending, job.id, "bank", "3 of 3 failed.")
        factories.Breaker.objects.update(state="closed")
        assert has(reason(job), "bank", "unblocked")
        BreakerKeeper(listen=False).run_once(deployment, batch_size=10)
        assert is_ready(job)


class TestRunningAndFinished:
    def test_a_running_job(self, deployment):
        job = factories.running_job()

        assert has(reason(job), job.id, "running", job.locked_by)
        actions.cancel(None, [job.id])
        assert has(reasons(job)[1], job.id, "Cancellation")

    def test_a_dead_worker(self, connection):
        job = factories.running_job(lease_expired_by=HOUR)

        died, maintenance = reasons(job)

        assert has(died, job.locked_by, "lease", "1 h")
        assert has(maintenance, "pgjobs_maintain")

    def test_a_finished_job(self, deployment):
        dead = factories.dead_job()

        assert has(reason(factories.completed_job()), "completed")
        assert has(reason(dead), "ValueError: no", f"manage.py pgjobs_redrive {dead.id}")
        (hidden,) = diagnose(dead.id, shows_errors=False).reasons
        assert "ValueError" in hidden
        assert "ValueError: no" not in hidden

    def test_an_id_that_is_not_a_job(self, deployment):
        batch = factories.JobBatchFactory()

        assert has(reason(batch), f"batch:{batch.id}")
        assert has(diagnose(4711).reasons[0], 4711, "HISTORY_RETENTION")


def test_the_command_prints_sentences_or_json(deployment, capsys):
    job = noop.enqueue()

    call_command("pgjobs_why", str(job.id))
    call_command("pgjobs_why", str(job.id), "--json")

    first, _, rest = capsys.readouterr().out.partition("\n")
    found = json.loads(rest)
    assert all(one["is_met"] for one in found.pop("conditions"))
    assert found == {"job_id": job.id, "status": "pending", "reasons": [first]}
