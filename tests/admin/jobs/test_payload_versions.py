"""Copied arguments keep their meaning: an older payload version is upcast exactly once."""

from __future__ import annotations

import pytest

from django_pgjobs import job
from django_pgjobs.exceptions import InvalidHandler, OperationError
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.operations.actions.schedules import run_schedule
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.admin.conftest import change_schedule, noop, url

pytestmark = pytest.mark.django_db

IN_EUROS = {"job_name": "charge", "payload": {"amount": 5}, "payload_version": 1}


@pytest.fixture(autouse=True)
def charge(definitions):
    def to_cents(arguments, version):
        return {"amount": arguments["amount"] * 100}

    @job(name="charge", payload_version=2, upcast=to_cents)
    def charge(amount: int) -> int:
        return amount

    return charge


@pytest.mark.slow
def test_a_clone_of_an_older_job(operator):
    dead = factories.dead_job(**IN_EUROS)

    form = operator.get(url("completedjob", "act-clone", dead.pk)).context["form"]
    clone(None, dead.pk)

    assert form["amount"].value() == "500"
    assert [run.result for run in run_jobs()] == [500]


def test_an_older_schedule_that_is_changed(operator):
    schedule = factories.CronScheduleFactory(**IN_EUROS)

    assert change_schedule(operator, schedule, tenant_id=7).status_code == 302
    run_schedule(None, schedule.pk)

    assert [run.result for run in run_jobs()] == [500]


@pytest.mark.slow
@pytest.mark.parametrize("fields", [{"payload_version": 3}, {"payload": {}}])
def test_what_cannot_be_upcast_is_not_copied(operator, fields):
    dead = factories.dead_job(**IN_EUROS | fields)
    schedule = factories.CronScheduleFactory(**IN_EUROS | fields)

    with pytest.raises(OperationError, match="version"):
        clone(None, dead.pk)
    assert "version" in str(change_schedule(operator, schedule, tenant_id=7).context["errors"])
    assert operator.get(url("completedjob", "change", dead.pk)).status_code == 200


def test_a_job_that_upcasts_cannot_get_the_arguments_of_another(charge):
    with pytest.raises(InvalidHandler, match="upcast"):
        job(on_failure=charge)(noop)
