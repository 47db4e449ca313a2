"""Moving jobs to another tenant. ``test_deploy_warnings.py`` follows their keys and groups."""

from __future__ import annotations

from uuid import UUID

import pytest
from django.contrib.auth.models import User
from django.core.management import CommandError

from django_pgjobs import JobContext, Limit, tenant_number
from django_pgjobs import operations as ops
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, AuditEntry, JobAttempt
from django_pgjobs.operations.actions import reassignments
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.management.calls import answer, run

pytestmark = pytest.mark.django_db

ACME = UUID("7f1c2a9e-51b0-4c57-9d55-0a8e3b6f4d21")


def tenants():
    return list(ActiveJob.objects.order_by("pk").values_list("tenant_id", flat=True))


def test_a_moved_job_knows_its_new_tenant(declare):
    @declare(tenant_by="merchant")
    def name_tenant(context: JobContext, merchant):
        return str(context.tenant)

    jobs = [name_tenant.using(tenant="old").enqueue(merchant) for merchant in (ACME, 7, 7, 7)]

    ops.move(jobs[:2], tenant_by=True)
    run("pgjobs_move", jobs[2].id, "--to-tenant", str(ACME))
    ops.move(jobs[3], tenant=0)
    run_jobs()

    assert [job.result for job in jobs] == [str(ACME), "7", str(ACME), "None"]
    entry = AuditEntry.objects.earliest("pk")
    assert set(entry.tenants) == {7, tenant_number("old"), tenant_number(ACME)}


def test_a_dry_run_tells_skipped_jobs_from_refused_ones(declare):
    @declare(tenant_by="merchant")
    def bill(merchant): ...

    skipped, refused = bill.enqueue(None), noop.enqueue()

    text = run("pgjobs_move", skipped.id, refused.id, "--to-tenant-by", "--dry-run")

    assert [line.partition(".")[0] for line in text.splitlines()[1:]] == [
        f"would refuse: 1 ({refused.id})",
        f"would skip: 1 ({skipped.id})",
    ]


def test_its_attempts_follow_it_and_its_own_data_stays():
    job = factories.failed_job(tenant_id=3, meta={"data": {"note": "key 3/a"}})

    ops.move(job, tenant=7)

    assert set(JobAttempt.objects.values_list("tenant_id", flat=True)) == {7}
    assert ActiveJob.objects.get().meta == {"data": {"note": "key 3/a"}}


def test_the_limit_of_its_old_tenant_no_longer_blocks_it(declare):
    @declare(limits=Limit("crm", per_day=1, per_tenant=True))
    def sync(): ...

    _first, second = [sync.using(tenant=3).enqueue() for _ in range(2)]
    run_jobs()
    assert ActiveJob.objects.get().status == "blocked"

    ops.move(second, tenant=7)
    run_jobs()

    assert second.status == "completed"


@pytest.mark.parametrize("options", [{}, {"debounce": "1h"}, {"unique_for": "1d"}])
def test_only_one_job_gets_a_key(declare, options):
    @declare(unique_by="order", **options)
    def bill(order): ...

    bill.using(tenant=7).enqueue(1)
    taken, free, late = [bill.using(tenant=t).enqueue(n) for t, n in ((3, 1), (3, 2), (4, 2))]
    preview = answer("pgjobs_move", taken.id, free.id, late.id, to_tenant="7", dry_run=True)

    result = ops.move([taken, free, late], tenant=7)

    assert result.moved == [free.id]
    assert result.refused == [(job.id, reassignments.KEY_TAKEN) for job in (taken, late)]
    assert [tuple(pair) for pair in preview["refused"]] == result.refused
    assert bill.using(tenant=3).enqueue(2).created


def test_a_group_never_gets_two_started_jobs(declare):
    @declare(group_by="order")
    def ship(order):
        raise ConnectionError

    started = [ship.using(tenant=tenant).enqueue(1) for tenant in (3, 7)]
    run_jobs(raise_errors=False)

    assert ops.move(started[0], tenant=7).refused == [(started[0].id, reassignments.GROUP_TAKEN)]
    assert ops.move(started[0], tenant=8).moved == [started[0].id]


def test_each_job_that_stays_is_reported():
    running = factories.running_job().pk
    with_file = factories.pending_job(payload={"pdf": {"$file": ["a", 1, "b"]}}).pk
    there = factories.pending_job(tenant_id=7).pk
    finished = factories.completed_job().pk

    result = ops.move([running, with_file, there, finished], tenant=7)

    assert dict(result.refused) == {running: reassignments.RUNNING, with_file: reassignments.BOUND}
    assert (result.skipped, tenants()) == ([there, finished], [0, 0, 7])
    plain = noop.enqueue()
    assert ops.move(plain, tenant_by=True).refused == [(plain.id, reassignments.NO_TENANT_BY)]


def test_a_user_of_one_tenant_moves_no_job_in_or_out(declare, settings):
    @declare(tenant_by="merchant")
    def bill(merchant): ...

    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    user = User.objects.create_superuser("anna")
    own, foreign = bill.using(tenant=7).enqueue(8), bill.using(tenant=8).enqueue(7)

    result = ops.move([own, foreign], tenant_by=True, user=user)

    assert (result.refused, result.skipped) == ([(own.id, reassignments.FORBIDDEN)], [foreign.id])
    with pytest.raises(OperationError, match="access"):
        ops.move(own, tenant=8, user=user)


def test_a_tenant_is_the_only_destination():
    job = noop.enqueue()

    for other in ({"queue": "mail"}, {"tenant_by": True}):
        with pytest.raises(OperationError, match="one of"):
            ops.move(job, tenant=7, **other)
    with pytest.raises(CommandError, match="--background"):
        run("pgjobs_move", "--all", "--to-tenant", "7", "--background")

    assert tenants() == [0]
