"""With HOLDS_FAIL_HEALTH=False, a deliberate hold is no problem, and hides none."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.models import ActiveJob, JobWorker, Limit
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.monitoring.status import lateness
from django_pgjobs.operations import pause, pause_job
from tests import factories
from tests.monitoring import backlogs as rows
from tests.monitoring.backlogs import SECOND, ago, blocked, running_for, site, tree_of

__all__ = ["site"]

HOUR = timedelta(hours=1)
OF_TENANT = "limit bank/tenant 7"


@pytest.fixture(autouse=True)
def _four_slots(site):
    JobWorker.objects.update(concurrency=4)
    factories.LimitFactory(name="bank", at_a_time=2, per_period=100)


def late(**fields):
    return factories.pending_job(scheduled_at=ago(), **fields)


def behind_override(gate=OF_TENANT, *, suffix="", **numbers):
    LimitOverride.objects.create(gate=gate, **numbers)
    return blocked(gate + suffix, tenant_id=7)


def behind_cap(most, tenant=7):
    factories.TenantConfigFactory(tenant_id=tenant, max_concurrent_jobs=most)
    for _ in range(most):
        running_for(SECOND, tenant_id=tenant)
    return late(tenant_id=tenant)


def in_paused_queue(until):
    pause("mail", until=until)
    return late(queue_name="mail")


def of_paused_name(until):
    pause_job("payroll", until=until)
    return blocked("job-pause payroll", job_name="payroll")


def behind_paused_limit():
    Limit.objects.update(at_a_time_override=0)
    return blocked("limit bank/tenant 8", tenant_id=8)


#: Each returns a late job that waits for the hold.
HOLDS = {
    "a paused tenant at a limit": lambda: behind_override(concurrency=0),
    "a key of a paused tenant": lambda: behind_override(suffix=',"a"', per_period=0),
    "a paused key": lambda: behind_override('limit bank/"a"', per_period=0),
    "a lowered concurrency": lambda: behind_override(concurrency=1),
    "a lowered rate": lambda: behind_override(per_period=99),
    "a paused tenant": lambda: behind_cap(0),
    "a capped tenant": lambda: behind_cap(2),
    "a queue with an end time": lambda: in_paused_queue(ago(-HOUR)),
    "a name with an end time": lambda: of_paused_name(ago(-HOUR)),
}

FAULTS = {
    "a queue without an end time": lambda: in_paused_queue(None),
    "a name without an end time": lambda: of_paused_name(None),
    "a limit that is paused for all": behind_paused_limit,
    "a lowered rate of a limit that is paused for all": lambda: (
        behind_override(per_period=99),
        Limit.objects.update(at_a_time_override=0),
    ),
    "a raised rate": lambda: behind_override(per_period=101),
    "an override that changes nothing": lambda: behind_override(concurrency=2),
    "a cap on the jobs without a tenant": lambda: behind_cap(0, tenant=0),
}


@pytest.mark.parametrize("hold", HOLDS)
def test_a_hold_is_no_problem_and_nor_is_what_waits_behind_it(site, hold):
    held = HOLDS[hold]()
    second = blocked("group 7/g", tenant_id=7)
    rows.line_up(site, "group 7/g", held, second)
    third = blocked(f"job {second.pk}", tenant_id=7, batch_id=rows.old_batch().pk)
    rows.skipped_schedule(site, third)

    assert tree_of(site) == []


@pytest.mark.parametrize("tenant", [0, 8])
@pytest.mark.parametrize("hold", HOLDS)
def test_only_a_hold_with_an_end_excuses_the_jobs_of_others(site, hold, tenant):
    held = HOLDS[hold]()
    own = blocked(f"job {held.pk}", tenant_id=7)
    blocked(f"job {own.pk}", tenant_id=tenant)

    found = [(one.key, one.job_id, one.size, one.is_error) for one in rows.problems_of(site)]

    assert found == ([] if "end time" in hold else [("hold:7", held.pk, 1, True)])


@pytest.mark.parametrize(
    ("hold", "name"), [("a paused tenant", "cap of 0"), ("a paused tenant at a limit", "'bank'")]
)
def test_a_payout_that_waits_for_a_paused_customer_names_the_hold(site, hold, name):
    behind_cap(0, tenant=6)
    batch = rows.old_batch()
    ActiveJob.objects.filter(pk=HOLDS[hold]().pk).update(batch_id=batch.pk)
    blocked(f"batch {batch.pk}")

    (problem,) = rows.problems_of(site)

    assert "tenant 7" in str(problem)
    assert name in str(problem)


@pytest.mark.parametrize(("cap", "tree"), [(2, []), (0, [("blocked", [])])])
def test_a_batch_that_advances_under_a_cap_is_no_problem(site, cap, tree):
    batch = rows.old_batch()
    ActiveJob.objects.filter(pk=behind_cap(cap).pk).update(batch_id=batch.pk)
    factories.CompletedJobFactory(batch_id=batch.pk)
    blocked(f"batch {batch.pk}")

    assert tree_of(site) == tree


def test_a_hold_is_not_blamed_for_another_tenants_pending_job(site):
    behind_cap(0)
    blocked(f"job {factories.pending_job(tenant_id=8).pk}")

    assert tree_of(site) == []


@pytest.mark.parametrize("hold", HOLDS)
def test_the_setting_makes_a_hold_a_problem(site, settings, hold):
    settings.PGJOBS = {**settings.PGJOBS, "HOLDS_FAIL_HEALTH": True}
    HOLDS[hold]()

    assert [one.is_error for one in rows.problems_of(site)] == [True]


@pytest.mark.parametrize("fault", FAULTS)
def test_other_pauses_and_backlogs_are_problems(site, fault):
    FAULTS[fault]()

    assert [one.is_error for one in rows.problems_of(site)] == [True]


@pytest.mark.parametrize("hold", HOLDS)
def test_a_hold_hides_no_other_fault(site, hold):
    HOLDS[hold]()
    late(tenant_id=8, group_key="g")
    blocked("limit bank/tenant 8", tenant_id=8, queue_name="crm")

    problems = {one.key: one for one in rows.problems_of(site)}

    assert problems.keys() == {"queue:default", "limit:bank"}
    assert problems["limit:bank"].size == 1


@pytest.mark.parametrize("hold", HOLDS)
def test_jobs_that_expire_on_hold_are_a_problem(site, hold):
    held = HOLDS[hold]()
    rows.expired(tenant_id=held.tenant_id, queue_name=held.queue_name, job_name=held.job_name)

    assert tree_of(site) == [("expired_jobs", [])]


def test_a_hung_job_of_a_capped_tenant_is_a_problem(site):
    behind_override(concurrency=1)
    rows.hold_limit(site, OF_TENANT, running_for(tenant_id=7))

    assert tree_of(site) == [("long_running", [])]


def test_a_job_that_a_capped_key_has_just_let_through_is_not_late(site):
    behind_override(per_period=1)
    late(tenant_id=7, held_cost=1)
    assert tree_of(site) == []

    JobWorker.objects.all().delete()
    assert tree_of(site) == [("no_workers", [])]


@pytest.mark.parametrize(("tenant", "tree"), [(7, []), (8, [("blocked", [])])])
def test_only_a_capped_tenants_groups_may_fall_behind(site, tenant, tree):
    behind_cap(1)
    gate = f"group {tenant}/g"
    first = running_for(SECOND, tenant_id=tenant)
    rows.line_up(site, gate, first, blocked(gate, tenant_id=tenant))

    assert tree_of(site) == tree


def test_a_pause_that_outlasts_its_end_is_a_problem(site):
    in_paused_queue(ago(-HOUR))
    site.execute("UPDATE queue_config SET paused_until = now() - interval '2 min'")

    assert tree_of(site) == [("paused_queue", [])]


def test_the_hold_of_a_move_is_a_problem(site):
    behind_cap(0)
    site.execute("INSERT INTO tenant_holds (tenant_id, had_config) VALUES (7, false)")

    assert {kind for kind, _symptoms in tree_of(site)} == {"late_queue", "tenant_move"}


@pytest.mark.parametrize("fields", [{"group_key": "g"}, {"held_cost": 1}])
def test_a_capped_keys_pending_job_hides_no_other_tenants(site, fields):
    behind_override(per_period=1)
    late(tenant_id=7, held_cost=1)
    factories.pending_job(tenant_id=8, **fields)
    assert tree_of(site) == []

    late(tenant_id=9, **fields)
    assert tree_of(site) == [("late_queue", [])]


def test_the_many_keys_of_paused_tenants_hide_no_other_tenants(site, monkeypatch):
    monkeypatch.setattr(lateness, "MAX_GATES_PER_KIND", 2)
    for tenant in (6, 7):
        LimitOverride.objects.create(gate=f"limit bank/tenant {tenant}", concurrency=0)
        for key in range(7):
            blocked(f"limit bank/tenant {tenant},{key}", tenant_id=tenant)
    assert tree_of(site) == []

    blocked("limit bank/tenant 70,1", tenant_id=70)
    assert tree_of(site) == [("blocked", [])]
