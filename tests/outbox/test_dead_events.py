"""The site's own dead events among those of customers: finding them, and redriving only them."""

from __future__ import annotations

import pytest
from django.urls import reverse

from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import UnsuccessfulFilter
from django_pgjobs.operations.bulk import requests
from django_pgjobs.states import EVENT_JOBS, EXPIRED_FINGERPRINT, FOR_CUSTOMER
from django_pgjobs.store.monitoring.server import read_statement_timeout
from tests import factories
from tests.monitoring.backlogs import problems_of, site

__all__ = ["site"]

CUSTOMERS = {"data": {FOR_CUSTOMER: True}}


def died_of_age(error_class="a.Down", meta=None):
    event = factories.dead_job(
        job_name=EVENT_JOBS[0], fingerprint=EXPIRED_FINGERPRINT, error_class=error_class, meta=meta
    )
    return event.pk


@pytest.mark.parametrize("error", ["Down", "Bug"])
def test_the_button_redrives_only_the_events_that_its_problem_counts(admin_client, site, error):
    counted = {
        "Down": {died_of_age(), died_of_age(None)},
        "Bug": {died_of_age("a.Bug", CUSTOMERS | {"own_error": True})},
    }
    died_of_age(meta=CUSTOMERS)
    died_of_age(None, CUSTOMERS)
    shown = admin_client.get(reverse("admin:app_list", args=["django_pgjobs"])).context["problems"]
    (url,) = [fix.url for problem, fix in shown if error in problem.text]

    confirmation = admin_client.get(url).context
    admin_client.post(confirmation["address"], {"reason": "Fixed", "pace": "all"})

    assert confirmation["seen"].count == len(counted[error])
    assert set(ActiveJob.objects.values_list("pk", flat=True)) == counted[error]


@pytest.mark.parametrize(
    ("act", "fields", "jobs"),
    [
        ("redrive", {"fingerprint": EXPIRED_FINGERPRINT}, 1),
        ("redrive", {"fault": "site"}, 11),
        # By id, it would also purge a job that has been redriven since.
        ("purge", {"fault": "site"}, 1),
    ],
)
def test_other_actions_store_their_filter(db, monkeypatch, act, fields, jobs):
    monkeypatch.setattr("django_pgjobs.operations.filters.EXAMINED_AT_MOST", 1)
    for _ in range(jobs):
        died_of_age()

    action = requests.ask(None, act, UnsuccessfulFilter(**fields), total=jobs)

    assert action.wanted == {"filter": "unsuccessful", "status": "dead", **fields}


@pytest.mark.parametrize(("name", "value"), [("fault", "theirs"), ("error_classes", "")])
def test_an_invalid_filter_is_rejected(name, value):
    with pytest.raises(OperationError, match=name):
        UnsuccessfulFilter(**{name: value})


@pytest.fixture
def _low_bounds(monkeypatch):
    monkeypatch.setattr("django_pgjobs.monitoring.status.health.COUNT_AT_MOST", 3)
    monkeypatch.setattr("django_pgjobs.store.monitoring.errors.DEAD_EXAMINED", 15)


def bury_own_jobs(customers):
    """Create two of the site's dead jobs, with customers' dead events before and after them."""
    for position in range(2 * customers):
        if position == customers:
            factories.dead_job(job_name="pay", fingerprint="f")
            died_of_age()
        died_of_age(meta=CUSTOMERS)


@pytest.mark.usefixtures("_low_bounds")
@pytest.mark.parametrize("customers", [5, 20])
def test_customers_dead_events_hide_nothing(site, customers):
    bury_own_jobs(customers)

    keys = {problem.key for problem in problems_of(site)}

    assert keys == {"error:pay:f", f"error:{EVENT_JOBS[0]}:expired"}


@pytest.mark.usefixtures("_low_bounds")
def test_many_dead_events_of_customers_are_no_problem(site):
    for _ in range(20):
        died_of_age(meta=CUSTOMERS)

    with site.transaction():
        timeout = read_statement_timeout(site)
        assert problems_of(site) == []
        assert read_statement_timeout(site) == timeout


@pytest.mark.usefixtures("_low_bounds")
def test_a_search_that_times_out_is_reported(site, monkeypatch):
    bury_own_jobs(20)
    monkeypatch.setattr("django_pgjobs.store.monitoring.errors._SEARCH_TIMEOUT", "200ms")

    with site.transaction(force_rollback=True):
        # The policy stalls only the statements that have this timeout.
        site.execute(
            "ALTER TABLE jobs_completed ENABLE ROW LEVEL SECURITY; "
            "CREATE POLICY stall ON jobs_completed "
            "USING (current_setting('statement_timeout') <> '200ms' OR pg_sleep(10) IS NULL); "
            "SET LOCAL ROLE pg_read_all_data"
        )
        keys = {problem.key for problem in problems_of(site) if problem.kind == "dead_jobs"}

    assert keys == {"error:pay:f", "dead_jobs:unchecked"}
