"""The statements of a tenant's move take exactly its rows, and merge them with the target's."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob, CronSchedule, Quota, TenantConfig
from django_pgjobs.store.shards import moves
from django_pgjobs.store.shards.ids import list_held_tenants
from tests import factories
from tests.factories import completed_job, pending_job
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, ids, select

pytestmark = pytest.mark.django_db

#: The tenant of the factories' rows.
MOVING, STAYING = 0, 8
CONFIG = {
    "max_concurrent_jobs": 2,
    "quota_weight": 3,
    "priority_boost": 4,
    "max_enqueue_per_minute": 5,
}


def caps():
    return dict(select("tenant_id, max_concurrent_jobs", "tenant_config"))


def test_a_release_restores_the_cap_of_only_that_tenant():
    for tenant, cap in [(1, 5), (2, None), (3, 6)]:
        factories.TenantConfigFactory(tenant_id=tenant, max_concurrent_jobs=cap)
    for tenant in [1, 2, 3, 4] * 2:
        moves.hold_tenant(connection, tenant)
    assert caps() == {1: 0, 2: 0, 3: 0, 4: 0}

    released = [moves.release_tenant(connection, tenant) for tenant in (1, 2, 4, 1)]

    assert released == [True, True, True, False]
    assert caps() == {1: 5, 2: None, 3: 0}


def test_a_hold_has_an_age():
    rows.insert("tenant_holds", tenant_id=MOVING, had_config=False, held_at=PAST)

    assert list_held_tenants(connection)[MOVING] > timedelta(0)


def test_jobs_move_if_they_can_run_again_or_hold_a_key():
    moving = [pending_job(), factories.cancelled_job(), completed_job()]
    rows.add_key(moving[-1].id)
    completed_job()
    for create in (pending_job, factories.cancelled_job):
        create(tenant_id=STAYING)
        create(queue_name="events")

    assert sorted(moves.lock_jobs_of_tenant(connection, MOVING, ["events", "mail"])) == ids(moving)


def test_links_lead_both_ways_and_tell_which_jobs_must_stay():
    def links(one):
        found = moves.list_links(connection, [one.id], MOVING, ["events"])
        return {link.other_id: link.must_stay for link in found}

    outsider = pending_job(queue_name="events")
    batch = factories.JobBatchFactory(id=OTHER, outsiders=[outsider.id])
    member = completed_job(batch_id=batch.id)
    child = pending_job(tenant_id=STAYING)
    rows.add_dependency(child.id, member.id)

    assert links(batch) == {member.id: False, outsider.id: True}
    assert links(member) == {batch.id: False, child.id: True}
    assert links(child) == {member.id: False}
    assert links(outsider) == {batch.id: False}


def test_only_the_rows_of_the_given_jobs_and_schedules_move():
    tables = ["job_attempts", "job_cursors", "job_dependencies", "job_places", "job_keys"]
    tables += ["pgjobs_steps", "pgjobs_messages", "pgjobs_output", "cron_runs"]
    piece = {"tenant_id": MOVING, "claim": 1, "number": 1, "step": 0, "text": "a"}
    piece |= {"in_step": False, "is_closed": False, "is_cut": False}
    for job_id in (1, 2):
        factories.JobAttemptFactory(job_id=job_id)
        rows.insert("job_cursors", job_id=job_id, fence_token=1)
        rows.add_dependency(job_id, OTHER)
        rows.add_outcome(10 + job_id, OTHER)
        rows.add_position("group a", job_id, 100 + job_id)
        rows.add_key(job_id, idempotency_key=str(job_id))
        rows.add_step(job_id)
        rows.add_message(job_id)
        rows.insert("pgjobs_output", job_id=job_id, **piece)
        factories.CronScheduleFactory(id=20 + job_id)
        rows.insert("cron_runs", schedule_id=20 + job_id, slot_at=PAST, job_id=job_id)

    jobs = moves.take_jobs(connection, [1, 11])
    related = moves.take_related_rows(connection, MOVING, [1], [21])
    assert [table for table in tables if select("job_id", table) != [2]] == []
    assert select("batch_id", "pgjobs_batch_outcomes") == [12]

    moves.put_jobs(connection, jobs)
    moves.put_related_rows(connection, related)
    assert [table for table in tables if select("job_id", table) != [1, 2]] == []
    assert select("batch_id", "pgjobs_batch_outcomes") == [11, 12]


def test_an_arriving_job_waits_only_for_its_parents_or_its_time():
    jobs = [
        rows.blocked_job("job 1"),
        rows.blocked_job("limit bank"),
        rows.blocked_job("limit bank", scheduled_at=FUTURE),
        factories.scheduled_job(due_in=-HOUR),
        factories.scheduled_job(),
    ]
    epoch = factories.newest_epoch("pending")
    ActiveJob.objects.update(epoch=epoch + 5)

    moves.put_jobs(connection, moves.take_jobs(connection, ids(jobs)))

    assert list(ActiveJob.objects.order_by("id").values_list("status", "held_by")) == [
        ("blocked", "job 1"),
        ("pending", None),
        ("retryable", None),
        ("pending", None),
        ("scheduled", None),
    ]
    assert set(select("epoch", "jobs_active")) == {epoch}
    assert select("gate", "pgjobs_gate_changes") == ["job 1"]


def test_a_job_keeps_its_key_unless_the_same_job_of_its_tenant_has_it():
    job = pending_job(idempotency_key="k")
    taken = moves.take_jobs(connection, [job.id])
    pending_job(idempotency_key="k", tenant_id=STAYING)
    pending_job(idempotency_key="k", job_name="other")
    pending_job(idempotency_key="other")

    assert moves.put_jobs(connection, taken) == []
    assert ActiveJob.objects.get(pk=job.id).idempotency_key == "k"


def test_the_target_keeps_its_key_and_its_started_job_stays_first():
    first, second = pending_job(), pending_job(created_at=PAST)
    rows.add_key(first.id)
    rows.add_position("group a", first.id, 1)
    rows.add_position("group a", second.id, 2)
    taken = moves.take_related_rows(connection, MOVING, [first.id, second.id], [])
    rows.add_key(OTHER)
    rows.add_position("group a", OTHER, -100)
    rows.add_position("group b", OTHER + 1, 50)

    moves.put_related_rows(connection, taken)

    assert select("job_id", "job_keys") == [OTHER]
    positions = dict(select("job_id, place", "job_places"))
    assert positions == {OTHER: -100, first.id: 98, second.id: 99, OTHER + 1: 50}


@pytest.mark.parametrize("order", [1, -1], ids=["on the source", "on the target"])
def test_a_merged_schedule_keeps_a_pause_and_the_latest_run(order):
    latest = {"enabled": False, "last_slot_at": PAST + HOUR, "last_job_id": 5}
    source, target = [latest, {"last_slot_at": PAST}][::order]
    schedule = factories.CronScheduleFactory(name="daily", **source)
    rows.insert("cron_runs", schedule_id=schedule.id, slot_at=PAST, job_id=5)
    taken = moves.take_related_rows(connection, MOVING, [], [schedule.id])
    factories.CronScheduleFactory(name="daily", next_run_at=FUTURE, **target)

    moves.put_related_rows(connection, taken)

    merged = CronSchedule.objects.values(*latest, "next_run_at").get(name="daily")
    assert merged.pop("next_run_at") < FUTURE
    assert merged == latest
    assert select("job_id", "cron_runs") == []


def test_every_limit_of_the_tenants_own_quota_is_copied():
    limits = {"queue_name": "mail", "below_priority": 1, "max_enqueue_per_minute": 2}
    limits |= {"max_pending_jobs": 3, "max_backlog": 4}
    for tenant in (MOVING, STAYING):
        Quota.objects.create(tenant_id=tenant, **limits)
    taken = moves.take_related_rows(connection, MOVING, [], [])
    Quota.objects.update(tenant_id=9)

    moves.put_related_rows(connection, taken)

    assert Quota.objects.exclude(tenant_id=9).values(*limits).get() == limits


@pytest.mark.parametrize("own", [None, dict.fromkeys(CONFIG, 1)], ids=["new", "configured"])
def test_the_configuration_is_copied_unless_the_target_has_its_own(own):
    for tenant in (MOVING, STAYING):
        factories.TenantConfigFactory(tenant_id=tenant, **CONFIG)
        moves.hold_tenant(connection, tenant)
    taken = moves.take_related_rows(connection, MOVING, [], [])
    connection.cursor().execute("DELETE FROM tenant_config; DELETE FROM tenant_holds")
    if own:
        factories.TenantConfigFactory(tenant_id=MOVING, **own)
    for tenant in (MOVING, STAYING):
        moves.hold_tenant(connection, tenant)

    moves.put_related_rows(connection, taken)

    assert caps() == {MOVING: 0, STAYING: 0}
    assert TenantConfig.objects.get(pk=STAYING).priority_boost == 0
    for tenant in (MOVING, STAYING):
        moves.release_tenant(connection, tenant)
    assert TenantConfig.objects.values(*CONFIG).get() == (own or CONFIG)


@pytest.mark.parametrize(
    ("statement", "is_listed"),
    [
        ("TABLE tenant_config; TABLE jobs_active; TABLE pgjobs_messages", False),
        ("DELETE FROM jobs_active", False),
        ("DELETE FROM pgjobs_messages", True),
    ],
)
def test_a_hold_waits_for_senders_but_not_for_readers_or_producers(statement, is_listed):
    connection.cursor().execute(statement)
    own = select("virtualtransaction", "pg_locks", "pid = pg_backend_pid()")[0]

    assert (own in moves.list_claimers(connection)) is is_listed


def test_arrivals_exclude_each_other_and_commit_durably():
    connection.cursor().execute("SET LOCAL synchronous_commit = off")

    moves.lock_arrivals(connection)

    own = "pid = pg_backend_pid() AND relation = 'tenant_holds'::regclass"
    assert select("mode", "pg_locks", own) == ["ShareUpdateExclusiveLock"]
    assert factories.query_value("SHOW synchronous_commit") == "on"
