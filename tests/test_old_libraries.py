"""Another package may install an optional library in a version that is too old for our extra.

Each test is skipped unless such a version is installed, as ``tox run -e py311-lowest`` does.
"""

from __future__ import annotations

from importlib.metadata import distributions

import pytest
from packaging.version import Version

from tests.projects import JOBS, SETTINGS, run

__all__ = ["run"]

pytestmark = pytest.mark.slow

START = """
    import logging, sys, warnings
    warnings.simplefilter("ignore")
    logging.basicConfig(stream=sys.stdout)
    import django
    django.setup()
    from django.core.checks import run_checks
    from django_pgjobs.definitions.registry import registry
    print(*(problem.id for problem in run_checks()), *registry.names)
"""
OTHER_BACKEND = SETTINGS.replace(
    "django_pgjobs.backend.PgJobsBackend", "django_tasks.backends.immediate.ImmediateBackend"
)


def older(name, version):
    is_older = any(Version(one.version) < Version(version) for one in distributions(name=name))
    return pytest.mark.skipif(not is_older, reason=f"Needs {name} before {version}.")


@older("django-tasks", "0.12")
def test_another_tasks_backend_is_left_alone(run):
    assert run(START, OTHER_BACKEND, jobs=JOBS) == ["shop.jobs.send"]


@older("django-tasks", "0.12")
def test_our_tasks_backend_names_the_version_that_it_needs(run):
    program = """
    from django.core.exceptions import ImproperlyConfigured
    from django_tasks import task
    try:
        task()(django.setup)
    except ImproperlyConfigured as error:
        print("0.12" in str(error))
    """

    assert run(START + program) == ["pgjobs.W008", "True"]


@older("celery", "5.3")
def test_a_celery_app_with_a_broker_is_left_alone(run):
    app = "from celery import Celery; app = Celery(broker='memory://')"

    assert run(START, f"{SETTINGS}    del TASKS", package=app, jobs=JOBS) == ["shop.jobs.send"]


@older("sentry-sdk", "2")
def test_a_deployment_check_says_that_the_sentry_integration_is_off(run):
    program = START.replace("run_checks()", "run_checks(include_deployment_checks=True)")

    assert "pgjobs.W009" in run(program, package="import sentry_sdk")
    assert "pgjobs.W009" not in run(program)
