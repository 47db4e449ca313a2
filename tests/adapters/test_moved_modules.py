"""A module that has moved is still importable by its released path."""

from __future__ import annotations

import pickle
from importlib import import_module

import pytest

from django_pgjobs import EnqueuedJob, tenant_number
from django_pgjobs.adapters.moved_modules import MOVED
from django_pgjobs.store.sql import plans

pytestmark = pytest.mark.quick


@pytest.mark.parametrize("old", MOVED)
def test_the_old_path_leads_to_the_same_module(old):
    if "celery" in old:
        pytest.importorskip("celery")

    module = import_module(old)

    assert module is import_module(MOVED[old])
    assert module.__spec__.name == MOVED[old]


def test_the_modules_of_a_package_move_with_it():
    assert import_module("django_pgjobs.sql.plans") is plans


def test_a_pickle_of_the_last_release_finds_its_class():
    assert pickle.loads(b"cdjango_pgjobs.producer.enqueued\nEnqueuedJob\n.") is EnqueuedJob  # noqa: S301


def test_a_public_function_is_still_where_a_release_defined_it():
    assert import_module("django_pgjobs.definitions.tenants").tenant_number is tenant_number
