"""An erasure of a tenant reaches all that its jobs stored, and nothing of other tenants."""

from __future__ import annotations

from contextvars import ContextVar
from unittest.mock import ANY
from uuid import UUID

import pytest
from django.contrib.auth.models import Permission, User
from django.core.management import CommandError, call_command
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgjobs import Breaker, Limit, enqueue_batch, enqueue_many, tenant_number
from django_pgjobs import operations as ops
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, AuditEntry, CronSchedule, JobBatch, TenantConfig
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import force_stop
from django_pgjobs.operations.actions.schedules import put_schedule
from django_pgjobs.operations.actions.tenant_erasure import erase_tenant
from django_pgjobs.schema.job_data import DATA_LOCATIONS
from django_pgjobs.signals import jobs_cancelled
from django_pgjobs.states import SETTLE
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import echo, noop
from tests.celery.transport.roles import acting_as
from tests.management.calls import answer

from .markers import SETTINGS, plant, plant_in_celery

pytestmark = pytest.mark.django_db

ACME = UUID("c6fb3c1a-8740-4f17-8c27-5eaa0f499e43")
ACME_ID = tenant_number(ACME)
MARKER = "marker@example.com"

current = ContextVar("current", default=None)


def current_tenant():
    return current.get()


def read_tables():
    """Return every row of the database as its table and its text."""
    rows = set()
    with connection.cursor() as cursor:
        for table in connection.introspection.table_names():
            cursor.execute(f'SELECT one::text FROM "{table}" AS one')
            rows.update((table, text) for (text,) in cursor.fetchall())
    return rows


def tables_with(marker):
    spellings = (marker, marker.encode().hex())
    return {table for table, text in read_tables() if any(one in text for one in spellings)}


def test_no_table_keeps_anything_and_no_other_tenant_loses_anything(settings, declare):
    settings.PGJOBS = SETTINGS | {
        "CELERY_APP": "tests.celery.transport.tasks.app",
        "CURRENT_TENANT": f"{__name__}.current_tenant",
    }
    gates = {"by": "host", "per_tenant": True}

    @declare(limits=Limit("own", per_minute=9, **gates), breaker=Breaker("own", **gates))
    def call(host):
        raise ValueError(host)

    @declare(tenant_by="customer", limits=Limit("customers", by="customer", per_minute=9))
    def extract(customer: UUID, page):
        echo.enqueue(page)

    other = UUID(int=7)
    for tenant, page in ((ACME, MARKER), (other, "other@example.com")):
        call.using(tenant=tenant, max_attempts=1).enqueue(page)
        extract.enqueue(tenant, page)
        put_schedule(
            None, echo, name=page, cron="@yearly", arguments={"value": page}, tenant=tenant
        )
    token = current.set(ACME)
    plant(declare, MARKER, MARKER)
    plant_in_celery(MARKER)
    current.reset(token)
    marks = ("other@example.com", str(other), str(tenant_number(other)))
    of_other = {row for row in read_tables() if any(mark in row[1] for mark in marks)}
    assert len(tables_with(MARKER)) > len(DATA_LOCATIONS) / 2

    with acting_as("admin"):
        call_command("pgjobs_erase", f"--tenant={ACME}")

    left = [text for _table, text in read_tables() if MARKER in text]
    # All tenants share these keys.
    assert all("calls/" in text or "hosts/" in text for text in left)
    assert tables_with(MARKER) <= {
        "limit_uses",
        "breakers",
        "outcome_counts",
        "pgjobs_gate_changes",
    }
    assert tables_with(str(ACME)) == set()
    assert of_other <= read_tables()
    # Celery still has to learn that the chord's member was cancelled.
    assert ActiveJob.objects.filter(tenant_id=ACME_ID).get().job_name == SETTLE


def test_an_operators_changes_to_the_tenants_key_are_erased(declare):
    @declare(tenant_by="customer", limits=Limit("cust", per_hour=100, by="customer"))
    def extract(customer: UUID): ...

    other = UUID(int=7)
    for tenant in (ACME, other):
        extract.enqueue(tenant)
        ops.change_limit("cust", key=tenant, per_period=50)
    ops.offboard_tenant(ACME)

    assert ops.erase_tenant(ACME).entries == 1

    assert tables_with(str(ACME)) == set()
    assert str(other) in LimitOverride.objects.get().gate
    assert AuditEntry.objects.filter(subject__contains=str(other)).exists()


class TestHooks:
    @pytest.fixture
    def mailed(self):
        return []

    @pytest.fixture
    def work(self, declare, mailed):
        @declare
        def mail(number):
            mailed.append(number)

        @declare(on_failure=mail)
        def work(number): ...

        # A worker stores the hooks.
        work.enqueue(0)
        run_jobs()
        return work

    @pytest.mark.django_db(transaction=True)
    def test_a_worker_starts_only_other_tenants_jobs_meanwhile(self, work, mailed):
        work.using(tenant=7).enqueue(7)
        other = noop.using(tenant=8).enqueue()

        def run_worker(**kwargs):
            run_jobs()

        jobs_cancelled.connect(run_worker)
        try:
            erase_tenant(None, 7)
        finally:
            jobs_cancelled.disconnect(run_worker)

        assert (mailed, other.status) == ([], "completed")
        assert not TenantConfig.objects.get().is_paused

    def test_the_pause_lasts_until_the_erasure_is_complete(self, work, mailed):
        ops.change_tenant(7, cap=5)
        job = factories.running_job(tenant_id=7, job_name=work.name, payload={"number": 7})

        erase_tenant(None, 7)
        force_stop(None, job.pk)
        run_jobs()
        erase_tenant(None, 7)

        assert (mailed, TenantConfig.objects.get().max_concurrent_jobs) == ([], 5)

    def test_a_dry_run_counts_the_same_jobs(self, work):
        failed, _waiting = [work.using(tenant=7).enqueue(number) for number in (1, 2)]
        ops.cancel(failed)

        previewed = answer("pgjobs_erase", "--tenant=7", "--dry-run")
        assert previewed == {"matching": 3, "cancelled": [ANY, ANY]}
        assert erase_tenant(None, 7).jobs == 3


@pytest.mark.parametrize("until", [None, "2h"])
def test_an_operators_pause_outlasts_the_erasure(until):
    noop.using(tenant=7).enqueue()
    ops.pause_tenant(7, until=until)
    before = TenantConfig.objects.values("max_concurrent_jobs", "paused_until").get()

    erase_tenant(None, 7)

    assert TenantConfig.objects.filter(**before).exists()


@pytest.mark.parametrize("until", [None, "2h"])
def test_a_pause_that_an_operator_asks_for_meanwhile_stays(until):
    job = factories.running_job(tenant_id=7)
    erase_tenant(None, 7)

    assert ops.pause_tenant(7, until=until)
    assert not ops.pause_tenant(7, until="1h")
    assert TenantConfig.objects.get().paused_until is None
    force_stop(None, job.pk)
    erase_tenant(None, 7)

    config = TenantConfig.objects.get()
    assert (config.is_paused, config.paused_until is None) == (True, until is None)


def test_a_job_cannot_erase_its_own_tenant(declare):
    @declare(max_attempts=1)
    def leave():
        ops.erase_tenant(7)

    leave.using(tenant=7).enqueue()

    with pytest.raises(OperationError, match="tenant=0"):
        run_jobs()


def test_a_batch_keeps_its_name_if_another_tenant_uses_it():
    own, other = noop.using(tenant=7), noop.using(tenant=8)
    enqueue_batch([own.prepare()], name="own", on_success=own.prepare())
    enqueue_batch([own.prepare(), other.prepare()], name="shared members")
    enqueue_batch([own.prepare()], name="shared callback", on_success=other.prepare())
    run_jobs()

    erase_tenant(None, 7)

    names = JobBatch.objects.order_by("pk").values_list("name", flat=True)
    assert list(names) == ["", "shared members", "shared callback"]


def test_a_running_job_is_reported_and_a_second_erasure_finishes():
    job = factories.running_job(tenant_id=7, payload={"value": MARKER})
    factories.completed_job(tenant_id=7)

    with pytest.raises(CommandError, match=f"not erased: {job.pk}"):
        call_command("pgjobs_erase", tenant=7)
    force_stop(None, job.pk)

    assert [erase_tenant(None, 7).jobs for _ in range(2)] == [1, 0]
    assert tables_with(MARKER) == set()


@pytest.mark.usefixtures("tables")
def test_a_job_that_is_enqueued_meanwhile_is_erased():
    noop.using(tenant=7).enqueue()
    late = [echo.using(tenant=7).prepare(MARKER)]

    def enqueue_late(**kwargs):
        enqueue_many([late.pop()] if late else [])

    jobs_cancelled.connect(enqueue_late)
    try:
        done = erase_tenant(None, 7)
    finally:
        jobs_cancelled.disconnect(enqueue_late)

    assert (done.jobs, done.running, tables_with(MARKER)) == (2, [], set())


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["--tenant=7", "--argument=user_id=7"], "--argument"),
        (["--tenant=7", "--tag="], "--tag"),
        (["--tenant=7", "--text=-"], "--text"),
        (["--tenant=7", "--tenant=8"], "--tenant"),
        (["--tenant=0"], "Tenant 0"),
        (["--tenant=9"], "tenant 9"),
        (["--tenant=9", "--dry-run"], "tenant 9"),
        (["--tenant=text:acme"], "Nothing is stored"),
        (["--tenant=Acme"], "Acme"),
    ],
)
def test_a_doubtful_request_changes_nothing(arguments, problem):
    for tenant in (0, 7, 8):
        factories.pending_job(tenant_id=tenant)

    with pytest.raises(CommandError, match=problem):
        call_command("pgjobs_erase", *arguments)

    assert (ActiveJob.objects.count(), AuditEntry.objects.count()) == (3, 0)


def test_a_schedule_that_the_code_declares_leaves_the_erasure_incomplete():
    factories.CronScheduleFactory(name="digest", owner="project", tenant_id=7)

    with pytest.raises(CommandError, match="digest"):
        call_command("pgjobs_erase", tenant=7)


def test_a_dry_run_counts_the_jobs_and_schedules_of_a_named_tenant():
    noop.using(tenant="acme").enqueue()
    noop.enqueue()
    put_schedule(None, noop, name="nightly", cron="@daily", tenant="acme")

    previewed = answer("pgjobs_erase", "--tenant=acme", "--dry-run")
    assert previewed == {"matching": 2, "cancelled": [ANY]}
    assert (ActiveJob.objects.count(), CronSchedule.objects.count()) == (2, 1)


def test_an_operator_erases_only_their_own_tenants():
    for tenant in (7, 8):
        factories.completed_job(tenant_id=tenant)
    operator = SystemActor(name="ann", tenants=frozenset([7]))

    with pytest.raises(OperationError, match="tenant 8"):
        erase_tenant(operator, 8)
    assert erase_tenant(operator, 7, reason="Request 13").jobs == 1

    entries = AuditEntry.objects.order_by("pk").values_list("act", "tenants", "reason")
    assert list(entries) == [(act, [7], "Request 13") for act in ("erase traces", "erase jobs")]


def test_the_number_of_statements_does_not_grow_with_each_job():
    counts = []
    for tenant, size in ((7, 5), (8, 50)):
        job = echo.using(tenant=tenant)
        enqueue_many([job.using(group=str(n)).prepare(n) for n in range(size)])
        with CaptureQueriesContext(connection) as queries:
            assert erase_tenant(None, tenant).jobs == size
        counts.append(len(queries))

    assert counts[1] - counts[0] < 10


@pytest.mark.parametrize("permission", ["erase_job", "cancel_job"])
def test_an_operator_needs_both_permissions(permission):
    put_schedule(None, noop, name="nightly", cron="@daily", tenant=7)
    user = User.objects.create(username="ann")
    user.user_permissions.add(Permission.objects.get(codename=permission))

    with pytest.raises(PermissionRequired):
        erase_tenant(user, 7)

    assert CronSchedule.objects.exists()
