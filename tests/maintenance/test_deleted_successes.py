"""Deleting successes early changes no verdict of health checks or redrives."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.maintenance.partitions import HistoryPruner, Partitioner
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.internal import Recovery, RunTime
from django_pgjobs.operations.actions.forecasts import find_started_fallbacks
from django_pgjobs.store.maintenance.deleted_runs import RUN_TIMES_KEPT
from django_pgjobs.store.monitoring.jobs import read_usual_times
from django_pgjobs.store.monitoring.stuck import list_quiet_batches
from django_pgjobs.store.operations.redrives import OutcomeCounts, count_redrive_outcomes
from tests import factories
from tests.monitoring import backlogs
from tests.monitoring.backlogs import ago, running_for, site, took
from tests.store import rows

__all__ = ["site"]

MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
DAY = timedelta(days=1)


def prune(connection, batch_size=1_000):
    pruner = HistoryPruner(queue_retention={}, job_retention={}, success_retention=HOUR)
    return pruner.run_once(connection, batch_size=batch_size).touched


def kinds_after_pruning(connection):
    """Delete all successes, and return the kinds of problems, which that must not change."""
    before = backlogs.problems_of(connection)
    assert prune(connection)
    assert not CompletedJob.objects.filter(status="completed").exists()
    after = backlogs.problems_of(connection)
    assert [(one.kind, one.is_error) for one in after] == [
        (one.kind, one.is_error) for one in before
    ]
    return [one.kind for one in after]


@pytest.mark.quick
def test_one_duration_applies_to_the_successes_of_every_name(connection):
    gone = [took(MINUTE, finished=DAY, job_name=name).pk for name in ("a", "b", "removed", "z")]
    kept = {
        factories.dead_job(job_name="a", completed_at=ago(DAY)).pk,
        factories.cancelled_job(job_name="b", completed_at=ago(DAY)).pk,
        factories.completed_job(job_name="c").pk,
    }

    assert prune(connection, batch_size=2) == gone
    assert set(CompletedJob.objects.values_list("pk", flat=True)) == kept


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (7 * DAY, 7 * DAY),
        (" 7 days ", 7 * DAY),
        (3600, HOUR),
        ("3600", HOUR),
        ("90 days", 90 * DAY),
        ('{"a": "1 day"}', {"a": DAY}),
        ({}, {}),
        ("None", None),
    ],
)
def test_the_setting_takes_one_duration_or_a_dict(given, expected):
    assert PgJobsSettings.from_mapping({"SUCCESS_RETENTION": given}).success_retention == expected


@pytest.mark.parametrize("given", [0, 7, 3599, "91 days", True, "soon", ["a"], '{"a": 1h}'])
def test_an_impossible_duration_is_rejected(given):
    with pytest.raises(ImproperlyConfigured, match="SUCCESS_RETENTION"):
        PgJobsSettings.from_mapping({"SUCCESS_RETENTION": given})


@pytest.mark.parametrize(("minutes", "kinds"), [(19, []), (101, ["long_running"])])
def test_a_weekly_job_is_compared_with_its_deleted_run(site, minutes, kinds):
    took(20 * MINUTE, finished=7 * DAY)
    running_for(minutes * MINUTE)

    assert kinds_after_pruning(site) == kinds


@pytest.mark.parametrize(("minutes", "kinds"), [(40, []), (90, ["snoozing"])])
def test_a_job_that_snoozes_is_compared_with_its_deleted_run(site, minutes, kinds):
    took(40 * MINUTE, finished=DAY, locked_at=ago(DAY + MINUTE))
    backlogs.snoozing(since=minutes * MINUTE)

    assert kinds_after_pruning(site) == kinds


@pytest.mark.parametrize(("hours", "kinds"), [(2, []), (4, ["failing"])])
def test_a_deleted_success_ends_a_streak_of_failures(site, hours, kinds):
    for _ in range(5):
        job = factories.cancelled_job(completed_at=ago(3 * HOUR))
        factories.JobAttemptFactory(job_id=job.pk, fingerprint="f", finished_at=job.completed_at)
    took(MINUTE, finished=hours * HOUR)
    backlogs.failing(attempts=1, since=2 * MINUTE)

    assert kinds_after_pruning(site) == kinds


def test_a_batch_is_quiet_only_since_its_last_deleted_success(connection):
    batch = backlogs.old_batch()
    type(batch).objects.update(created_at=ago(DAY / 2))
    factories.pending_job(batch_id=batch.pk)
    took(MINUTE, finished=2 * HOUR, batch_id=batch.pk)

    assert prune(connection)

    (quiet,) = list_quiet_batches(connection, since=ago(DAY), walked=10)
    assert quiet.age // HOUR == 2


def test_usual_times_combine_deleted_and_stored_successes(connection):
    for minutes, finished in [(50, 9 * DAY), (30, DAY), (20, DAY), (1, MINUTE)]:
        took(minutes * MINUTE, finished=finished)
    took(40 * MINUTE, finished=DAY, job_name="other")
    factories.dead_job(completed_at=ago(DAY))
    HistoryPruner(queue_retention={"default": HOUR}, job_retention={}).run_once(
        connection, batch_size=10
    )

    (usual,) = read_usual_times(connection, ["tests.noop"], most=10, within=8 * DAY).values()
    (latest,) = read_usual_times(connection, ["tests.noop"], most=2, within=None).values()

    assert (usual.jobs, usual.median, usual.longest) == (3, 20 * MINUTE, 30 * MINUTE)
    assert (latest.jobs, latest.longest) == (2, 20 * MINUTE)


def test_only_the_latest_run_times_of_each_name_are_kept(connection):
    rare = took(MINUTE, finished=2 * DAY, job_name="rare").pk
    ids = [took(MINUTE, finished=DAY).pk for _ in range(RUN_TIMES_KEPT + 3)]

    prune(connection, batch_size=RUN_TIMES_KEPT + 1)
    assert RunTime.objects.filter(job_name="tests.noop").count() == RUN_TIMES_KEPT
    prune(connection)

    assert set(RunTime.objects.values_list("job_id", flat=True)) == {rare, *ids[3:]}


def test_a_redrive_counts_its_deleted_successes(connection):
    ids = [
        took(MINUTE, finished=DAY, generation=1).pk,
        factories.dead_job(completed_at=ago(DAY), generation=1).pk,
    ]
    HistoryPruner(queue_retention={"default": HOUR}, job_retention={}).run_once(
        connection, batch_size=10
    )

    assert not CompletedJob.objects.exists()
    assert count_redrive_outcomes(connection, ids, since=ago(2 * DAY)) == OutcomeCounts(
        completed=1, cancelled=1
    )


def test_a_dead_job_remembers_that_its_deleted_fallback_has_run(connection):
    paid, hooked, followed, spared = (factories.dead_job() for _ in range(4))
    fallback = took(MINUTE, finished=DAY)
    rows.add_dependency(fallback.pk, paid.pk, "failure")
    rows.add_dependency(took(MINUTE, finished=DAY).pk, hooked.pk, "failure", status="dead")
    rows.add_dependency(took(MINUTE, finished=DAY).pk, followed.pk, "end")
    rows.add_dependency(factories.cancelled_job(completed_at=ago(DAY)).pk, spared.pk, "failure")
    jobs = [paid, hooked, followed, spared]
    assert find_started_fallbacks(jobs) == {paid.pk: fallback.pk}

    pruner = HistoryPruner(queue_retention={"default": HOUR}, job_retention={})
    assert len(pruner.run_once(connection, batch_size=10).touched) == 4

    assert find_started_fallbacks(jobs) == {paid.pk: fallback.pk}


def test_what_is_kept_of_runs_ends_with_the_history(connection):
    took(MINUTE, finished=3 * DAY, generation=1)
    recent = took(MINUTE, finished=DAY, generation=1)
    prune(connection)

    Partitioner(days_ahead=1, retention=2 * DAY, ddl=False).run_once(connection, batch_size=10)

    assert [one.job_id for one in RunTime.objects.all()] == [recent.pk]
    assert [one.job_id for one in Recovery.objects.all()] == [recent.pk]
