"""Limits and circuit breakers read the upcast arguments of jobs with an older payload version."""

from __future__ import annotations

import pytest

from django_pgjobs import Breaker, Limit
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.unblocker import StrayFinder
from tests.worker.turns import Turns


def upcast(arguments, version):
    return {"customer": arguments["client"], "tokens": arguments["words"] * 2, "other": object()}


@pytest.fixture
def ask(declare):
    @declare(
        payload_version=2,
        upcast=upcast,
        limits=Limit("api", per_day=10, by="customer", cost="tokens"),
        breaker=Breaker("api", by="customer"),
    )
    def ask(customer: int, tokens: int, other=None): ...

    return ask


def enqueue_old(ask, **payload):
    job = ask.enqueue(0, 0)
    ActiveJob.objects.filter(pk=job.id).update(payload=payload, payload_version=1)
    return job


def test_old_and_new_jobs_share_keys_and_costs(connection, ask):
    ask.enqueue(7, 6)
    blocked = enqueue_old(ask, client=7, words=3)
    enqueue_old(ask, client=8, words=3)

    run_jobs()
    StrayFinder(registry).look(connection)

    assert list(ActiveJob.objects.values_list("id", "held_by")) == [(blocked.id, "limit api/7")]


def test_old_and_new_jobs_share_a_breaker(connection, ask):
    enqueue_old(ask, client=7, words=1)

    (job,) = Turns(connection, registry).begin()

    assert job.breaker == "api/7"


def test_an_upcast_that_raises_fails_only_its_job(db, ask):
    enqueue_old(ask)
    ask.enqueue(7, 1)

    assert [run.job.status for run in run_jobs(raise_errors=False)] == ["failed", "completed"]
