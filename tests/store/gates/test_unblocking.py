"""Which blocked jobs go ahead, and in what order."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob, Limit
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish import finishing
from django_pgjobs.store.gates import admission, dependencies, unblocking
from django_pgjobs.store.job_rows import KeyPolicy
from django_pgjobs.store.keys import replacement
from django_pgjobs.store.operations import administer, pauses
from tests import factories
from tests.factories import WORKER, pending_job, running_job
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, blocked_job, ids, new_job, select

pytestmark = pytest.mark.django_db

BANK, SHOP, GROUP = "limit bank", "limit shop", "group 0/g"


@pytest.mark.parametrize(
    ("gate", "unblock"),
    [
        ("job-pause a", lambda: pauses.release_resumed_jobs(connection, limit=1)),
        (BANK, lambda: unblocking.unblock_limits(connection, {BANK: -1})),
        (BANK, lambda: unblocking.unblock_stalled(connection, {BANK: 0}, limit=1)),
        (GROUP, lambda: unblocking.unblock_groups(connection, [GROUP])),
    ],
    ids=["pause", "limit", "stalled limit", "group without positions"],
)
def test_the_most_urgent_job_at_a_gate_is_unblocked_first(gate, unblock):
    factories.LimitFactory()
    blocked_job(SHOP, priority=9)
    first = rows.first_of_three(blocked_job, gate)

    unblock()

    assert rows.pending_ids() == [first.id]


def test_the_head_of_a_gate_is_its_most_urgent_job():
    blocked_job(SHOP, priority=9)
    ActiveJob.objects.filter(id=rows.first_of_three(blocked_job, BANK).id).update(job_name="first")

    assert [head.job_name for head in unblocking.read_heads(connection, [BANK])] == ["first"]


def test_a_stalled_limit_continues_at_the_given_tenant():
    jobs = [blocked_job(BANK, tenant_id=tenant) for tenant in (1, 2, 3)]

    unblocking.unblock_stalled(connection, {BANK: 2}, limit=1)

    assert ids(unblocking.find_unclaimed(connection, ids(jobs))) == [jobs[1].id]


def test_costly_jobs_are_unblocked_in_order():
    factories.LimitFactory(at_a_time=3)
    first = rows.first_of_three(blocked_job, BANK, held_cost=3)

    unblocking.unblock_limits(connection, {BANK: -1})

    assert rows.pending_ids() == [first.id]


@pytest.mark.parametrize("after_tenant", [0, 9])
def test_a_limit_takes_turns_among_its_own_tenants(after_tenant):
    factories.LimitFactory(at_a_time=3)
    for tenant in (1, 2, 3):
        blocked_job(SHOP, tenant_id=tenant)
    jobs = [blocked_job(BANK, tenant_id=tenant) for tenant in (4, 4, 5, 5)]

    unblocking.unblock_limits(connection, {BANK: after_tenant})

    assert rows.pending_ids() == ids(jobs[:3])


def test_a_rate_continues_after_the_tenant_that_it_served_last():
    factories.LimitFactory(at_a_time=None, per_period=1)
    rows.add_use(BANK, used_at=PAST - HOUR, last_tenant=2)
    rows.add_use(BANK, total=2, last_tenant=2)
    rows.add_use(BANK, total=3, last_tenant=1)
    rows.add_use(SHOP, used_at=PAST + HOUR, last_tenant=2)
    jobs = [blocked_job(BANK, tenant_id=tenant) for tenant in (1, 2)]

    unblocking.unblock_limits(connection, {BANK: -1})

    assert rows.pending_ids() == [jobs[1].id]


def test_only_its_own_resumed_workflows_pass_a_used_up_rate():
    factories.LimitFactory(at_a_time=5, per_period=1, period=HOUR)
    rows.add_use(BANK)
    blocked_job(BANK, claims=1)
    jobs = [blocked_job(gate, claims=1, meta={"prepaid": True}) for gate in (BANK, SHOP)]

    unblocking.unblock_limits(connection, {BANK: -1}, now=PAST)

    assert rows.pending_ids() == [jobs[0].id]


def test_an_exhausted_limit_does_not_affect_another():
    rows.add_use("exhausted shop", used_at=FUTURE)
    job = running_job()
    report = {"exhausted_gate": BANK, "exhausted_for": HOUR}
    ending = finishing.UnsuccessfulEnding(
        id=job.id, fence_token=job.fence_token, outcome=Outcome.SNOOZED, **report
    )
    assert admission.find_exhausted(connection, [BANK]) == []

    admission.exhaust_limits(connection, [ending], worker_id=WORKER)

    assert admission.find_exhausted(connection, [BANK]) == [BANK]


def test_a_limit_with_blocked_jobs_keeps_its_latest_use():
    blocked_job(BANK)
    for gate, time in [(BANK, PAST - HOUR), (BANK, PAST), (SHOP, PAST + HOUR)]:
        rows.add_use(gate, used_at=time, expires_at=time)

    admission.prune_uses(connection, limit=10)

    assert select("gate, used_at", "limit_uses") == [(BANK, PAST)]
    assert select("gate", "limit_uses", "expires_at > now()") == [BANK]


def test_a_group_leaves_its_next_job_blocked_at_another_gate():
    rows.add_position(GROUP, blocked_job(BANK, group_key="g").id, 1)

    assert unblocking.unblock_groups(connection, [GROUP]) == []


def postpone(job):
    administer.reschedule_jobs(connection, [job.id], at=FUTURE, delay=None)


def replace(job, at=FUTURE):
    later = new_job(scheduled_at=at, key_policy=KeyPolicy(sets_time=True))
    replacement.replace_jobs(connection, {job.id: later})


def redrive_parent(job):
    rows.add_dependency(job.id, OTHER, "end")
    dependencies.hold_dependents(connection, [OTHER])


@pytest.mark.parametrize("delay", [postpone, replace, redrive_parent])
def test_a_delayed_job_gives_up_only_its_own_turn(delay):
    first, second = factories.pending_jobs(2, group_key="g")
    rows.add_position(GROUP, first.id, -1)
    rows.add_position(GROUP, second.id, 2)

    delay(second)
    assert select("place", "job_places") == [-1, 2]

    delay(first)
    assert select("place", "job_places") == [1, 2]


def test_a_job_keeps_its_turn_if_it_is_still_due_or_has_started():
    due, started = pending_job(group_key="g"), pending_job(group_key="h", started_at=PAST)
    rows.add_position(GROUP, due.id, -1)
    rows.add_position("group 0/h", started.id, -2)

    replace(due, at=PAST)
    postpone(started)

    assert select("place", "job_places") == [-2, -1]
    assert rows.pending_ids() == [due.id]


@pytest.mark.parametrize("gate", ["job-pause tests.noop", BANK, "breaker bank"])
def test_a_renamed_job_leaves_only_the_gates_of_its_old_name(gate):
    jobs = [blocked_job(gate), blocked_job(GROUP)]
    renamed = [administer.RenamedJob(job.id, 0, "{}", None, None) for job in jobs]

    administer.rename_jobs(connection, renamed, name="new", version=1, runs_once=False)

    assert rows.pending_ids() == [jobs[0].id]


def test_each_limit_reports_its_own_unblocked_job():
    declared = [admission.DeclaredLimit(name, 1, None, None) for name in ("bank", "shop")]
    admission.declare_limits(connection, declared)
    jobs = {gate: blocked_job(gate).id for gate in (BANK, SHOP)}

    found = unblocking.unblock_limits(connection, dict.fromkeys(jobs, -1))

    assert {limit.gate: limit.job_id for limit in found} == jobs


def test_limits_that_change_together_get_their_own_values():
    for bank, shop in [(1, 2), (3, 4), (3, 4)]:
        values = [("bank", bank), ("shop", shop)]
        declared = [admission.DeclaredLimit(*value, None, None) for value in values]

        assert admission.declare_limits(connection, declared) == []
        assert select("name, at_a_time", "limits") == values


def test_a_permit_is_vacated_once_its_token_is_stale():
    job = running_job()
    for gate, token in [(BANK, job.fence_token), (SHOP, job.fence_token - 1)]:
        rows.insert("job_seats", gate=gate, fence_token=token, job_id=job.id, cost=1)

    assert unblocking.list_vacated_limits(connection, limit=10) == [SHOP]


def test_a_job_that_leaves_its_group_still_shares_its_key():
    job = pending_job(group_key="g")
    rows.add_position(GROUP, job.id, 1)
    rows.add_position("key 0/k", job.id, 2)
    rows.add_position(GROUP, OTHER, 3)

    admission.delete_positions(connection, [job.id])

    assert select("gate, job_id", "job_places") == [(GROUP, OTHER), ("key 0/k", job.id)]


def test_only_the_first_starving_job_of_a_line_reserves_its_other_limits():
    factories.LimitFactory(name="shop")
    first, second = running_job(held_cost=1), running_job(held_cost=1)
    for job in (first, second):
        rows.add_reservation(job.id)

    for jobs in ([first, second], [second], [first]):
        entries = [admission.GateRequest(job.id, job.fence_token, BANK) for job in jobs]
        refusals = {job.id: admission.Refusal(job.id, SHOP) for job in jobs}
        admission.reserve_limits(connection, entries, refusals)

        assert select("job_id", "pgjobs_reservations", "costs IS NOT NULL") == [first.id]


def test_resumed_workflows_pass_a_used_up_rate_in_order():
    factories.LimitFactory(at_a_time=2, per_period=2, period=HOUR)
    rows.add_use(BANK, total=2, cost=2)
    jobs = [blocked_job(BANK, claims=1, held_cost=2, meta={"prepaid": True}) for _ in range(3)]

    unblocking.unblock_limits(connection, {BANK: -1}, now=PAST)

    assert rows.pending_ids() == [jobs[0].id]


@pytest.mark.parametrize(("recorded", "given"), [(1, 2), (None, 1)])
def test_a_concurrency_permit_passes_on_from_the_recorded_turn_if_any(recorded, given):
    factories.LimitFactory(per_period=9)
    rows.add_use(BANK, last_tenant=recorded)
    jobs = [blocked_job(BANK, tenant_id=tenant) for tenant in (1, 2, 3)]

    unblocking.unblock_limits(connection, {BANK: given})

    assert rows.pending_ids() == [jobs[1].id]


def test_each_tenant_gets_one_costly_job_before_any_gets_a_second():
    factories.LimitFactory(at_a_time=4)
    jobs = [blocked_job(BANK, tenant_id=tenant, held_cost=2) for tenant in (1, 2, 1)]
    blocked_job(SHOP, queue_name="mail")

    found = unblocking.unblock_limits(connection, {BANK: 0, SHOP: 0})

    assert {one.gate: one.queues for one in found} == {BANK: ["default"] * 2, SHOP: ["mail"]}
    assert select("id", "jobs_active", "status = 'blocked'") == [jobs[2].id]


def test_a_resumed_workflow_with_one_attempt_passes_a_used_up_rate():
    factories.LimitFactory(at_a_time=None, per_period=1, period=HOUR)
    rows.add_use(BANK)
    job = blocked_job(BANK, claims=1, max_attempts=1, meta={"prepaid": True})

    (limit,) = unblocking.unblock_limits(connection, {BANK: -1}, now=PAST)

    assert (limit.job_id, limit.opens_in // HOUR) == (job.id, 1)


def test_jobs_join_their_tenants_group_in_the_given_order():
    jobs = factories.pending_jobs(2, tenant_id=7, group_key="g")[::-1]

    admission.assign_positions(connection, [*ids(jobs), pending_job().id])

    assert [row[1:] for row in select("place, gate, job_id", "job_places")] == [
        ("group 7/g", job.id) for job in jobs
    ]


def test_blocked_gates_are_listed_once_and_in_pages():
    for name in "abbcd":
        blocked_job(f"limit {name}")

    assert unblocking.list_blocked_gates(connection, after="limit a", limit=2) == [
        "limit b",
        "limit c",
    ]


def test_a_job_is_unblocked_although_its_limit_was_lowered_below_its_cost(connection):
    factories.LimitFactory()
    job = rows.blocked_job(BANK, held_cost=9)

    unblocking.unblock_limits(connection, {BANK: 0})

    assert rows.pending_ids() == [job.id]


def test_a_job_that_leaves_a_stalled_line_gets_no_right_to_go_first(connection):
    rows.blocked_job(BANK, held_cost=1)

    unblocking.unblock_stalled(connection, {BANK: 0}, limit=10)

    assert rows.select("status, held_cost", "jobs_active") == [("pending", None)]


def test_an_override_of_a_rate_changes_the_value_that_maintenance_watches(connection):
    factories.LimitFactory(per_period=1)
    before = unblocking.list_limit_values(connection)

    Limit.objects.update(per_period_override=5)

    assert unblocking.list_limit_values(connection) != before
