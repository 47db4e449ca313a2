"""In development, a worker that may have started before an edit says so."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db


def nothing():
    pass


@pytest.mark.parametrize("debug", [True, False])
@pytest.mark.parametrize("edit", [{"job_name": "shop.jobs.added"}, {"payload": {"added": 1}}])
def test_a_new_job_or_parameter_suggests_a_restart(declare, settings, caplog, edit, debug):
    settings.DEBUG = debug
    declare(nothing).enqueue()
    ActiveJob.objects.update(**edit)

    run_jobs(raise_errors=False)

    assert ("--reload" in caplog.text) is debug
    assert ("--reload" in JobAttempt.objects.get().error_message) is debug


def test_a_type_error_of_the_handler_does_not(declare, settings, caplog):
    settings.DEBUG = True

    @declare
    def add():
        return "1" + 1

    add.enqueue()
    run_jobs(raise_errors=False)

    assert "--reload" not in caplog.text + JobAttempt.objects.get().error_message
