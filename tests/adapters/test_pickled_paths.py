"""The paths that cached pickles name stay importable."""

from __future__ import annotations

import pickle
from pkgutil import resolve_name

import pytest

from django_pgjobs.parsing.tenants import HashedTenant, tenant_number
from django_pgjobs.producer.handles import enqueued, job_states

pytestmark = pytest.mark.quick


@pytest.mark.parametrize("cls", [enqueued.Batch, enqueued.EnqueuedJob, job_states.JobState])
def test_a_pickle_finds_the_class_of_a_handle(cls):
    assert resolve_name(f"django_pgjobs.producer.enqueued:{cls.__name__}") is cls


def test_a_pickled_tenant_keeps_its_key():
    data = pickle.dumps(HashedTenant.of("acme"))

    tenant = pickle.loads(data)  # noqa: S301 - our own

    assert (tenant, tenant.key) == (tenant_number("acme"), "acme")
    assert b"django_pgjobs.parsing.tenants" in data
