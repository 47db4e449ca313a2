"""Imports: when modules are imported, and their side effects. Each in a process of its own."""

from __future__ import annotations

import textwrap
from pathlib import Path

import pytest

from django_pgjobs.utils.deferred import DEFERRED
from tests.projects import JOBS, SETTINGS, SHOW, run
from tests.settings import TASKS_FRAMEWORK

__all__ = ["run"]

ROOT = Path(__file__).parent.parent

pytestmark = pytest.mark.slow


def test_the_jobs_of_an_app_are_found(run):
    assert run(SHOW, jobs=JOBS) == ["shop.jobs.send"]


def test_a_job_may_be_declared_before_apps_are_ready(run):
    models = """
        from django.db import models
        from django_pgjobs import job

        class Order(models.Model):
            class Meta:
                app_label = "shop"

        @job
        def pay(order_id: int) -> None:
            pass
    """

    # Its app comes before ours, so its models are imported before ours too.
    assert run(SHOW, models=models) == ["shop.models.pay"]


def test_a_task_may_be_declared_before_apps_are_ready(run):
    models = f"""
        from {TASKS_FRAMEWORK} import task

        @task
        def pay(order_id: int) -> None:
            pass
    """

    assert run(SHOW, models=models) == ["shop.models.pay"]


def test_django_52_needs_no_backport_of_tasks(run):
    program = "import sys; sys.modules['django_tasks'] = None" + textwrap.dedent(SHOW)

    assert run(program, jobs=JOBS) == ["shop.jobs.send"]


def test_a_job_may_be_declared_in_the_package_of_an_app(run):
    assert run(SHOW, package=JOBS) == ["shop.send"]


def test_a_job_may_be_declared_while_another_app_gets_ready(run):
    apps = """
        from django.apps import AppConfig

        class ShopConfig(AppConfig):
            name = "shop"

            def ready(self):
                from . import tasks
    """

    assert run(SHOW, apps=apps, tasks=JOBS) == ["shop.tasks.send"]


@pytest.mark.parametrize(
    ("work", "expected"),
    [("'ready'", "ready"), ("registry.get('shop.jobs.send').name", "shop.jobs.send")],
)
def test_jobs_are_imported_after_later_apps_unless_one_asks_for_a_job(run, work, expected):
    apps = f"""
        from django.apps import AppConfig
        from django_pgjobs.definitions.registry import registry

        class ShopConfig(AppConfig):
            name = "shop"

            def ready(self):
                print({work})
    """
    settings = f"{SETTINGS}    INSTALLED_APPS.reverse()"

    seen = run(
        "import django; django.setup()", settings, apps=apps, jobs=f"{JOBS}    print('jobs')"
    )

    assert seen == (["ready", "jobs"] if expected == "ready" else ["jobs", expected])


def test_a_job_can_be_sent_to_a_process_pool_executor(run):
    program = """
        from concurrent.futures import ProcessPoolExecutor
        from multiprocessing import get_context
        from shop.jobs import other, send

        with ProcessPoolExecutor(1, get_context("spawn")) as executor:
            print(executor.submit(send, 1).result(), executor.submit(other).result())
    """
    jobs = f"{JOBS}    def plain(): return 7\n    other = job(plain)"

    assert run(program, jobs=jobs) == ["None", "7"]


def test_an_import_needs_no_settings(run):
    program = """
        import os
        del os.environ["DJANGO_SETTINGS_MODULE"]
        import django_pgjobs
        from django.conf import settings
        from django_pgjobs import *

        @job
        def send(): pass

        print(send.name, settings.configured)
    """

    assert run(program) == ["__main__.send", "False"]


def test_a_process_that_enqueues_imports_nothing_that_runs_jobs(run):
    program = """
        import sys
        import django
        django.setup()
        from shop.jobs import send
        send.prepare(1)
        parts = ("worker", "maintenance", "operations", "management", "admin")
        print(*[part for part in parts if f"django_pgjobs.{part}" in sys.modules])
    """

    assert run(program, jobs=JOBS) == []


WITH_ADMIN = f"""{SETTINGS}
    del TASKS
    INSTALLED_APPS += ["django.contrib.admin", "django.contrib.messages"]
    ROOT_URLCONF = "shop.urls"
    TEMPLATES = [{{"BACKEND": "django.template.backends.django.DjangoTemplates"}}]
"""
ADMIN_URLS = """
    from django.contrib import admin
    from django.urls import path

    urlpatterns = [path("admin/", admin.site.urls)]
"""
DEFERRED_MODULES = {
    f"django_pgjobs.{package}.{name}" for package, names in DEFERRED.items() for name in names
}
JOBS_WITH_OPTIONS = f"""{JOBS}
    from django_pgjobs import Backoff, Breaker, JobContext, Limit

    crm = Limit("crm", per_second=5)

    @job(debounce=5, limits=crm, breaker=Breaker("crm"), backoff=Backoff(base=1, cap=60))
    def sync(context: JobContext, order_id: int) -> None:
        pass

    @job(unique_for="1 hour", limits=crm, concurrency=2, on_failure=send)
    def notify(order_id: int) -> None:
        pass

    urgent = send.using(priority=5)
"""
#: Each would slow down the start of every web process, command and test run.
NOT_AT_STARTUP = (
    "celery",
    "croniter",
    "django.tasks.base",
    "django_tasks",
    "django_pgjobs.admin.common.markup",
    "django_pgjobs.admin.confirmations.base",
    "django_pgjobs.admin.jobs.search",
    "django_pgjobs.admin.schedules.forms",
    "django_pgjobs.admin.views",
    "django_pgjobs.operations.bulk",
    "django_pgjobs.operations.actions",
    "django_pgjobs.alerts",
    "django_pgjobs.monitoring.alerts",
    "django_pgjobs.backend",
    "django_pgjobs.maintenance",
    "django_pgjobs.monitoring.database.findings",
    "django_pgjobs.outbox",
    "django_pgjobs.store.monitoring",
    "django_pgjobs.store.sql",
    "django_pgjobs.views",
    "django_pgjobs.worker",
    *sorted(DEFERRED_MODULES),
)


def test_startup_urls_and_checks_import_no_statements_pages_or_unused_features(run):
    program = """
        import sys
        import django
        from django.core.checks import run_checks
        from django.urls import reverse

        django.setup()
        reverse("admin:django_pgjobs_activejob_act-cancel", args=[1])
        run_checks()
        print(*sys.modules)
    """

    imported = run(program, WITH_ADMIN, jobs=JOBS_WITH_OPTIONS, urls=ADMIN_URLS)

    assert {"shop.jobs", "django_pgjobs.templatetags.pgjobs_admin"} <= set(imported)
    assert [name for name in NOT_AT_STARTUP if name in imported] == []


def test_declaring_a_task_imports_no_statements(run):
    jobs = f"""
        from {TASKS_FRAMEWORK} import task

        @task(priority=5)
        def pay(order_id: int) -> None:
            pass
    """

    imported = set(run("import django, sys; django.setup(); print(*sys.modules)", jobs=jobs))

    assert {"shop.jobs", "django_pgjobs.backend"} <= imported
    assert not imported & {"django_pgjobs.store.sql", "django_pgjobs.producer.enqueueing"}


@pytest.mark.parametrize("package", ["worker", "maintenance"])
def test_a_process_that_runs_jobs_or_maintenance_defers_no_import(run, package):
    # Before the setup, as in a worker's child process.
    program = f"""
        import sys
        import django_pgjobs.{package}
        loaded = set(sys.modules)
        from django_pgjobs import *
        assert set(sys.modules) == loaded
        print(*loaded)
    """

    assert DEFERRED_MODULES - set(run(program)) == set()


def test_threads_can_use_the_deferred_modules_for_the_first_time_at_once(run):
    program = """
        import sys
        from concurrent.futures import ThreadPoolExecutor
        from functools import partial
        from threading import Barrier
        import django
        import django_pgjobs

        django.setup()
        from shop.jobs import send, sync

        enqueues = [partial(job.prepare, 1) for job in (send, sync)] * 3
        lookups = [partial(getattr, django_pgjobs, name) for name in django_pgjobs.__all__]
        calls = enqueues + lookups
        barrier = Barrier(len(calls))
        sys.setswitchinterval(1e-5)

        def call(function):
            barrier.wait()
            return function()

        with ThreadPoolExecutor(len(calls)) as executor:
            results = list(executor.map(call, calls))
        print(*[prepared.row.job_name for prepared in results[: len(enqueues)]])
    """

    assert run(program, jobs=JOBS_WITH_OPTIONS) == ["shop.jobs.send", "shop.jobs.sync"] * 3


def test_a_task_is_found_before_its_module_is_imported(run):
    program = """
        import django
        django.setup()
        from django_pgjobs.definitions.registry import registry
        print(registry.load("shop.payments.pay").name)
    """
    payments = f"""
        from {TASKS_FRAMEWORK} import task

        @task
        def pay(order_id: int) -> None:
            pass
    """

    assert run(program, payments=payments) == ["shop.payments.pay"]


def test_getting_ready_needs_no_database(run):
    """No server listens at the address in the settings."""
    program = """
        import django
        django.setup()
        from django.db import connections
        from django_pgjobs.checks import check_settings
        print(len(check_settings()), *[c.alias for c in connections.all() if c.connection])
    """

    assert run(program, jobs=JOBS) == ["0"]


def test_a_project_without_the_admin_has_templates_and_commands(run):
    program = """
        import django
        from django.core.management import get_commands, load_command_class
        from django.template.backends.django import get_installed_libraries

        django.setup()
        for name, app in get_commands().items():
            load_command_class(app, name)
        print(*get_installed_libraries())
    """

    assert "pgjobs" in run(program)
