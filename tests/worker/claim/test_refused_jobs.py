"""An idle worker takes over the jobs that it knows and others have refused."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db.models import F

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.store.claim.refused_jobs import list_next_refused_jobs
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.run.execution import Execution
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests import factories
from tests.factories import pending_job, pending_jobs
from tests.worker.stepped import options_of, stepped_worker
from tests.worker.turns import registry_of

__all__ = ["stepped_worker"]

#: Long enough for a search, and shorter than any backoff.
WHILE = 7


def without_parameters():
    def noop() -> None: ...

    registry = Registry()
    registry.add(JobDefinition(name="tests.noop", function=noop))
    return registry


@pytest.fixture
def new_worker(stepped_worker):
    """Return a function that makes a worker with four slots."""

    def new_worker(registry, **options):
        worker = stepped_worker(options_of(**options), registry)
        worker.registry = registry
        worker.database_worker.heartbeat.beat()
        return worker

    return new_worker


def refuse(worker):
    """Claim and execute all pending jobs, with a worker that can't run them."""
    execution = Execution(registry=worker.registry, watch=DeadlineWatch(), grace=timedelta(0))
    for _ in range(3):
        if calls := worker.claim(3):
            for attempt in calls:
                execution.run(attempt)
            worker.database_worker.finisher.take_step()
    assert not ActiveJob.objects.filter(status__in=["pending", "running"], claims__gt=0)


def started_by(worker, seconds=WHILE):
    before = len(worker.calls)
    worker.run(seconds)
    return worker.calls[before:]


def succeed(worker, attempts):
    assert attempts
    for attempt in attempts:
        attempt.record(attempt, Success(*attempt.key, None))
    worker.database_worker.finisher.take_step()


def states():
    return list(ActiveJob.objects.values_list("status", "claims", "attempt", "scheduled_at"))


@pytest.mark.parametrize(
    ("old", "fields"),
    [
        (Registry, {}),
        (Registry, {"queue_name": "undeclared"}),
        (registry_of, {"payload_version": 2}),
        (without_parameters, {"payload": {"added": 1}}),
    ],
    ids=["name", "undeclared queue", "version", "parameter"],
)
def test_the_worker_with_the_new_code_gets_the_job(new_worker, old, fields):
    new = new_worker(registry_of(payload_version=fields.get("payload_version", 1)))
    new.run(WHILE)
    job = pending_job(**fields)
    refuse(new_worker(old()))

    succeed(new, started_by(new))

    assert CompletedJob.objects.values_list("id", "attempt", "claims").get() == (job.id, 1, 2)


def test_a_task_that_is_imported_on_demand_is_taken_over(new_worker):
    job = pending_job()
    refuse(new_worker(Registry()))
    lazy = Registry()
    (definition,) = registry_of()
    lazy.finders.append(lambda name: lazy.add(definition) or definition)

    assert [attempt.job.id for attempt in started_by(new_worker(lazy))] == [job.id]


def test_many_jobs_are_taken_over_as_slots_become_free(new_worker):
    pending_jobs(10)
    refuse(new_worker(Registry()))
    new = new_worker(registry_of())

    for count in (4, 4, 2):
        attempts = started_by(new, 1)
        assert len(attempts) == count
        assert not ActiveJob.objects.filter(status="pending")
        succeed(new, attempts)


def test_the_jobs_of_a_tenant_at_its_cap_are_not_all_made_pending(new_worker):
    pending_jobs(10, tenant_id=7)
    refuse(new_worker(Registry()))
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=1)

    assert len(started_by(new_worker(registry_of()), 1)) == 1
    assert ActiveJob.objects.filter(status="retryable").count() == 6


def test_a_job_that_no_worker_knows_backs_off_and_uses_no_attempt(new_worker):
    workers = [new_worker(Registry()) for _ in range(2)]
    pending_job()
    refuse(workers[0])
    due_at = JobAttempt.objects.get().finished_at + timedelta(seconds=15)

    assert [started_by(worker) for worker in workers] == [[], []]
    assert states() == [("retryable", 1, 0, due_at)]


def test_an_unknown_name_is_looked_up_once(new_worker):
    pending_job()
    refuse(new_worker(Registry()))
    other = Registry()
    asked = []
    other.finders.append(asked.append)

    new_worker(other).run(2 * WHILE)

    assert asked == ["tests.noop"]


def test_arguments_that_fit_no_worker_are_tried_once_by_each(new_worker):
    first, second = (new_worker(without_parameters()) for _ in range(2))
    pending_job(payload={"added": 1})
    refuse(first)
    assert started_by(first) == []
    refuse(second)

    assert [started_by(worker) for worker in (first, second)] == [[], []]
    assert [state[:3] for state in states()] == [("retryable", 2, 0)]


def job_with_file():
    return pending_job(payload={"text": {"$file": [f"pgjobs/2026-07-01/{'a' * 32}.json", 1, "0"]}})


def test_a_job_whose_storage_has_failed_keeps_its_first_backoff(new_worker, settings):
    empty = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": empty}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs"}
    job_with_file()
    refuse(new_worker(registry_of()))
    refusal = JobAttempt.objects.get(error_class__endswith="StorageUnavailable")

    assert started_by(new_worker(registry_of())) == []
    assert states() == [("retryable", 1, 0, refusal.finished_at + timedelta(seconds=15))]


def test_a_job_is_taken_over_from_a_worker_without_a_storage(new_worker, settings):
    settings.PGJOBS = {"PAYLOAD_STORAGE": None}
    job = job_with_file()
    refuse(new_worker(registry_of()))
    assert JobAttempt.objects.get().error_class.endswith("StorageUnavailable")

    assert [attempt.job.id for attempt in started_by(new_worker(registry_of()))] == [job.id]


def postpone():
    ActiveJob.objects.update(scheduled_at=F("scheduled_at") + timedelta(seconds=1))


@pytest.mark.parametrize(
    "change",
    [
        postpone,
        lambda: factories.PausedQueueFactory(queue_name="default"),
        lambda: ActiveJob.objects.update(queue_name="of other workers"),
        lambda: ActiveJob.objects.update(meta={"outages": {"unbuilt": 1}}),
        lambda: ActiveJob.objects.update(meta={"outages": {"unmigrated": 1}}),
        lambda: JobAttempt.objects.update(outcome="snoozed", fingerprint=None),
    ],
    ids=["rescheduled", "paused", "not served", "unbuilt", "unmigrated", "snoozed"],
)
def test_other_waiting_jobs_keep_their_time(new_worker, change):
    pending_job()
    refuse(new_worker(Registry()))
    change()
    before = states()

    assert started_by(new_worker(registry_of(), queues={"default": 1})) == []
    assert states() == before


def test_a_job_that_is_rescheduled_during_a_search_keeps_its_time(new_worker):
    pending_job()
    refuse(new_worker(Registry()))
    slow = Registry()
    (definition,) = registry_of()
    slow.finders.append(lambda name: postpone() or slow.add(definition) or definition)

    assert started_by(new_worker(slow)) == []


def test_a_worker_that_runs_until_empty_takes_nothing_over(new_worker):
    pending_job()
    refuse(new_worker(Registry()))
    pending_job()
    worker = new_worker(registry_of(), until_empty=True)

    assert [attempt.job.claims for attempt in worker.claim(5)] == [1]


def test_a_worker_searches_only_while_a_job_is_waiting_and_not_at_each_poll(new_worker):
    worker = new_worker(registry_of())
    factories.scheduled_job(due_in=timedelta(hours=1))
    assert "list_next_refused_jobs" not in worker.run(WHILE)

    factories.scheduled_job(due_in=timedelta(minutes=5))

    assert worker.run(WHILE + 1).count("list_next_refused_jobs") <= 2


def test_the_search_works_on_a_session_for_a_pooler(new_worker):
    job = pending_job()
    refuse(new_worker(Registry()))
    since = factories.server_now() - timedelta(minutes=10)

    with connect("default", "test", SessionOptions(keeps_state=False)) as stateless:
        found = list_next_refused_jobs(
            stateless, fingerprint="", since=since, limited=(), walked=9
        )

    assert [refused.id for refused in found] == [job.id]
