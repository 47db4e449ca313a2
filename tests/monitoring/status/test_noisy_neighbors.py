"""A late queue's problem names who holds the slots, or the cap that keeps them free."""

from __future__ import annotations

import pytest
from django.urls import reverse

from django_pgjobs.models import JobWorker
from tests import factories
from tests.monitoring.backlogs import (
    SECOND,
    ago,
    blocked,
    hold_limit,
    old_batch,
    problems_of,
    running_for,
    site,
    tree_of,
)

__all__ = ["site"]

NOISY = 7
QUIET = 8


def names(ids):
    return {NOISY: "Tea Shop", QUIET: "Vinyl"}


@pytest.fixture(autouse=True)
def _four_slots(site, settings):
    own = {"TENANT_NAMES": f"{__name__}.names", "HOLDS_FAIL_HEALTH": True}
    settings.PGJOBS = {**settings.PGJOBS, **own}
    JobWorker.objects.update(concurrency=4)


def run(count, tenant=NOISY, name="crm.import_part", **fields):
    for _ in range(count):
        running_for(SECOND, tenant_id=tenant, job_name=name, **fields)


def late(tenant, **fields):
    factories.pending_job(tenant_id=tenant, scheduled_at=ago(), **fields)


def cap(most):
    factories.TenantConfigFactory(tenant_id=NOISY, max_concurrent_jobs=most)


def detail(site):
    (problem,) = [problem for problem in problems_of(site) if problem.key == "queue:default"]
    assert (problem.kind, problem.is_error) == ("late_queue", True)
    return problem.detail


@pytest.mark.parametrize("queue", ["default", "bulk"])
def test_the_tenant_and_job_that_hold_the_slots_are_named(site, queue):
    run(3, queue_name=queue)
    run(1, QUIET, "crm.mail")
    run(4, QUIET, queue_name="video", worker="of another queue")
    JobWorker.objects.update(running=4)
    late(QUIET)

    text = detail(site)

    assert "Tea Shop (7) has 3 of 4 running jobs, mostly crm.import_part" in text
    assert "concurrency=2, per_tenant=True" in text


@pytest.mark.parametrize("tenants", [(0, 0), (NOISY, QUIET)])
def test_without_a_noisy_tenant_only_the_job_is_named(site, tenants):
    for tenant in tenants:
        run(2, tenant)
    late(0)

    text = detail(site)

    assert "crm.import_part" in text
    assert "tenant" not in text.lower()


@pytest.mark.parametrize(("most", "state"), [(0, "paused"), (2, "at its concurrency cap of 2")])
def test_a_cap_explains_its_backlog(site, most, state):
    cap(most)
    run(most)
    late(NOISY)
    factories.pending_job(tenant_id=QUIET)

    assert f"Tea Shop (7) is {state}" in detail(site)


@pytest.mark.parametrize("other", [0, QUIET])
def test_a_cap_does_not_explain_the_late_jobs_of_others(site, other):
    cap(1)
    run(1)
    late(NOISY)
    late(other)

    assert "hung worker" in detail(site)


def test_a_cap_that_leaves_no_slot_free_explains_nothing(site):
    cap(4)
    run(4)
    late(NOISY)

    assert "Start more workers" in detail(site)


def test_a_hung_job_that_fills_a_cap_is_reported(site):
    cap(1)
    running_for(tenant_id=NOISY)
    late(NOISY)

    assert tree_of(site) == [("late_queue", []), ("long_running", [])]


def long_runs_detail(site, tenants):
    for tenant in tenants:
        running_for(tenant_id=tenant)
    (problem,) = [problem for problem in problems_of(site) if problem.kind == "long_running"]
    return problem.detail


@pytest.mark.parametrize("is_late", [False, True])
def test_long_jobs_that_fill_the_slots_name_their_tenant_and_the_remedy(site, is_late):
    factories.pending_job(tenant_id=QUIET, scheduled_at=ago() if is_late else ago(SECOND))

    text = long_runs_detail(site, [QUIET, NOISY, NOISY, NOISY])

    assert "Tea Shop (7) has 3 of 4 running jobs" in text
    assert "concurrency=2, per_tenant=True" in text


@pytest.mark.parametrize(
    ("tenants", "waiting"),
    [([NOISY] * 3, []), ([NOISY] * 3, [NOISY]), ([NOISY, QUIET] * 2, [0]), ([0] * 4, [QUIET])],
    ids=["nobody waits", "behind its own cap", "shared evenly", "no tenant"],
)
def test_other_long_jobs_blame_no_tenant(site, tenants, waiting):
    cap(3)
    for tenant in waiting:
        late(tenant)

    assert "running jobs, mostly" not in long_runs_detail(site, tenants)


def test_the_hold_of_a_move_is_no_cap_to_raise(site):
    cap(0)
    site.execute("INSERT INTO tenant_holds (tenant_id, had_config) VALUES (%s, false)", [NOISY])
    late(NOISY)

    assert "on hold" in detail(site)


@pytest.mark.parametrize(("running", "symptoms"), [(2, []), (0, ["stalled_batch"])])
def test_a_batch_with_running_jobs_is_not_stalled(site, running, symptoms):
    batch = old_batch()
    cap(2)
    run(running, batch_id=batch.pk)
    late(NOISY, batch_id=batch.pk)

    assert tree_of(site) == [("late_queue", symptoms)]


def test_batch_pages_name_the_tenant(admin_client):
    batch = old_batch()
    run(1, batch_id=batch.pk)

    for page, args in (("changelist", []), ("change", [batch.pk])):
        response = admin_client.get(reverse(f"admin:django_pgjobs_jobbatch_{page}", args=args))
        assert b"Tea Shop (7)" in response.content


@pytest.mark.parametrize("most", [None, 10])
def test_the_cap_is_recommended_before_the_limit(site, most):
    cap(most)
    run(4)
    late(QUIET)

    text = detail(site)

    assert text.index("Max concurrent") < text.index("per_tenant") < text.index("SLOW_LIMITS")


@pytest.mark.parametrize(("waiting", "is_long"), [(NOISY, False), (QUIET, False), (QUIET, True)])
def test_a_cap_that_was_just_set_only_needs_time(site, waiting, is_long):
    cap(2)
    late(waiting)
    if is_long:
        text = long_runs_detail(site, [NOISY] * 4)
    else:
        run(4)
        text = detail(site)

    assert "cap of 2, which takes effect as its running jobs finish" in text
    assert "Max concurrent" not in text
    assert "raise the cap" not in text


@pytest.mark.parametrize(
    ("seconds", "is_member", "most", "tree"),
    [
        (1, True, 1, ("blocked", [])),
        (1, False, 1, ("blocked", ["stalled_batch"])),
        (1, True, 0, ("blocked", ["stalled_batch"])),
        (3600, True, 1, ("long_running", ["blocked", "stalled_batch"])),
    ],
    ids=["moving", "no member runs", "paused", "hung"],
)
def test_a_batch_that_moves_through_a_limit_is_not_stalled(site, seconds, is_member, most, tree):
    batch = old_batch()
    factories.LimitFactory(at_a_time=most)
    holder = running_for(seconds * SECOND, batch_id=batch.pk if is_member else None)
    hold_limit(site, "limit bank", holder)
    blocked("limit bank", batch_id=batch.pk)

    assert tree_of(site) == [tree]
