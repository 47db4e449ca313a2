"""What operators are told about a schedule's runs that wait for each other, or don't."""

from __future__ import annotations

from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import call_command
from django.urls import reverse

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.status.health import read_problems_of_tenants
from django_pgjobs.schema.gate_names import schedule_gate
from tests import factories
from tests.monitoring.backlogs import (
    ago,
    blocked,
    failing,
    health_of,
    hold_limit,
    problems_of,
    running_for,
    site,
)

__all__ = ["site"]

SECOND = timedelta(seconds=1)
WARNING = "can overlap"


def nothing():
    pass


def invoices(**fields):
    later = ago(-timedelta(hours=1))
    return factories.CronScheduleFactory(
        name="invoices", job_name="tests.noop", next_run_at=later, **fields
    )


def test_a_schedule_that_cannot_keep_up_is_no_limit(site):
    gate = schedule_gate(0, invoices(one_at_a_time=True).pk)
    hold_limit(site, gate, holder := running_for(SECOND))
    waiting = blocked(gate, due=SECOND)
    assert problems_of(site) == []

    blocked(gate)

    (problem,) = problems_of(site)
    assert (problem.subject, problem.name, problem.size) == ("schedule", "invoices", 2)
    assert "overlap" in problem.detail
    assert health_of(site).waiting == {}
    call_command("pgjobs_why", waiting.pk, stdout=(out := StringIO()))
    assert f"#{holder.pk}" in out.getvalue()
    assert "limit" not in f"{problem} {out.getvalue()}".lower()


@pytest.mark.parametrize(
    ("fields", "runs", "warns"),
    [
        ({}, 2, True),
        ({}, 1, False),
        ({"one_at_a_time": True}, 2, False),
        ({"overlap": "skip"}, 2, False),
    ],
)
@pytest.mark.parametrize("is_dead", [False, True])
def test_the_advice_to_retry_warns_where_runs_can_overlap(site, fields, runs, warns, is_dead):
    invoices(tenant_id=7, **fields)
    for _ in range(runs):
        if is_dead:
            factories.completed_job(status="dead", tenant_id=7, fingerprint="f")
        else:
            failing(attempts=4, tenant_id=7)

    problems = [*problems_of(site), *read_problems_of_tenants(site, get_settings(), [7])]

    assert [WARNING in problem.detail for problem in problems] == [warns, warns]


@pytest.mark.django_db
@pytest.mark.parametrize("action", ["redrive", "reschedule"])
@pytest.mark.parametrize(
    "case",
    [
        ({}, [1, 1], {}, True),
        ({}, [1, 2], {}, False),
        ({}, [1, 1], {"concurrency": 1}, False),
        ({"exclusive": 1}, [1, 1], {}, False),
    ],
)
def test_commands_and_confirmations_warn(admin_client, declare, action, case):
    meta, tenants, options, warns = case
    declare(name="invoices", **options)(nothing)
    fields = {"job_name": "invoices", "meta": {"schedule": "invoices", **meta}}
    for tenant in tenants:
        if action == "redrive":
            factories.completed_job(status="dead", tenant_id=tenant, **fields)
        else:
            failing(attempts=1, tenant_id=tenant, **fields)
    model = "completedjob" if action == "redrive" else "activejob"
    query = {"job": "invoices", "status": "dead" if action == "redrive" else "failed"}

    page = admin_client.get(reverse(f"admin:django_pgjobs_{model}_{action}"), query)
    call_command(f"pgjobs_{action}", "--job", "invoices", stderr=(errors := StringIO()))

    assert (WARNING in page.text, WARNING in errors.getvalue()) == (warns, warns)
