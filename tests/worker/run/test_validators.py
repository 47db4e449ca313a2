"""Validators that query the database, or that reject what they once accepted."""

from __future__ import annotations

import asyncio
import threading
from dataclasses import dataclass
from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.core.management import call_command
from django.urls import reverse

from django_pgjobs import aget_job, get_job, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.testing import advance, run_jobs
from tests.admin.conftest import VIEW_ALL, client_of, url
from tests.monitoring.backlogs import health_of, problems_of, site
from tests.worker.event_loop import PATIENCE, make_loop

__all__ = ["client_of", "make_loop", "site"]


@dataclass
class Signup:
    name: str

    def __post_init__(self):
        self.validate()

    def validate(self): ...


def reject(signup):
    raise ValueError(f"{signup.name} is taken")


def claim_again(times):
    for _ in range(times):
        advance(timedelta(minutes=11))
        run_jobs(raise_errors=False)


@pytest.mark.quick
@pytest.mark.parametrize("encrypt", [False, True])
def test_a_validator_may_query_on_every_async_path(db, declare, settings, monkeypatch, encrypt):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": encrypt}
    signup = Signup("ann")
    monkeypatch.setattr(Signup, "validate", lambda self: ActiveJob.objects.exists())

    @declare
    async def register(signup: Signup) -> Signup:
        return signup

    @declare
    async def welcome(context) -> list[Signup]:
        (parent,) = await context.aparents()
        awaited = await context.await_for_job("parent", parent.id)
        return [parent.result, awaited.result]

    async def read(job_id):
        return (await aget_job(job_id)).result

    job = welcome.using(after=async_to_sync(register.aenqueue)(signup)).enqueue()
    run_jobs()

    assert async_to_sync(read)(job.id) == [signup, signup]


@pytest.mark.parametrize("source", ["schedule", "upcast"])
def test_a_validator_may_query_when_the_worker_converts_plain_data(
    db, declare, monkeypatch, source
):
    monkeypatch.setattr(Signup, "validate", lambda self: ActiveJob.objects.exists())
    data = {"signup": {"name": "ann"}}

    @declare(payload_version=2, upcast=lambda arguments, version: data)
    async def register(signup: Signup):
        return signup.name

    if source == "schedule":
        operations.put_schedule(register, name="daily", cron="@daily", arguments=data)
        call_command("pgjobs_schedules", "daily", "--run")
        ActiveJob.objects.update(payload=data)
    else:
        register.enqueue(None)
        ActiveJob.objects.update(payload={}, payload_version=1)

    assert [run.result for run in run_jobs()] == ["ann"]


def test_a_cancelled_task_keeps_the_result_that_it_is_validating(make_loop, monkeypatch):
    loop = make_loop()
    signup = Signup("ann")
    tasks = []

    def cancel_task(self):
        is_cancelled = threading.Event()
        loop.pool.call(tasks[0].cancel)
        loop.pool.call(is_cancelled.set)
        assert is_cancelled.wait(PATIENCE)

    async def register() -> Signup:
        tasks.append(asyncio.current_task())
        return signup

    monkeypatch.setattr(Signup, "validate", cancel_task)
    (outcome,) = loop.run(register)

    assert '"ann"' in outcome.result


@pytest.fixture
def register(declare):
    @declare
    def register(signup: Signup | None = None): ...

    return register


@pytest.mark.slow
@pytest.mark.parametrize("max_attempts", [1, 3])
def test_a_rejected_argument_ends_its_job_after_25_free_retries(
    db, register, monkeypatch, max_attempts
):
    grouped = register.using(group="signups", max_attempts=max_attempts)
    job = grouped.enqueue(Signup("ann"))
    following = grouped.enqueue()
    with monkeypatch.context() as deployed:
        deployed.setattr(Signup, "validate", reject)
        ActiveJob.objects.filter(pk=job.id).update(meta={"outages": {"unbuilt": 23}})
        claim_again(2)
        assert ActiveJob.objects.get(pk=job.id).attempt == 0
        claim_again(1)
        assert (job.status, following.status) == ("dead", "completed")

        assert job.redrive()
        claim_again(1)
        assert not get_job(job.id).is_finished
    claim_again(1)

    assert get_job(job.id).status == "completed"


def test_a_renamed_parameter_waits_without_limit(db, register):
    register.enqueue()
    ActiveJob.objects.update(payload={"old": 1}, meta={"outages": {"unbuilt": 25}})
    claim_again(2)

    assert ActiveJob.objects.values_list("claims", "attempt").get() == (2, 0)


@pytest.mark.parametrize("is_from_0_9", [False, True])
def test_health_and_staff_see_no_rejected_value(
    site, register, client_of, monkeypatch, is_from_0_9
):
    job = register.enqueue(Signup("canary"))
    monkeypatch.setattr(Signup, "validate", reject)
    run_jobs(raise_errors=False)
    if is_from_0_9:
        message = "The argument signup cannot be rebuilt: canary is taken"
        JobAttempt.objects.update(error_message=message)

    (problem,) = problems_of(site)
    assert "upcast" in problem.detail
    assert ("argument signup" in problem.detail) is not is_from_0_9
    health = health_of(site)
    assert "canary" not in repr((problem, health.refused, health.as_dict()))
    client = client_of(*VIEW_ALL)
    overview = reverse("admin:app_list", args=["django_pgjobs"])
    for page in (overview, url("activejob"), url("activejob", "change", job.id)):
        response = client.get(page, follow=True)
        assert response.status_code == 200
        assert "canary" not in response.text


def test_health_still_names_an_unexpected_parameter(site, register):
    register.enqueue()
    ActiveJob.objects.update(payload={"old": 1})
    run_jobs(raise_errors=False)

    assert "'old'" in problems_of(site)[0].detail
