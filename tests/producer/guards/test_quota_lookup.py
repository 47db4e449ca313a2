"""A saved quota is enforced, and looking for one neither costs nor breaks anything."""

from __future__ import annotations

import pytest
from asgiref.sync import async_to_sync
from django.db import ProgrammingError, connections, transaction

from django_pgjobs import enqueue_many
from django_pgjobs.exceptions import TooManyJobs
from django_pgjobs.models import ActiveJob, Quota, TenantConfig
from django_pgjobs.producer.guards import quotas
from django_pgjobs.producer.guards.quotas import may_have_quotas
from tests.app.jobs import noop
from tests.producer.guards.lookups import production_lookups
from tests.security.roles import create_role, cursor
from tests.store.rows import insert

__all__ = ["cursor", "production_lookups"]

ENQUEUES = {
    "single": noop.enqueue,
    "async": async_to_sync(noop.aenqueue),
    "bulk": lambda: enqueue_many([noop.prepare()] * 2),
    "copy": lambda: enqueue_many([noop.prepare()] * 1_000),
}


@pytest.mark.parametrize("kind", ENQUEUES)
def test_a_quota_of_another_process_applies_within_seconds(db, production_lookups, kind):
    ENQUEUES[kind]()
    insert("enqueue_quotas", max_enqueue_per_minute=0)

    production_lookups.now += 4
    ENQUEUES[kind]()

    production_lookups.now += 1
    with pytest.raises(TooManyJobs):
        ENQUEUES[kind]()


@pytest.mark.parametrize("model", [Quota, TenantConfig])
def test_a_quota_applies_at_once_in_the_process_that_saves_it(db, production_lookups, model):
    noop.enqueue()

    model.objects.create(tenant_id=7, max_enqueue_per_minute=0)

    with pytest.raises(TooManyJobs):
        noop.using(tenant=7).enqueue()


def test_a_clock_that_moves_back_does_not_prolong_a_lookup(db, production_lookups):
    noop.enqueue()
    insert("enqueue_quotas", max_enqueue_per_minute=0)

    production_lookups.now -= 100

    assert may_have_quotas()


def test_in_tests_a_quota_applies_at_once_under_a_frozen_clock(db, monkeypatch):
    monkeypatch.setattr(quotas, "monotonic", lambda: 1.0)
    noop.enqueue()

    insert("enqueue_quotas", max_enqueue_per_minute=0)

    with pytest.raises(TooManyJobs):
        noop.enqueue()


def test_without_quotas_an_enqueue_is_one_query(db, django_assert_num_queries):
    TenantConfig.objects.create(tenant_id=7, max_concurrent_jobs=1)
    with transaction.atomic():
        Quota.objects.create(max_enqueue_per_minute=9)
        noop.enqueue()
        transaction.set_rollback(True)

    with django_assert_num_queries(1):
        noop.enqueue()


@pytest.mark.parametrize("model", [Quota, TenantConfig])
def test_a_quota_that_row_security_hides_from_one_tenant_applies_to_its_own(
    cursor, production_lookups, model
):
    for table in ("enqueue_quotas", "tenant_config"):
        cursor.execute(f"TRUNCATE {table}")
    model.objects.create(tenant_id=7, max_enqueue_per_minute=0)
    cursor.execute(f"SET LOCAL ROLE {create_role(cursor, 'producer')}")
    cursor.execute("SET LOCAL app.tenant_id = 8")
    noop.using(tenant=8).enqueue()

    cursor.execute("SET LOCAL app.tenant_id = 7")

    with pytest.raises(TooManyJobs):
        noop.using(tenant=7).enqueue()


@pytest.mark.parametrize(
    "privilege",
    [
        "SELECT ON enqueue_quotas",
        "SELECT (tenant_id) ON tenant_config",
        "SELECT (max_enqueue_per_minute) ON tenant_config",
        "SELECT ON enqueue_counts",
        "INSERT ON enqueue_counts",
        "UPDATE ON enqueue_counts",
    ],
)
def test_a_role_without_a_privilege_for_quotas_still_enqueues(cursor, caplog, privilege):
    Quota.objects.create(max_enqueue_per_minute=9)
    role = create_role(cursor, "producer")
    cursor.execute(f"REVOKE {privilege} FROM {role}")
    quotas._warn_of_missing_privileges.cache_clear()
    cursor.execute(f"SET LOCAL ROLE {role}")
    cursor.execute("SET LOCAL app.tenant_id = 0")

    noop.enqueue()
    noop.enqueue()

    cursor.execute("RESET ROLE")
    assert ActiveJob.objects.count() == 2
    assert caplog.text.count("pgjobs_roles") == 1


def test_the_lookup_leaves_a_transaction_without_the_tables_usable(cursor):
    Quota.objects.create(max_enqueue_per_minute=0)
    cursor.execute("DROP TABLE enqueue_quotas, enqueue_counts, tenant_config")

    assert not may_have_quotas()
    assert not ActiveJob.objects.exists()


def test_an_enqueue_without_the_tables_still_advises_to_migrate(db):
    with connections["default"].cursor() as own:
        own.execute("SET LOCAL search_path = pg_catalog")

    with pytest.raises(ProgrammingError, match="migrate"):
        noop.enqueue()
