"""Checks, reports and lookups leave a Celery app as it is, and don't run its startup code."""

from __future__ import annotations

import pytest
from celery import Celery
from kombu import Queue

from django_pgjobs.celery.loading import TRANSPORT
from django_pgjobs.celery.moving.checks import list_problems, list_worker_problems
from django_pgjobs.celery.moving.differences import compare_app, compare_tasks
from tests.projects import SETTINGS, run

__all__ = ["run"]

APP = """
    from celery import Celery, signals

    app = Celery("shop", broker="pgjobs://", include=["shop.listed"])
    app.autodiscover_tasks(related_name="chores")

    @signals.import_modules.connect
    def prepare(**kwargs):
        print("prepared")
        from . import plugin
"""
TASK = """
    from celery import shared_task

    @shared_task
    def work(email): pass
"""
START = """
    import django, io
    django.setup()
    from django.core.checks import run_checks
    from django.core.management import CommandError, call_command
    from django_pgjobs.definitions.registry import registry
    from shop import app

    def check(**options):
        print(*(one.id for one in run_checks(**options) if one.id.startswith("pgjobs")))
"""


def work():
    pass


@pytest.fixture
def app(settings, monkeypatch):
    app = Celery(set_as_current=False, fixups=[])
    app.conf.update(broker_transport=TRANSPORT, task_routes={"routed": "mail"})
    app.task(name="routed", shared=False)(work)
    app.task(name="declared", shared=False, queue="gpu")(work)
    monkeypatch.setitem(globals(), "INSPECTED", app)
    settings.PGJOBS = {"CELERY_APP": f"{__name__}.INSPECTED"}
    return app


def inspect(app):
    list_problems()
    list_worker_problems(app)
    list(compare_app(app))
    queues = {task.name: task.queue for task in compare_tasks(app)}
    assert (queues["routed"], queues["declared"]) == ("mail", "gpu")


def test_routed_queues_are_not_added_to_those_that_a_worker_consumes_and_purges(app):
    queues = app.amqp.router.queues

    inspect(app)

    assert list(queues.consume_from) == list(queues) == ["celery"]


def test_queues_and_routes_can_still_be_configured(app):
    inspect(app)

    app.conf.task_queues, app.conf.task_routes = [Queue("late")], {"routed": "late"}

    assert list(app.amqp.queues) == ["late"]
    assert app.amqp.router.route({}, "routed")["queue"].name == "late"


@pytest.fixture
def in_project(run):
    def in_project(program, **changes):
        modules = {"package": APP, "listed": TASK, "chores": TASK, "plugin": TASK} | changes
        return run(START + program, SETTINGS, **modules)

    return in_project


@pytest.mark.slow
def test_only_deployment_checks_and_workers_need_the_libraries_of_tasks(in_project):
    program = """
    check()
    print(app.finalized)
    check(include_deployment_checks=True)
    try:
        call_command("pgjobs_worker", skip_checks=False)
    except CommandError as error:
        print("pgjobs.E040" in str(error))
    """

    output = in_project(program, listed="import a_library_that_only_workers_have")

    assert output == ["False", "pgjobs.E040", "prepared", "True"]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "action", ["Worker(options, registry)", "task_parameter_names('unknown')"]
)
def test_only_workers_and_erasure_run_the_receivers_of_import_modules(in_project, action):
    program = f"""
    from django_pgjobs.operations.privacy.task_search import task_parameter_names
    from django_pgjobs.conf import get_settings
    from django_pgjobs.worker.options import WorkerOptions
    from django_pgjobs.worker.worker import Worker

    options = WorkerOptions(
        queues=None, is_strict=False, concurrency=1, async_concurrency=1, settings=get_settings()
    )
    check(include_deployment_checks=True)
    call_command("pgjobs_celery_report", stdout=io.StringIO())
    print(*sorted(name for name in registry.names if name.startswith("shop")))
    {action}, {action}
    print("shop.plugin.work" in registry)
    """

    assert in_project(program) == ["shop.chores.work", "shop.listed.work", "prepared", "True"]


@pytest.mark.exhaustive
def test_deployment_checks_add_the_problems_of_tasks(in_project):
    program = """
    app.conf.task_protocol = 1
    check(include_deployment_checks=True)
    """

    output = in_project(
        program, chores=TASK.replace("@shared_task", "@shared_task(rate_limit='x')")
    )

    assert sorted(output) == ["pgjobs.E041", "pgjobs.E042"]
