"""``migrate`` lists the quotas that the upgrade starts to enforce."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connections
from django.db.migrations import Migration

from django_pgjobs.models import Quota
from django_pgjobs.monitoring.database.activated_quotas import explain_activated_quotas
from tests import factories
from tests.schema.migrating import alias, migrate, migrate_unsquashed
from tests.store.rows import insert

__all__ = ["alias"]

UPGRADE = [(Migration("0054_defaults", "django_pgjobs"), False)]


@pytest.mark.slow
def test_migrate_lists_them_once(alias, settings, capsys):
    settings.PGJOBS = {"DATABASE": alias}
    migrate_unsquashed(alias, "0053_plans")
    Quota.objects.create(queue_name="mail", max_backlog=100, max_enqueue_per_minute=0)
    Quota.objects.create(queue_name="unlimited")
    with connections[alias].cursor() as cursor:
        cursor.execute(
            "INSERT INTO tenant_config (tenant_id, max_enqueue_per_minute, max_concurrent_jobs) "
            "VALUES (7, 600, NULL), (8, NULL, 1)"
        )

    migrate(alias)

    heading, quota, tenant = capsys.readouterr().err.splitlines()
    assert "TooManyJobs" in heading
    assert quota.strip() == "queue mail: max_enqueue_per_minute=0, max_backlog=100"
    assert "tenant 7" in tenant
    assert "600" in tenant
    migrate(alias)
    assert not capsys.readouterr().err


def test_a_site_without_quotas_gets_no_warning(db):
    assert explain_activated_quotas("default", UPGRADE) is None


@pytest.mark.parametrize("is_on", [True, False])
def test_a_site_that_sets_quotas_gets_no_warning(db, settings, is_on):
    Quota.objects.create(max_backlog=1)
    settings.PGJOBS = {"QUOTAS": is_on}

    assert explain_activated_quotas("default", UPGRADE) is None


@pytest.mark.parametrize("trace", ["counted_at", "backlog_counted_at", "enqueue_counts"])
@pytest.mark.parametrize(("days_ago", "is_listed"), [(0, False), (2, True)])
def test_quotas_that_were_just_counted_are_not_listed(db, trace, days_ago, is_listed):
    then = factories.server_now() - timedelta(days=days_ago)
    quota = Quota.objects.create(max_backlog=1)
    if trace == "enqueue_counts":
        insert(trace, quota_id=quota.pk, counted_at=then, backend=0, jobs=1)
    else:
        Quota.objects.update(**{trace: then})

    assert bool(explain_activated_quotas("default", UPGRADE)) is is_listed
