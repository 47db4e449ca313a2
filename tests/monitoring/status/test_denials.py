"""Jobs that keep getting no connection or no process are one problem. A brief refusal is none."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.handler.denials import (
    NoChildProcess,
    PasswordRejected,
    TooManyConnections,
)
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.operations import set_target
from tests import factories
from tests.monitoring import backlogs as rows
from tests.monitoring.alerts.watching import alerts_within
from tests.monitoring.backlogs import SECOND, ago, denied, site, tree_of

__all__ = ["site"]

EVERY_DENIAL = pytest.mark.parametrize("denial", [PasswordRejected, NoChildProcess])


@pytest.mark.quick
def test_all_names_and_causes_share_one_alert_without_the_servers_message(site):
    denied(TooManyConnections, seconds_ago=(200, 100, 10), job_name="tests.mail")
    latest = denied(PasswordRejected, seconds_ago=[0], job_name="tests.sync")

    (alert,) = [one for one in alerts_within(60, site) if one.kind != "partitions"]

    assert (alert.kind, alert.is_error) == ("no_connection", True)
    assert alert.text.startswith("2 jobs")
    assert f"#{latest.pk} " in alert.text
    assert "password" in alert.detail
    assert "secret" not in alert.text + alert.detail


@EVERY_DENIAL
@pytest.mark.parametrize(
    "seconds_ago",
    [(130, 60, 30, 0), (200, 0), (600, 400, 130)],
    ids=["brief", "only twice", "over"],
)
def test_these_denials_are_no_problem(site, denial, seconds_ago):
    denied(denial, seconds_ago=seconds_ago)

    assert tree_of(site) == []


@pytest.mark.parametrize(("target", "seconds"), [(30, 16), (3600, 151)])
def test_half_of_the_target_or_of_its_default_is_enough(site, target, seconds):
    set_target("default", target * SECOND)
    denied(PasswordRejected, seconds_ago=(seconds, 5, 0))

    assert tree_of(site) == [("no_connection", [])]


@pytest.mark.parametrize(("claim", "error"), [(2, None), (2, "KeyError"), (4, "KeyError")])
def test_any_other_attempt_ends_the_streak(site, claim, error):
    denied(PasswordRejected, seconds_ago=(300, 200, 10, 0))
    JobAttempt.objects.filter(claim=claim).update(error_class=error)

    assert tree_of(site) == []


@pytest.mark.parametrize("cause", ["breaker", "exhausted"])
def test_other_free_retries_are_not_denials(site, cause):
    denied(ConnectionError, seconds_ago=range(300, -1, -20), meta={"outages": {cause: 16}})

    assert tree_of(site) == []


def test_jobs_that_are_denied_in_turn_count_together_until_one_succeeds(site):
    for seconds in (200, 100, 0):
        denied(TooManyConnections, seconds_ago=[seconds])
    assert tree_of(site) == [("no_connection", [])]

    rows.took(SECOND, finished=50 * SECOND, job_name=ActiveJob.objects.first().job_name)
    assert tree_of(site) == []


def test_a_job_that_keeps_being_denied_is_reported_although_others_succeed(site):
    rows.took(SECOND, finished=SECOND, job_name=denied(TooManyConnections).job_name)

    assert tree_of(site) == [("no_connection", [])]


def test_a_job_that_has_started_since_is_not_counted(site):
    running = rows.running_for(130 * SECOND)
    JobAttempt.objects.filter(job_id=denied(PasswordRejected).pk).update(job_id=running.pk)

    assert tree_of(site) == []


@EVERY_DENIAL
def test_a_late_queue_is_a_symptom(site, denial):
    denied(denial)
    factories.pending_job(scheduled_at=ago())

    assert [symptoms for _, symptoms in tree_of(site)] == [["late_queue"]]


def test_a_brief_refusal_does_not_explain_a_backlog(site):
    denied(PasswordRejected, seconds_ago=[0])
    factories.pending_job(scheduled_at=ago())

    assert tree_of(site) == [("late_queue", [])]


def test_a_job_that_waits_for_a_process_is_not_said_to_be_running(site):
    set_target("default", 10 * SECOND)
    rows.running_for(25 * SECOND, job_name=denied(NoChildProcess, seconds_ago=[30]).job_name)

    assert tree_of(site) == [("no_child_process", [])]


def test_a_job_that_hangs_elsewhere_is_still_reported(site):
    rows.running_for(timedelta(hours=1), job_name=denied(NoChildProcess).job_name)

    assert {kind for kind, _ in tree_of(site)} == {"no_child_process", "long_running"}
