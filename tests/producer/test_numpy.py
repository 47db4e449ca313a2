"""NumPy's numbers are accepted wherever Python's are."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import JobContext, Snooze, operations
from django_pgjobs.exceptions import InvalidOption, InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from django_pgjobs.views import progress_url
from tests.app.jobs import noop

np = pytest.importorskip("numpy")

pytestmark = pytest.mark.django_db


def test_arguments_progress_and_results_are_converted(declare):
    @declare
    def total(context: JobContext, values: list) -> dict:
        context.progress(np.int64(1), np.float32(2))
        return {np.int32(1): np.array([1, 2]).sum(), "types": [type(v).__name__ for v in values]}

    job = total.enqueue([np.uint8(1), np.float32(0.5), np.bool_(True)])
    run_jobs()

    assert job.result == {1: 3, "types": ["int", "float", "bool"]}


def test_options_ids_and_keys_are_converted():
    parent = noop.enqueue()
    number, parent_id = np.int64(7), np.int64(parent.id)

    job = noop.using(priority=number, delay=number, after=[parent_id]).enqueue()

    assert ActiveJob.objects.get(pk=job.id).priority == 7
    assert Snooze(number).delay == timedelta(seconds=7)
    assert [parent.send("paid", key=key) for key in (number, 7)] == [True, False]
    assert progress_url(parent_id).split(":")[0] == progress_url(parent).split(":")[0]
    assert parent.id in operations.cancel(parent_id).cancelled


def test_a_value_that_would_change_is_refused(declare):
    @declare
    def take(value: object) -> None: ...

    for value in (np.timedelta64(5, "ns"), np.float32("nan"), np.array([1])):
        with pytest.raises(InvalidPayload):
            take.enqueue(value)
    with pytest.raises(InvalidOption):
        take.using(delay=np.timedelta64(5, "ns"))
