"""Atomic jobs, steps and checkpoints at REPEATABLE READ and SERIALIZABLE."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connections, transaction
from psycopg import IsolationLevel

from django_pgjobs.exceptions import LeaseLost
from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.outcomes import Cancel, Snooze, Suspended
from django_pgjobs.store.finish.finishing import (
    RecordedSuccess,
    complete_jobs,
)
from django_pgjobs.store.run.handlers import read_receipt
from tests import factories
from tests.worker.isolation import BACKOFF, WORKER, Running, effects


@pytest.fixture(autouse=True, params=["repeatable read", "serializable"])
def level(request, tables, monkeypatch):
    """Set one level in Django's options, and the other as the session's default."""
    wrapper = connections["default"]
    wrapper.close()
    monkeypatch.setattr(wrapper, "pgjobs_is_watched", True, raising=False)
    options = wrapper.settings_dict["OPTIONS"]
    if request.param == "serializable":
        monkeypatch.setitem(options, "options", "-c default_transaction_isolation=serializable")
    else:
        monkeypatch.setitem(options, "isolation_level", IsolationLevel.REPEATABLE_READ)
    yield request.param
    wrapper.close()


@pytest.fixture
def running(connection):
    factories.pending_job()
    return Running(connection)


def assert_completed(level):
    job = CompletedJob.objects.get()
    assert (job.status, job.result, job.error_message) == ("completed", level, None)
    assert effects() == 1


def test_a_job_whose_row_is_unchanged_completes_in_its_transaction(running, level):
    assert isinstance(running.job(), RecordedSuccess)
    assert_completed(level)


@pytest.mark.parametrize("event", ["beat", "progress"])
def test_a_job_completes_across_a_heartbeat(running, connection, level, event):
    complete_jobs(connection, [running.job(event)], **WORKER)

    assert_completed(level)


@pytest.mark.parametrize("kind", ["job", "step", "checkpoint"])
@pytest.mark.parametrize("events", [["reap"], ["beat", "reap"], ["beat", "beat", "release"]])
def test_an_attempt_that_has_lost_its_lease_commits_nothing(running, kind, events):
    with pytest.raises(LeaseLost):
        getattr(running, kind)(*events)

    assert effects() == 0


@pytest.mark.parametrize("events", [["cancel"], ["beat", "cancel", "beat"]])
def test_a_cancelled_job_commits_nothing(running, events):
    with pytest.raises(Cancel):
        running.job(*events)

    assert effects() == 0


@pytest.mark.parametrize("kind", ["step", "checkpoint"])
@pytest.mark.parametrize("event", ["beat", "progress", "cancel"])
def test_steps_and_checkpoints_commit_while_the_job_is_owned(running, level, kind, event):
    assert getattr(running, kind)(event) == level
    assert effects() == 1


def test_no_step_starts_after_a_cancellation(running):
    running.step("cancel")

    with pytest.raises(Cancel):
        running.context.step("next", list)


def test_a_checkpoint_does_not_block_a_cancellation(running):
    with transaction.atomic():
        running.context.save_cursor(1)
        running.cancel()

    assert ActiveJob.objects.get().cancel_requested


def test_a_step_resets_the_attempts_across_a_heartbeat(connection):
    factories.pending_job(attempt=1, claims=1)

    Running(connection).step("beat")

    assert (ActiveJob.objects.get().attempt, JobStep.objects.count()) == (1, 1)


@pytest.mark.parametrize("event", ["reap", "release", "cancel"])
def test_a_job_that_has_committed_can_only_be_completed(running, connection, level, event):
    running.job("beat")

    getattr(running, event)()
    reaper = Reaper(lease=timedelta(minutes=1), interval=timedelta(seconds=1), **BACKOFF)
    reaper.run_once(connection, batch_size=10)

    assert_completed(level)


def test_a_job_that_was_requeued_as_it_committed_does_not_run_again(running, connection, level):
    running.job("beat")
    # Hide the receipt, as from a statement that began before the commit.
    connection.execute("UPDATE job_cursors SET job_id = -job_id")
    running.release()
    connection.execute("UPDATE job_cursors SET job_id = -job_id")
    connection.execute("UPDATE jobs_active SET status = 'pending'")

    complete_jobs(connection, [Running(connection).job()], **WORKER)

    assert_completed(level)


def test_a_cursor_is_never_taken_for_a_receipt(running, connection):
    running.context.save_cursor({"$receipt": [None, None]})

    assert read_receipt(connection, *running.key) is None


@pytest.mark.parametrize("level", ["serializable"], indirect=True)
@pytest.mark.parametrize(("kind", "outcome"), [("job", Snooze), ("step", Suspended)])
def test_a_conflict_at_the_commit_is_retried_without_counting(running, kind, outcome):
    with pytest.raises(outcome) as raised:
        getattr(running, kind)("skew")

    assert "serialize" in str(raised.value.__cause__)
    assert effects() == 0


def test_a_job_that_was_cancelled_before_its_snapshot_commits_no_receipt(running):
    running.cancel()

    with pytest.raises(Cancel):
        running.job("beat")

    assert effects() == 0
