"""What ``@job`` declares holds however the job arrives."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.contrib.auth import get_user_model
from django.core.management import call_command
from django.core.management.sql import emit_post_migrate_signal
from django.core.serializers import deserialize, serialize
from django.db import DataError, connection, transaction
from django.test import Client
from django.urls import reverse

from django_pgjobs import enqueue, job, operations
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.internal import JobDeclaration
from django_pgjobs.store.enqueue import Declaration, store_declarations
from django_pgjobs.testing import advance, run_jobs
from tests.store.rows import select

pytestmark = pytest.mark.usefixtures("db", "declare")

DECLARED = {
    "queue_name": "bank",
    "priority": 5,
    "max_attempts": 1,
    "payload_version": 2,
    "idempotency_key": 'order,currency=7,"EUR"',
    "group_key": "order=7",
}
NO_KEYS = {"idempotency_key": None, "group_key": None}
PLAIN = {"queue_name": "default", "priority": 0, "max_attempts": 3, "payload_version": 1} | NO_KEYS
VERSION = {"payload_version": 2, "upcast": lambda arguments, version: arguments}


def declare_pay(**changes):
    options = {"max_attempts": 1, "unique_by": ["order", "currency"], "group_by": "order"}

    @job(name="pay", queue="bank", priority=5, **VERSION, **options | changes)
    def pay(order: int, currency: str = "EUR") -> None:
        raise OSError

    return pay


def declare_other(**options):
    @job(name="other", **options)
    def other(order: int) -> None:
        raise OSError

    return other


def succeed(order, currency="EUR"):
    pass


def migrate():
    emit_post_migrate_signal(0, False, "default")


def stored():
    return ActiveJob.objects.values(*DECLARED).get(job_name="pay")


def by_sql(options="", name="pay", arguments='{"order": 7}'):
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT pgjobs_enqueue(%s, %s{options})", [name, arguments])
        return cursor.fetchone()[0]


def by_form():
    client = Client()
    client.force_login(get_user_model().objects.create_superuser("operator"))
    client.post(reverse("admin:django_pgjobs_activejob_enqueue") + "?job=pay", {"arg-order": "7"})


def by_clone():
    original = enqueue("pay", {"order": 7})
    original.cancel()
    operations.clone(original.id)


def by_schedule(*, has_code=True, is_manual=False):
    schedule = operations.put_schedule("pay", name="pay", cron="0 * * * *", arguments={"order": 7})
    if not has_code:
        del registry._definitions["pay"]
    if is_manual:
        operations.run_schedule(schedule.pk)
    else:
        advance(timedelta(hours=1), schedules=["pay"])


def by_hook():
    del registry._definitions["pay"]
    other = declare_other(on_failure=declare_pay(unique_by=None, group_by=()), **VERSION)
    migrate()
    other.enqueue(7).cancel()


def by_move():
    operations.move([declare_other(group_by="order").enqueue(7).id], job="pay")


#: Each way to arrive, and how it is documented to differ.
ARRIVALS = {
    "sql": (by_sql, {}),
    "command": (lambda: call_command("pgjobs_enqueue", "pay", "order=7"), {}),
    "form": (by_form, {}),
    "clone": (by_clone, {}),
    "schedule": (by_schedule, {}),
    "schedule without the code": (lambda: by_schedule(has_code=False), {}),
    "manual run": (lambda: by_schedule(is_manual=True), {}),
    "manual run without the code": (lambda: by_schedule(has_code=False, is_manual=True), {}),
    "hook": (by_hook, NO_KEYS),
    "move": (by_move, {"queue_name": "default", "priority": 0}),
}


@pytest.mark.parametrize("way", ARRIVALS)
def test_a_job_gets_its_declared_options(way):
    arrive, differences = ARRIVALS[way]
    declare_pay()
    migrate()

    arrive()

    assert stored() == DECLARED | differences


def test_explicit_arguments_win():
    declare_pay()
    migrate()

    by_sql(", 'default', 0, 3, '0', 0, 'a', 'b', 1")

    assert stored() == PLAIN | {"idempotency_key": "a", "group_key": "b"}


@pytest.mark.parametrize(
    "options", [{}, {"unique_by": ()}, {"unique_by": "currency"}, {"unique_for": 60}]
)
def test_sql_finds_the_duplicate_from_python_once_a_worker_has_started(options):
    pay = declare_pay(**options)
    run_jobs()

    assert pay.enqueue(7).id == by_sql()


def test_a_debounced_job_does_not_swallow_newer_arguments():
    declare_pay(debounce=60)
    migrate()

    assert by_sql() != by_sql()


def test_a_former_name_has_the_declaration_too():
    declare_pay(former_names=["charge"])
    migrate()

    by_sql(name="charge")

    assert ActiveJob.objects.values(*DECLARED).get() == DECLARED


@pytest.mark.parametrize(
    ("declared", "options", "is_dead"),
    [(1, "", True), (1, ", max_attempts => 3", False), (2, "", False)],
)
def test_a_job_from_before_its_deploy_runs_once(declared, options, is_dead):
    by_sql(options)
    declare_pay(max_attempts=declared)

    assert len(run_jobs(raise_errors=False)) == 1
    assert CompletedJob.objects.filter(status="dead", max_attempts=1).exists() == is_dead


def test_a_moved_retry_is_not_repeated_after_an_interruption():
    declare_pay()
    moved = declare_other(group_by="order", backoff=1).enqueue(7)
    run_jobs(raise_errors=False)
    operations.move([moved.id], job="pay")
    advance(60)

    run_jobs(raise_errors=False)

    # Any other number lets a shutdown requeue the started job.
    assert CompletedJob.objects.get().max_attempts == 1


class TestTenantBy:
    def test_sql_meets_the_key_of_a_python_caller(self):
        pay = declare_pay(tenant_by="order")
        migrate()

        assert by_sql() == pay.enqueue(order=7).id
        assert ActiveJob.objects.get().tenant_id == 7

    def test_a_given_tenant_wins_and_other_jobs_have_none(self):
        declare_pay(tenant_by="currency")
        declare_other()
        migrate()

        ids = [by_sql(", tenant => 0"), by_sql(", tenant => 8"), by_sql(name="other")]

        assert [ActiveJob.objects.get(pk=pk).tenant_id for pk in ids] == [0, 8, 0]

    def test_only_an_integer_is_a_tenant(self):
        declare_other(tenant_by="order")
        migrate()

        for arguments in [{}, *({"order": value} for value in ("7", None, 7.5, True, [7], 2**63))]:
            with pytest.raises(DataError, match="pass tenant =>"), transaction.atomic():
                by_sql(name="other", arguments=json.dumps(arguments))

        assert not ActiveJob.objects.exists()

    def test_loaddata_keeps_the_argument(self):
        store_declarations(connection, [Declaration("other", tenant_by="order")])

        for loaded in deserialize("json", serialize("json", JobDeclaration.objects.all())):
            loaded.save()

        assert ActiveJob.objects.get(pk=by_sql(name="other")).tenant_id == 7

    def test_the_latest_declaration_applies(self):
        def tenant_after_storing(**options):
            store_declarations(connection, [Declaration("other", **options)])
            return ActiveJob.objects.get(pk=by_sql(name="other")).tenant_id

        assert tenant_after_storing(tenant_by="order") == 7
        assert tenant_after_storing(tenant_by="order", priority=1) == 7
        # These are the statements of 0.14.4 after a rollback, too.
        assert tenant_after_storing(priority=1) == 0


@pytest.mark.parametrize("may_read", [True, False])
def test_a_role_needs_no_new_grant(may_read):
    declare_pay(group_by=())
    migrate()
    role = f"{connection.settings_dict['NAME']}_trigger"
    with connection.cursor() as cursor:
        if not may_read:
            cursor.execute("REVOKE ALL ON pgjobs_declarations FROM PUBLIC")
        cursor.execute(
            f"CREATE ROLE {role}; GRANT SELECT, INSERT ON jobs_active, queue_config TO {role};"
            f"GRANT ALL ON SEQUENCE jobs_epoch, jobs_id TO {role}; SET LOCAL ROLE {role}"
        )
        by_sql()
        cursor.execute("RESET ROLE")

    assert stored() == (DECLARED | {"group_key": None} if may_read else PLAIN)
    run_jobs(raise_errors=False)
    assert CompletedJob.objects.get().max_attempts == 1


def test_a_role_with_column_grants_enqueues_and_takes_an_expired_key():
    expired = job(name="pay")(succeed).using(unique_key="k", expires=60).enqueue(order=7)
    advance("1h")
    role = f"{connection.settings_dict['NAME']}_columns"
    with connection.cursor() as cursor:
        cursor.execute(f"""
            CREATE ROLE {role};
            GRANT SELECT (id, tenant_id, job_name, idempotency_key, expires_at, started_at, meta),
                UPDATE (idempotency_key, meta),
                INSERT (epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority,
                    priority_worth, job_name, queue_name, idempotency_key, group_key, payload,
                    payload_version)
                ON jobs_active TO {role};
            GRANT SELECT ON queue_config TO {role};
            GRANT ALL ON SEQUENCE jobs_epoch, jobs_id TO {role};
            SET LOCAL ROLE {role};
            SELECT pgjobs_enqueue('pay', idempotency_key => 'k');
            RESET ROLE
        """)

    assert ActiveJob.objects.get(idempotency_key="k").id > expired.id


@pytest.mark.parametrize("has_code", [True, False])
@pytest.mark.parametrize("given", [{}, {"max_attempts": 5}])
def test_a_stored_schedule_follows_a_later_declaration(has_code, given):
    job(name="pay", queue="old", max_attempts=5, **VERSION)(succeed)
    row = operations.put_schedule("pay", name="pay", every=60, arguments={"order": 7}, **given)
    del registry._definitions["pay"]
    declare_pay()
    migrate()
    if not has_code:
        del registry._definitions["pay"]

    operations.run_schedule(row.pk)

    assert stored() == DECLARED | given


def by_python():
    return enqueue("pay", {"order": 7}).id


@pytest.mark.parametrize("unique_by", ["order", None])
@pytest.mark.parametrize(("first", "then"), [(by_sql, by_python), (by_python, by_sql)])
def test_sql_keeps_the_period_of_unique_for(unique_by, first, then):
    job(name="pay", unique_by=unique_by, unique_for="1h")(succeed)
    migrate()
    operations.cancel([first()])

    holder = first()
    assert then() == holder
    assert len(run_jobs()) == 1
    assert then() == holder

    with connection.cursor() as cursor:
        cursor.execute("UPDATE job_keys SET expires_at = taken_at")
    assert then() != holder


def test_migrate_updates_every_option_of_a_stored_declaration():
    old = job(name="pay", unique_for="1 day", unique_by="order")(succeed)
    migrate()
    registry.remove(old.definition)
    declare_pay()
    migrate()

    by_sql()

    assert stored() == DECLARED
    assert select("job_id", "job_keys") == []


def test_a_schedule_without_the_code_gets_the_key_of_a_singleton():
    declare_pay(unique_by=[])
    migrate()

    by_schedule(has_code=False, is_manual=True)

    assert stored()["idempotency_key"] == "*"
