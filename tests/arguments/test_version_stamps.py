"""Values with a stamp, as 0.14.4 stores them, are read like those without one."""

from __future__ import annotations

import json

import pytest
from django.core.management import call_command
from django.urls import reverse

from django_pgjobs import get_job, schedule
from django_pgjobs.arguments.version_stamps import unstamp_result
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.operations.actions.schedules import run_schedule
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.operations.schedules.declared_schedules import list_unsynced, synchronize
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

PAIR = {"$tuple": [1, 2]}


def stamp_payload(model, release="0.4"):
    stamp = {"$pgjobs": {"$encrypted": [f"needs django-pgjobs {release}", ""]}}
    model.objects.update(payload=stamp | model.objects.get().payload)


def stamp_steps_and_messages():
    for model, column in ((JobStep, "result"), (JobMessage, "payload")):
        rows = model.objects.filter(**{f"{column}__isnull": False})
        assert rows.exists()
        for name, stored in rows.values_list("name", column):
            stamped = json.dumps({"$encrypted": ["needs django-pgjobs 0.4", stored]})
            rows.filter(name=name).update(**{column: stamped})


@pytest.fixture
def seen():
    """Return the repr() of the arguments of each run, which shows their types and order."""
    return []


@pytest.fixture
def look(declare, seen):
    @declare(name="tests.look", unique_by="value")
    def look(value, **others):
        seen.append(repr({"value": value, **others}))
        return value

    return look


@pytest.fixture(params=[False, True], ids=["plain", "encrypted"])
def keys(request, settings):
    keys = [new_key()]
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys, "ENCRYPT": request.param}
    return keys


def test_a_new_job_and_its_result_get_no_stamp(look):
    look.enqueue((1, 2))

    run_jobs()

    row = CompletedJob.objects.get()
    assert (row.payload, row.result) == ({"value": PAIR}, PAIR)


@pytest.mark.parametrize("release", ["0.4", "0.9", "0.10"])
def test_a_stamped_job_keeps_its_key_and_runs(look, seen, keys, release):
    job = look.enqueue((1, 2))
    stamp_payload(ActiveJob, release)

    assert look.enqueue((1, 2)).id == job.id
    run_jobs()

    assert seen == ["{'value': (1, 2)}"]


def test_the_hook_of_a_stamped_job_gets_its_arguments(declare, seen):
    @declare(name="tests.hook")
    def hook(value):
        seen.append(value)

    @declare(name="tests.hooked", max_attempts=1, on_failure=hook)
    def fail(value):
        raise ValueError

    fail.enqueue((1, 2))
    stamp_payload(ActiveJob)

    run_jobs(raise_errors=False)

    assert seen == [(1, 2)]


def test_a_stamp_is_no_argument_to_filters_or_operators(look, admin_client, capsys):
    job = look.enqueue((1, 2))
    stamp_payload(ActiveJob)

    assert ActiveJob.objects.get(payload={"value": (1, 2)}).pk == job.id
    call_command("pgjobs_show", job.id)
    assert "needs django-pgjobs" not in capsys.readouterr().out
    page = admin_client.get(reverse("admin:django_pgjobs_activejob_changelist")).text
    assert "(1, 2)" in page
    assert "$pgjobs" not in page


def test_a_stamped_schedule_is_unchanged_and_keeps_the_order_of_its_keys(look, seen, keys):
    arguments = {"value": (1, 2), "person": {"surname": "Doe", "id": 7}}
    registry._schedules.clear()
    schedule(look, cron="@daily", arguments=arguments)
    synchronize(registry)
    stamp_payload(CronSchedule)

    assert list_unsynced(registry) == []
    run_schedule(None, CronSchedule.objects.get().pk)
    run_jobs()

    assert seen == [repr(arguments)]


def test_stamped_steps_and_messages_are_replayed_after_a_new_key(declare, keys, settings):
    @declare(name="tests.flow")
    def flow(context, value):
        made = context.step("make", lambda: value)
        return [made, context.receive("go").value, context.receive("on").value]

    job = flow.enqueue((1, 2))
    run_jobs()
    job.send("go", {3})
    job.send("on", {4: 5})
    stamp_payload(ActiveJob)
    stamp_steps_and_messages()

    newer = new_key()
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPTION_KEYS": [newer, *keys]}
    reencrypt()
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPTION_KEYS": [newer]}
    run_jobs()

    assert get_job(job.id).result == [(1, 2), {3}, {4: 5}]


def test_a_stamped_result_is_read(look, capsys):
    job = look.enqueue((1, 2))
    run_jobs()
    CompletedJob.objects.update(result={"$unkept": PAIR})

    assert get_job(job.id).result == (1, 2)
    call_command("pgjobs_show", job.id, "--json")
    assert json.loads(capsys.readouterr().out)["result"] == PAIR


def test_the_reason_for_a_missing_result_is_not_taken_for_a_stamped_result():
    assert unstamp_result({"$unkept": "too large"}) == {"$unkept": "too large"}
