"""What the pages show while jobs keep failing."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.alerts.incidents import _redacted
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.schema.gate_names import gate_label
from django_pgjobs.store.monitoring.lists import list_tenants
from tests import factories
from tests.admin.conftest import url


def test_a_tenant_with_only_retrying_jobs_is_listed(viewer):
    for _ in range(2):
        factories.failed_job(tenant_id=7)
    factories.scheduled_job(tenant_id=8)

    page = viewer.get(url("tenantconfig"))

    assert [(one.row.tenant_id, one.row.retrying) for one in page.context["tenants"]] == [(7, 2)]
    assert '?status=failed&amp;tenant=7">2</a>' in page.text


def test_a_count_of_retrying_jobs_says_if_it_is_cut(connection):
    for _ in range(3):
        factories.failed_job(tenant_id=7)

    (row,) = list_tenants(connection, get_settings(), waiting=2)

    assert (row.retrying, row.has_more_retrying) == (2, True)
    assert list_tenants(connection, get_settings()) == []


def test_the_timeline_states_a_repeated_error_once(operator):
    job = factories.failed_job(created_at=factories.server_now() - timedelta(hours=1))
    for claim, message in enumerate(["old", "Asia", "Asia", "Asia"], 1):
        error = {"error_class": "KeyError", "error_message": message}
        factories.JobAttemptFactory(job_id=job.pk, claim=claim, **error)

    timeline = operator.get(url("activejob", "change", job.pk)).text.partition('id="attempts"')[2]

    assert [timeline.count(text) for text in (": old", ": Asia", "Same error")] == [1, 1, 2]


@pytest.mark.parametrize(
    ("name", "label"),
    [
        ('outbox/"customers","localhost"', "outbox (customers, localhost)"),
        ('outbox/"kafka",null', "outbox (kafka)"),
        ('breaker api/tenant 7,"eu"', "breaker api (tenant 7, eu)"),
        ("django_pgjobs.mail/null", "django_pgjobs.mail"),
        ("api/v2", "api/v2"),
        ('group 7/"a"', 'group 7/"a"'),
    ],
)
def test_a_key_is_written_without_json(name, label):
    assert gate_label(name) == label


@pytest.mark.parametrize(
    ("name", "shown", "alerted"),
    [('bank/"is"', "bank (is)", "bank …"), ("bank/77", "bank/77", "bank/…")],
)
def test_a_problem_names_the_key_and_its_alert_does_not(connection, name, shown, alerted):
    factories.BreakerFactory(name="bank")
    factories.BreakerFactory(name=name, keyed_by="bank", job_names=[], state="open")

    problems = read_health_data(connection, get_settings()).problems
    (problem,) = (one for one in problems if one.kind is Kind.BREAKER)

    assert (problem.text, problem.name) == (f"Breaker '{shown}' is open.", name)
    assert _redacted(problem)[0] == f"Breaker '{alerted}' is open."
