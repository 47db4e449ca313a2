"""Code written against the format 1 release keeps working, in ways that signatures do not show."""

from __future__ import annotations

import dataclasses
import json
import pickle
from datetime import timedelta
from io import StringIO

import pytest
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.utils.translation import gettext_lazy

from django_pgjobs import Breaker, JobContext, signals
from django_pgjobs.administration.filters import UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.administration.operations import (
    Cancellation,
    Redrive,
    cancel,
    cancel_matching,
    count_matching,
    open_breaker,
    redrive_matching,
)
from django_pgjobs.conf import PgJobsSettings, get_settings
from django_pgjobs.exceptions import InvalidHandler, JobNotFound, OperationError
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob, JobAttempt
from django_pgjobs.observability.errors import error_groups
from django_pgjobs.testing import run_jobs
from tests import factories

pytestmark = pytest.mark.usefixtures("original_settings")

SECOND = timedelta(seconds=1)


def add(first: int = 1, second: int = 2) -> int:
    return first + second


def describe(context: JobContext, *, word: str) -> str:
    return f"{word} {context.id}"


# Settings


@pytest.mark.parametrize(
    ("given", "lease", "heartbeat"),
    [
        ({}, 45, 15),
        ({"HEARTBEAT_INTERVAL": 5}, 45, 5),
        ({"HEARTBEAT_INTERVAL": 30}, 90, 30),
        ({"HEARTBEAT_INTERVAL": 100}, 300, 100),
        ({"LEASE_DURATION": 30}, 30, 10),
        ({"LEASE_DURATION": 300}, 300, 15),
        ({"LEASE_DURATION": 300, "HEARTBEAT_INTERVAL": 30}, 300, 30),
    ],
)
def test_the_lease_or_the_heartbeat_can_be_set_alone(settings, given, lease, heartbeat):
    settings.PGJOBS = {key: seconds * SECOND for key, seconds in given.items()}

    assert [one for one in checks.run_checks() if one.id.startswith("pgjobs.")] == []
    assert get_settings().lease_duration == lease * SECOND
    assert get_settings().heartbeat_interval == heartbeat * SECOND


def test_a_copy_of_the_settings_derives_the_defaults_again():
    slow = dataclasses.replace(PgJobsSettings(), heartbeat_interval=60 * SECOND)
    fast = dataclasses.replace(slow, heartbeat_interval=SECOND)

    assert (slow.lease_duration, fast.lease_duration) == (180 * SECOND, 45 * SECOND)


def test_a_lease_that_is_set_to_the_default_value_is_not_derived():
    with pytest.raises(ImproperlyConfigured, match="HEARTBEAT_INTERVAL"):
        PgJobsSettings(lease_duration=45 * SECOND, heartbeat_interval=30 * SECOND)


# Jobs


def test_a_job_can_be_called_with_its_context_as_a_keyword(declare):
    assert declare(describe)(context=JobContext(id=7, name="a"), word="job") == "job 7"


def test_contexts_with_the_same_values_are_equal():
    assert JobContext(id=1, name="a") == JobContext(id=1, name="a")
    assert JobContext(id=1, name="a") != JobContext(id=1, name="a", attempt=2)
    assert len({JobContext(id=1, name="a"), JobContext(id=1, name="a")}) == 1


def test_a_set_removes_duplicates_of_prepared_jobs(declare):
    job = declare(add)

    assert len({job.prepare(first=1), job.prepare(first=1), job.prepare(first=2)}) == 2


def test_an_enqueued_job_has_three_fields(declare, db):
    enqueued = declare(add).enqueue()
    assert enqueued.status == "pending"

    assert dataclasses.astuple(enqueued) == (enqueued.id, enqueued.name, True)
    assert pickle.loads(pickle.dumps(enqueued)) == enqueued  # noqa: S301 - our own bytes


def test_a_breaker_with_a_slash_in_its_name_holds_its_jobs(declare, db):
    enqueued = declare(breaker="stripe/v1")(add).enqueue()

    open_breaker(None, "stripe/v1")
    run_jobs()

    assert ActiveJob.objects.get(pk=enqueued.id).status == "blocked"


def test_a_breaker_cannot_take_the_name_of_another_breakers_key(declare):
    declare(breaker="stripe/7")(describe)

    with pytest.raises(InvalidHandler, match="stripe/7"):
        declare(breaker=Breaker("stripe", by="first"))(add)
    with pytest.raises(InvalidHandler, match="stripe/v1"):
        Breaker("stripe/v1", per_tenant=True)


@pytest.mark.parametrize("signal", [signals.job_started, signals.job_finished])
@pytest.mark.parametrize("sender", [None, "test"])
def test_a_test_can_send_a_signal_with_any_sender(signal, sender):
    def receiver(sender, **kwargs):
        return "received"

    signal.connect(receiver)
    try:
        assert (receiver, "received") in signal.send_robust(sender=sender)
    finally:
        signal.disconnect(receiver)


def test_the_schedule_policies_can_be_imported_from_policies():
    from django_pgjobs.policies import CatchUp, Overlap

    assert (CatchUp.COLLAPSE, Overlap.QUEUE_ONE) == ("collapse", "queue_one")


# Operations


def test_the_results_of_matching_operations_can_be_summed(db):
    pending, dead = factories.pending_job(), factories.dead_job()

    cancelled = Cancellation.sum(cancel_matching(None, UnfinishedFilter()))
    redriven = Redrive.sum(redrive_matching(None, UnsuccessfulFilter()))

    assert (cancelled.cancelled, redriven.redriven) == ([pending.pk], [dead.pk])


def test_the_result_of_a_matching_operation_can_be_read_with_next(db):
    job = factories.pending_job()

    parts = cancel_matching(None, UnfinishedFilter())

    assert next(parts).cancelled == [job.pk]
    assert next(parts, None) is None


def test_with_a_batch_size_jobs_are_redriven_as_the_caller_iterates(db):
    for _ in range(5):
        factories.dead_job()

    parts = redrive_matching(None, UnsuccessfulFilter(), batch_size=2)

    assert [ActiveJob.objects.count() for _ in parts] == [2, 4, 5]


def test_jobs_can_be_counted_without_an_actor(db):
    factories.pending_jobs(2)

    assert count_matching(UnfinishedFilter()) == count_matching(wanted=UnfinishedFilter()) == 2


def test_a_redrive_result_can_be_made_without_dependents():
    full = Redrive([1], [], [2], [3])

    assert Redrive([1], [2], [3]) == Redrive(redriven=[1], conflicting=[2], skipped=[3]) == full
    assert (full.dependents, full.conflicting, full.skipped) == ([], [2], [3])
    with pytest.raises(TypeError, match="skipped"):
        Redrive([1], [2], dependents=[3])


@pytest.mark.parametrize(
    ("reason", "kept"),
    [
        (None, ""),
        (gettext_lazy("Sent by mistake."), "Sent by mistake."),
        (ValueError("No such order."), "No such order."),
        ("€" * 5_000, "€" * 3_333),
    ],
    ids=["none", "lazy", "exception", "long"],
)
def test_any_value_is_a_reason(declare, db, reason, kept):
    declare(breaker="bank")(add)

    cancel(None, [factories.pending_job().pk], reason=reason)
    open_breaker(None, "bank", reason=reason)

    assert CompletedJob.objects.get().status == "cancelled"
    assert [entry.reason for entry in AuditEntry.objects.all()] == [kept, kept]


def test_job_not_found_is_an_operation_error():
    with pytest.raises(OperationError):
        raise JobNotFound("There is no such job.")


# Monitoring


def test_an_error_group_counts_its_distinct_jobs(db):
    for attempts, tenant in ((3, 0), (2, 7)):
        factories.dead_job(attempt=attempts, tenant_id=tenant)
    JobAttempt.objects.update(fingerprint="f")

    assert [(group.count, group.jobs) for group in error_groups()] == [(5, 2)]
    assert [(group.count, group.jobs) for group in error_groups(tenants=[7])] == [(2, 1)]


def test_the_vitals_count_history_rows_without_a_partition(tables):
    factories.completed_job(completed_at=factories.server_now() + timedelta(days=400))
    out = StringIO()

    with pytest.raises(SystemExit):
        call_command("pgjobs_health", stdout=out)

    assert json.loads(out.getvalue())["vitals"]["strays"] == 1
