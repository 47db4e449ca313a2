"""A result's id can't be guessed, and stays the same wherever it appears."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import enqueue, get_job, operations
from django_pgjobs.adapters.compat import (
    TaskResultDoesNotExist,
    task_enqueued,
    task_finished,
    task_started,
)
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import Person
from django_pgjobs.testing import run_jobs
from tests.backend.shop_tasks import export

pytestmark = pytest.mark.django_db


@pytest.fixture
def signaled(on_signal):
    ids = []
    for signal in (task_enqueued, task_started, task_finished):
        on_signal(signal, lambda task_result, **named: ids.append(task_result.id))
    return ids


@pytest.mark.quick
def test_only_the_whole_id_opens_a_result(signaled, settings):
    ann, bob = export.enqueue("ann"), export.enqueue("bob")
    run_jobs()
    settings.SECRET_KEY = "replaced"
    number = str(get_job(ann).id)

    assert export.get_result(ann.id).return_value == ["ann", "csv"]
    assert signaled.count(ann.id) == 3
    for guess in (number, f"{number}-{bob.id.partition('-')[2]}", f"{number}-", f" {ann.id}"):
        with pytest.raises(TaskResultDoesNotExist):
            export.get_result(guess)


def run_schedule():
    schedule = operations.put_schedule(export, name="a", cron="@daily", arguments={"user_id": 7})
    return operations.run_schedule(schedule.pk)


def erase():
    result = export.enqueue("ann@example.com")
    operations.erase(Person(text="ann@example.com"))
    assert export.get_result(result.id).args == []
    return get_job(result).id


@pytest.mark.parametrize(
    "create",
    [
        lambda: enqueue(registry.load(export.module_path).name, {"user_id": 7}).id,
        lambda: operations.clone(export.enqueue(7)).id,
        run_schedule,
        erase,
    ],
    ids=["by name", "clone", "schedule", "erased"],
)
def test_no_new_task_opens_by_its_number(create):
    job_id = create()

    with pytest.raises(TaskResultDoesNotExist):
        export.get_result(str(job_id))


def test_a_task_from_sql_keeps_its_number(signaled):
    with connection.cursor() as cursor:
        cursor.execute("""SELECT pgjobs_enqueue(%s, '{"args": [7]}')""", [export.module_path])
    number = str(ActiveJob.objects.get().pk)
    result = export.get_result(number)

    run_jobs()
    result.refresh()

    assert (result.id, result.return_value, signaled) == (number, [7, "csv"], [number] * 2)


def test_an_id_selects_its_job_in_our_own_functions():
    result = export.enqueue(7)

    assert operations.cancel(result.id).cancelled == [get_job(result.id).id]


def test_an_erasure_does_not_search_the_random_part():
    result = export.enqueue(7)

    assert operations.erase(Person(text=result.id[-8:])).jobs == 0
