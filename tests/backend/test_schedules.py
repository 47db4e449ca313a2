"""Tasks on cron schedules, declared in code or at run time."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs import schedule
from django_pgjobs.adapters.compat import InvalidTask
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidSchedule, OperationError, UnknownJob
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations import put_schedule, run_schedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import advance, assert_enqueued, run_jobs
from tests.app import tasks
from tests.app.export_tasks import export, nudge, remind_of_backport
from tests.backend.options import set_options


@pytest.fixture(autouse=True)
def own_schedules(db, monkeypatch):
    """Not ``declare``, which would bring back the definitions that a change of TASKS removes."""
    monkeypatch.setattr(registry, "_schedules", dict(registry._schedules))


def in_code(task, **options):
    schedule(task, name="nightly", cron="0 3 * * *", timezone="UTC", **options)
    synchronize(registry)


def at_run_time(task, **options):
    put_schedule(task, name="nightly", cron="0 3 * * *", timezone="UTC", **options)


@pytest.fixture(params=[in_code, at_run_time])
def add(request):
    return request.param


@pytest.mark.quick
@pytest.mark.parametrize(
    "arguments", [{"customer_id": 7}, {"args": [7]}, {"kwargs": {"customer_id": 7}}]
)
def test_a_task_runs_on_its_schedule(add, arguments):
    add(nudge, arguments=arguments)

    advance("1 day", schedules=[nudge])
    (run,) = run_jobs()

    assert run.result == [7, 3, []]


def test_a_task_of_the_backport_runs_on_its_schedule(add):
    add(remind_of_backport, arguments={"customer_id": 7})

    advance("1 day", schedules=[remind_of_backport])

    assert [run.result for run in run_jobs()] == [7]


def test_a_schedule_by_path_still_takes_the_stored_form():
    at_run_time(nudge.module_path, arguments={"args": [7], "kwargs": {"days": 1}})

    advance("1 day", schedules=["nightly"])

    assert [run.result for run in run_jobs()] == [[7, 1, []]]


def test_a_path_finds_a_task_that_is_not_registered_yet(settings):
    set_options(settings, {})
    assert registry.peek(nudge.module_path) is None

    at_run_time(nudge.module_path, arguments={"args": [7]})

    assert CronSchedule.objects.get(name="nightly").job_name == nudge.module_path


def test_a_task_without_arguments_knows_its_scheduled_time(add):
    add(export)

    advance("1 day", schedules=[export])

    assert [run.result["is_scheduled"] for run in run_jobs()] == [True]


def test_the_runs_of_a_task_do_not_overlap(add):
    add(export, overlap="skip")
    schedule_id = CronSchedule.objects.get(name="nightly").pk
    job_id = run_schedule(schedule_id)

    with pytest.raises(OperationError, match=str(job_id)):
        run_schedule(schedule_id)


@pytest.mark.parametrize(
    ("using", "options", "expected"),
    [
        ({}, {}, ("", "default", 0)),
        ({"queue_name": "mail", "priority": 5}, {}, ("", "mail", 5)),
        ({"queue_name": "mail", "priority": 5}, {"priority": 0}, ("", "mail", 0)),
        ({"backend": "reports", "queue_name": "slow"}, {}, ("reports", "slow", 0)),
        ({"backend": "reports"}, {}, ("reports", "default", 0)),
    ],
)
def test_the_options_of_a_task_apply_to_its_schedule(add, using, options, expected):
    export.using(backend="reports", queue_name="elsewhere", priority=1)
    add(export.using(**using), **options)

    advance("1 day", schedules=[export])

    job = ActiveJob.objects.get()
    assert (job.job_name.partition("@")[2], job.queue_name, job.priority) == expected


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (None, "customer_id"),
        ({"days": 1}, "customer_id"),
        ({"customer": 7}, "'customer'"),
        ({"customer_id": timedelta(1)}, "JSON"),
    ],
)
def test_arguments_that_do_not_fit_are_refused(add, arguments, named):
    with pytest.raises(InvalidSchedule, match=named):
        add(nudge, arguments=arguments)

    assert not CronSchedule.objects.filter(name="nightly").exists()


@pytest.mark.parametrize("encrypts", [False, True], ids=["plain", "encrypted"])
def test_a_scheduled_run_holds_the_unique_key_of_its_task(add, settings, encrypts):
    settings.PGJOBS = {"ENCRYPT": encrypts, "ENCRYPTION_KEYS": [new_key()]}
    set_options(settings, {nudge: {"unique_by": "customer_id"}})
    add(nudge, arguments={"customer_id": 7, "tags": ["ann@example.com"]})

    job_id = run_schedule(CronSchedule.objects.get(name="nightly").pk)

    assert parse_id(nudge.enqueue(7)) == job_id
    assert ("ann@" in str(ActiveJob.objects.values("payload").get())) is not encrypts
    assert_enqueued(nudge, 7, tags=["ann@example.com"])
    assert [run.result for run in run_jobs()] == [[7, 3, ["ann@example.com"]]]


def test_run_after_is_refused(add):
    with pytest.raises(InvalidSchedule, match="start_at"):
        add(export.using(run_after=timezone.now()))


def test_a_task_that_workers_cannot_import_is_refused(add):
    with pytest.raises(InvalidTask, match=r"tests\.app\.tasks\.plain"):
        add(tasks.renamed)


def test_a_task_of_another_backend_is_refused_at_run_time():
    with pytest.raises(InvalidSchedule, match="ImmediateBackend"):
        at_run_time(tasks.stay)


def test_a_declared_schedule_of_another_backend_warns_and_keeps_its_jobs(caplog):
    in_code(tasks.stay)

    advance("1 day", schedules=[tasks.stay])

    assert "ImmediateBackend" in caplog.text
    with pytest.raises(UnknownJob):
        run_jobs()
    assert ActiveJob.objects.get().job_name == tasks.stay.module_path
