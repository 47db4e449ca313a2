"""Pickles that other releases can load. tests/releases exchanges them with the real ones."""

from __future__ import annotations

import pickle
from dataclasses import dataclass

import pytest

from django_pgjobs import Batch, get_job
from django_pgjobs.operations import Erasure, UnsuccessfulFilter
from django_pgjobs.views import ShownProgress
from tests.app.jobs import noop


class Payroll(Batch):
    pass


@dataclass(kw_only=True)
class Receipt(Erasure):
    ticket: str


def reloaded(value):
    return pickle.loads(pickle.dumps(value))  # noqa: S301 - our own


def test_a_pickled_handle_names_no_adapter(db):
    handle = get_job(noop.enqueue().id)

    data = pickle.dumps([handle, handle.read_output(), Batch(1)])

    assert b"adapters" not in data


def test_a_pickled_handle_keeps_what_it_has_read(db, django_assert_num_queries):
    handle = get_job(noop.enqueue().id)

    with django_assert_num_queries(0):
        assert reloaded(handle).status == "pending"


def test_a_subclass_is_pickled_as_itself():
    assert reloaded(Payroll(1)) == Payroll(1) != Batch(1)


def test_only_a_missing_field_gets_its_default():
    older = object.__new__(ShownProgress)
    older.__setstate__(["failed", None, None, None, ""])

    assert older == ShownProgress("failed")
    assert reloaded(ShownProgress("failed", is_cancelled=True)).is_cancelled


def test_an_older_filter_gets_the_defaults_of_later_fields():
    current = UnsuccessfulFilter(queue="mail")
    older = object.__new__(UnsuccessfulFilter)

    older.__setstate__(current.__getstate__()[:-2])

    assert older == current


def test_an_older_erasure_gets_the_defaults_of_later_fields():
    older = object.__new__(Erasure)

    older.__setstate__((None, {"kept_files": ["a.json"]}))

    assert reloaded(older) == Erasure(kept_files=["a.json"])


@pytest.mark.parametrize(
    "done", [Erasure(running=[7], tenant_keys=2), Receipt(jobs=1, ticket="a")]
)
def test_a_pickled_erasure_keeps_what_was_set(done):
    assert reloaded(done) == done


@pytest.mark.parametrize(("name", "value"), [("fault", "site"), ("error_classes", "a.Down")])
def test_a_pickled_filter_keeps_its_conditions(name, value):
    narrow = UnsuccessfulFilter(tenant=7, **{name: value})

    assert reloaded(narrow) == narrow


def test_a_prepared_job_is_pickled_without_its_unset_fields():
    prepared = noop.using(delay=0, group="ann").prepare()

    assert reloaded(prepared) == prepared
    assert b"expires_at" not in pickle.dumps(prepared)
