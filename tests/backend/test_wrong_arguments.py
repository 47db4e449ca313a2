"""Arguments that a task can't take are reported when it is enqueued."""

from __future__ import annotations

from functools import wraps

import pytest
from django.core.management.base import CommandError

from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.app.tasks import echo, task
from tests.backend.options import set_options
from tests.backend.shop_tasks import audit, export, nudge
from tests.management.calls import run

pytestmark = pytest.mark.django_db


def with_client(function):
    return wraps(function)(lambda *args, **kwargs: function("client", *args, **kwargs))


@task
@with_client
def ping(client):
    return client


@task(takes_context=True)
def tidy(context, days=7):
    return days


@pytest.fixture(autouse=True)
def fresh_definitions(settings):
    set_options(settings, {})
    for declared in (audit, echo, export, nudge, ping, tidy):
        declared.get_backend().validate_task(declared)


def warnings(caplog):
    return [record.message for record in caplog.records if record.name == "django_pgjobs.backend"]


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ([], "'user_id'"),
        (["args=[]"], "'user_id'"),
        (["args=[1, 2, 3, 4]"], "too many"),
        (['kwargs={"user": 1}'], "Did you mean 'user_id'"),
        (["args=[1]", 'kwargs={"user_id": 1}'], "multiple values"),
    ],
)
def test_the_command_refuses_a_task_that_can_only_fail(arguments, named):
    with pytest.raises(CommandError, match=named):
        run("pgjobs_enqueue", export.module_path, *arguments)

    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize(("declared", "result"), [(ping, "client"), (tidy, 7), (echo, [[], {}])])
def test_the_command_enqueues_a_task_that_needs_no_arguments(declared, result):
    run("pgjobs_enqueue", declared.module_path)

    assert [job.result for job in run_jobs()] == [result]


def test_enqueue_logs_once_for_each_task_and_shows_no_value(caplog):
    export.enqueue(user="secret")
    export.enqueue()
    nudge.enqueue(1)

    first, second = warnings(caplog)
    assert "Did you mean 'user_id'" in first
    assert "secret" not in first
    assert "'order_id'" in second.partition("missing")[2]
    assert ActiveJob.objects.count() == 3


def test_calls_that_fit_are_not_logged(caplog, settings):
    settings.DEBUG = True
    export.enqueue(1, kind="pdf")
    audit.enqueue(1)
    ping.enqueue()

    assert len(run_jobs()) == 3
    assert warnings(caplog) == []


@pytest.mark.parametrize("debug", [True, False])
def test_in_development_a_worker_suggests_a_restart(caplog, settings, debug):
    settings.DEBUG = debug
    export.enqueue(1, added="later")

    (attempt,) = run_jobs(raise_errors=False)

    assert isinstance(attempt.error, TypeError)
    assert ("--reload" in caplog.text) is debug
