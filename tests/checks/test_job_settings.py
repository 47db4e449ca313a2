"""The checks of retentions against ``unique_for``, and of the job names in settings."""

from __future__ import annotations

import pytest
from django.core.checks import run_checks

from django_pgjobs.checks.job_settings import (
    check_names,
    check_names_of_tasks,
    check_unique_periods,
)
from django_pgjobs.states import EVENT_JOBS
from tests.projects import JOBS, SETTINGS, run

__all__ = ["run"]

NAME = "shop.jobs.warn_of_stock"


@pytest.fixture(autouse=True)
def warn_of_stock(declare):
    @declare(name=NAME, former_names=["shop.jobs.alarm"], queue="warnings", unique_for="1 day")
    def warn_of_stock(product): ...


def periods():
    return [one.msg for one in check_unique_periods() if NAME in one.obj]


@pytest.mark.parametrize(
    ("key", "name"),
    [
        ("HISTORY_RETENTION", None),
        ("QUEUE_RETENTION", "warnings"),
        ("JOB_RETENTION", NAME),
        ("SUCCESS_RETENTION", NAME),
        ("SUCCESS_RETENTION", None),
    ],
)
@pytest.mark.parametrize(("time", "count"), [("23 hours", 1), ("1 day", 0)])
def test_a_retention_must_cover_unique_for(settings, key, name, time, count):
    settings.PGJOBS = {key: {name: time} if name else time}

    assert [key in message for message in periods()] == [True] * count


def test_the_retentions_of_other_jobs_do_not_count(settings):
    settings.PGJOBS = {
        "HISTORY_RETENTION": None,
        "QUEUE_RETENTION": {"default": "1 hour"},
        "JOB_RETENTION": {"shop.jobs.poll": "1 hour"},
        "SUCCESS_RETENTION": {"shop.jobs.poll": "1 hour"},
    }

    assert periods() == []


def mistakes():
    return [*check_names(), *check_names_of_tasks()]


@pytest.mark.parametrize(
    "key", ["JOB_RETENTION", "SUCCESS_RETENTION", "EXPECTED_WAITS", "EXPECTED_CANCELLATIONS"]
)
@pytest.mark.parametrize("name", ["warn_of_stock", "shop.jobs.warn_of_stok", "shop.jobs.alarm"])
def test_a_name_that_no_new_job_has_gets_the_nearest_one(settings, key, name):
    settings.PGJOBS = {key: {name: "1 day"} if "RETENTION" in key else [name]}

    (warning,) = mistakes()

    assert not warning.is_serious()
    assert key in warning.msg
    assert repr(name) in warning.msg
    assert repr(NAME) in warning.hint


@pytest.mark.parametrize("key", ["QUEUE_RETENTION", "JOB_RETENTION", "SUCCESS_RETENTION"])
@pytest.mark.parametrize("name", ["*", "shop.jobs.*"])
def test_a_pattern_is_reported_once(settings, key, name):
    settings.PGJOBS = {key: {name: "1 day"}}

    (warning,) = mistakes()

    assert ("one duration" in warning.hint) == (key == "SUCCESS_RETENTION")


@pytest.mark.parametrize(
    "names",
    [[NAME], [NAME, "shop.jobs.alarm"], EVENT_JOBS, ["django_pgjobs.mail.send_email"]],
)
def test_full_names_are_accepted(settings, names):
    settings.PGJOBS = {"JOB_RETENTION": dict.fromkeys(names, "1 day")}

    assert mistakes() == []


@pytest.mark.parametrize(("queue", "count"), [("warnigns", 1), ("warnings", 0), ("adhoc", 0)])
def test_only_a_misspelled_queue_is_reported(settings, queue, count):
    settings.PGJOBS = {"QUEUE_RETENTION": {queue: "1 day"}}

    assert ["'warnings'" in one.hint for one in mistakes()] == [True] * count


def test_an_invalid_setting_is_left_to_its_own_check(settings):
    settings.PGJOBS = {"JOB_RETENTION": "1 day"}

    assert mistakes() + periods() == []
    assert "pgjobs.E001" in [one.id for one in run_checks()]


CHECK = """
    import logging, re, sys, django
    logging.disable()
    django.setup()
    from django.core.checks import run_checks

    for deploy in (False, True):
        found = [str(one) for one in run_checks(include_deployment_checks=deploy)]
        names = re.findall("pgjobs.W022.*? lists '(.*?)'", " ".join(found))
        print(",".join(sorted(names)) or "-", "shop.tasks" in sys.modules)
"""


def expecting(*names, **others):
    return f"{SETTINGS}\n    PGJOBS = { ({'EXPECTED_WAITS': names, **others})!r}\n"


TASK = """
    try:
        from django.tasks import task
    except ImportError:
        from django_tasks import task

    @task
    def remind(): ...
"""


@pytest.mark.slow
def test_a_project_without_tasks_modules_needs_no_deploy_check(run):
    settings = expecting("shop.jobs.send", "shop.reminders.remind", "shop.gone")

    assert run(CHECK, settings, jobs=JOBS, reminders=TASK) == ["shop.gone", "False"] * 2


@pytest.mark.slow
def test_tasks_modules_are_imported_only_for_a_deploy_check(run):
    tasks = f"""{TASK}
    from django_pgjobs import commands
    commands.schedule_command("clearsessions", every="1 day")
    """
    settings = expecting("*", "shop.tasks.remind", "manage.clearsessions", "clearsessions")

    assert run(CHECK, settings, tasks=tasks) == ["*", "False", "*,clearsessions", "True"]


@pytest.mark.slow
def test_a_module_that_cannot_be_imported_may_have_any_job(run):
    settings = expecting("shop.tasks.train", "chosen.name", "send")

    shown = run(CHECK, settings, jobs=JOBS, tasks="import a_library_of_the_workers")

    assert shown == ["-", "False", "send", "False"]


CELERY = """
    from celery import Celery, signals

    app = Celery(broker="pgjobs://")
    app.autodiscover_tasks(["shop"])

    @signals.import_modules.connect
    def load_plugins(**kwargs):
        app.task(name="shop.plugin")(lambda: None)
"""
CELERY_TASKS = """
    from celery import shared_task

    @shared_task
    def sync(): ...

    @shared_task(name="shop.chosen")
    def chosen(): ...
"""


@pytest.mark.slow
def test_celery_tasks_are_known_even_if_only_workers_load_them(run):
    pytest.importorskip("celery")
    names = ("shop.tasks.sync", "shop.chosen", "shop.plugin", "sync", "shop.tasks.snyc")
    settings = expecting(*names, CELERY_APP="shop.celery.app")

    shown = run(CHECK, settings, celery=CELERY, tasks=CELERY_TASKS)

    assert shown == ["-", "False", "shop.tasks.snyc,sync", "True"]


@pytest.mark.slow
def test_unique_for_is_found_in_a_tasks_module(run):
    program = """
        import django
        django.setup()
        from django.core.checks import run_checks
        print(*(one.id for one in run_checks()))
    """
    tasks = JOBS.replace("@job", "@job(unique_for='91 days')")

    assert "pgjobs.E021" in run(program, tasks=tasks)
