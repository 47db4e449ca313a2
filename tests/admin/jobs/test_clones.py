"""A dead job's page links to its clones."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from tests import factories
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


def test_a_dead_job_says_that_it_was_cloned(viewer):
    cloned, other = (factories.dead_job(job_name="tests.noop") for _ in range(2))
    clone = operations.clone(cloned.pk)

    page = viewer.get(url("completedjob", "change", cloned.pk))

    assert f'<a href="{url("completedjob", "change", clone.id)}">#{clone.id}</a>' in page.text
    assert "cloned" not in viewer.get(url("completedjob", "change", other.pk)).text


def test_a_clone_for_another_tenant_is_not_revealed(viewer, settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    job = factories.dead_job(tenant_id=7)
    for tenant, clone_id in ((7, 70), (8, 80)):
        details = {"of": job.pk, "ids": [clone_id]}
        factories.AuditEntryFactory(
            act="clone job", subject=job.job_name, tenants=[tenant], details=details
        )

    assert viewer.get(url("completedjob", "change", job.pk)).context["clones"] == [70]
