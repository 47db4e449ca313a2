"""Many tasks are enqueued at once, with the same rows, results and signals as one by one."""

from __future__ import annotations

import pytest
from django.db import transaction
from django.utils import timezone, translation
from django.utils.safestring import mark_safe

from django_pgjobs.adapters.compat import task_enqueued
from django_pgjobs.backend import enqueue_tasks
from django_pgjobs.definitions.privacy.encryption import encrypted_names
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.app import tasks
from tests.backend.options import set_options
from tests.backend.shop_tasks import export, ship

pytestmark = pytest.mark.django_db

VALUES = [1, "é", 2**70, 0.1, None, "x" * 70_000, [{"b": 1, "a": 2}], mark_safe("<b>"), b"bytes"]
CALLS = [
    *((value,) for value in VALUES),
    *({"zeta": value, "alpha": 2} for value in VALUES),
    *({"alpha": 2, "zeta": value} for value in VALUES),
    *({"$date": value} for value in VALUES),
]


def read_rows():
    rows = ActiveJob.objects.order_by("pk").values("payload", "meta", "priority", "scheduled_at")
    return [row | {"meta": row["meta"] | {"result_token": ""}} for row in rows]


@pytest.mark.quick
def test_the_rows_are_those_of_single_enqueues(on_signal):
    task = tasks.echo.using(priority=5, run_after=timezone.now())
    announced = []
    on_signal(task_enqueued, lambda task_result, **named: announced.append(task_result.id))

    with translation.override("de"):
        results = enqueue_tasks(task, iter(CALLS))
        in_bulk = read_rows()
        for call in CALLS:
            task.enqueue(*call) if isinstance(call, tuple) else task.enqueue(**call)

    assert read_rows() == in_bulk * 2
    assert announced[: len(CALLS)] == [result.id for result in results]
    assert len({result_id.partition("-")[2] for result_id in announced}) == 2 * len(CALLS)
    for result in results:
        stored = task.get_result(result.id)
        assert (stored.args, stored.kwargs) == (result.args, result.kwargs)
        assert abs(stored.enqueued_at - result.enqueued_at).total_seconds() < 60


def test_a_secret_after_a_harmless_call_is_encrypted():
    enqueue_tasks(ship, [("Bath", None), ("York", "canary"), ("Hull", None)])

    jobs = ActiveJob.objects.order_by("pk")
    assert [bool(encrypted_names(job.payload)) for job in jobs] == [False, True, False]


def test_a_duplicate_gets_the_same_result_and_no_signal(settings, on_signal):
    set_options(settings, {export: {"unique_by": "user_id"}})
    earlier = export.enqueue(1)
    announced = []
    on_signal(task_enqueued, lambda task_result, **named: announced.append(task_result.id))

    first, second, third = enqueue_tasks(export, [(1,), (2,), {"user_id": 2}])

    assert (first.id, third.id, announced) == (earlier.id, second.id, [second.id])
    assert len(run_jobs()) == 2


@pytest.mark.parametrize(
    ("call", "error"),
    [((object(),), TypeError), (7, TypeError), ({1: 2}, TypeError), (("\0",), InvalidPayload)],
)
def test_after_a_bad_call_nothing_is_enqueued(call, error):
    with transaction.atomic():
        with pytest.raises(error):
            enqueue_tasks(export, [("a",), ("b",), call])

        assert enqueue_tasks(export, []) == []
        assert not ActiveJob.objects.exists()


def test_another_backend_gets_each_call():
    results = enqueue_tasks(tasks.echo.using(backend="immediate"), [(1,), {"a": 2}])

    assert [result.return_value for result in results] == [[[1], {}], [[], {"a": 2}]]
