"""The paths that cached pickles name stay importable."""

from __future__ import annotations

import pickle
from pkgutil import resolve_name

import pytest

from django_pgjobs.handler.results import Misfit
from django_pgjobs.parsing.tenants import HashedTenant, tenant_number
from django_pgjobs.producer.handles import job_states

pytestmark = pytest.mark.quick


def test_a_pickle_finds_the_class_of_a_handles_state():
    assert resolve_name("django_pgjobs.producer.enqueued:JobState") is job_states.JobState


def test_a_new_pickle_names_the_module_that_has_the_class():
    misfit = Misfit("A field is missing.", {"net": 3})

    data = pickle.dumps(misfit)

    assert pickle.loads(data) == misfit  # noqa: S301 - our own
    assert b"django_pgjobs.handler.results" in data


def test_a_pickled_tenant_keeps_its_key():
    tenant = pickle.loads(pickle.dumps(HashedTenant.of("acme")))  # noqa: S301 - our own

    assert (tenant, tenant.key) == (tenant_number("acme"), "acme")
