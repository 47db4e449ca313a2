"""Operations check the permission, then act, and report a result for every id."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission

from django_pgjobs import signals
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob, Limit, QueueConfig
from django_pgjobs.models.internal import MutedError
from django_pgjobs.operations import actions
from django_pgjobs.operations.actions import limits, mutes, queues
from tests import factories
from tests.store import calls, rows

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

#: Each returns whether it changed something.
ACTIONS = {
    actions.CANCEL_JOB: lambda actor: bool(
        actions.cancel(actor, [factories.pending_job().id]).cancelled
    ),
    actions.REDRIVE_JOB: lambda actor: bool(
        actions.redrive(actor, [factories.dead_job().id]).redriven
    ),
    actions.PAUSE_QUEUE: lambda actor: actions.pause(actor, "default"),
}


@pytest.fixture
def user():
    return get_user_model().objects.create_user("ada", is_staff=True)


def allow(user, permission):
    user.user_permissions.add(Permission.objects.get(codename=permission.partition(".")[2]))
    return get_user_model().objects.get(pk=user.pk)


@pytest.mark.parametrize("permission", ACTIONS)
def test_each_action_needs_its_own_permission(user, permission):
    others = [other for other in ACTIONS if other != permission]
    for other in others:
        user = allow(user, other)

    with pytest.raises(PermissionRequired) as refused:
        ACTIONS[permission](user)

    assert refused.value.permission == permission
    assert "ada" in str(refused.value)
    assert permission in str(refused.value)


@pytest.mark.parametrize("permission", ACTIONS)
def test_an_action_takes_effect_with_its_permission(user, permission):
    assert ACTIONS[permission](allow(user, permission))
    assert AuditEntry.objects.get().actor == "ada"


def test_cancel_reports_a_result_for_every_id():
    waiting, running = factories.pending_job(), factories.running_job()
    finished = factories.completed_job()

    done = actions.cancel(None, [waiting.id, running.id, finished.id, 2**62], reason="test")

    assert (done.cancelled, done.requested) == ([waiting.id], [running.id])
    assert done.skipped == [finished.id, 2**62]
    assert CompletedJob.objects.get(pk=waiting.id).error_message == "Cancelled by the system: test"
    assert ActiveJob.objects.get(pk=running.id).cancel_requested


@pytest.mark.parametrize(
    "finish",
    [
        calls.complete,
        lambda connection, job: calls.end(connection, job, error_class="E", error_message="e"),
        lambda connection, job: calls.reap(connection, now=job.lease_expires + calls.LEASE),
    ],
    ids=["completed", "failed", "lost"],
)
def test_the_reason_is_kept_however_a_running_job_finishes(connection, finish):
    running = factories.running_job()
    actions.cancel(None, [running.id], reason="paid twice")

    finish(connection, running)

    job = CompletedJob.objects.get()
    assert (job.status, job.error_class, job.error_message) == (
        "cancelled",
        None,
        "Cancelled by the system: paid twice",
    )


@pytest.mark.parametrize("reason", ["\0", "\ud800"])
def test_an_invalid_reason_is_rejected(connection, reason):
    job = factories.pending_job()

    with pytest.raises(OperationError, match=r"reason.*10,000 bytes"):
        actions.cancel(None, [job.id], reason=reason)
    with pytest.raises(OperationError, match=r"reason.*10,000 bytes"):
        actions.open_breaker(None, "bank", reason=reason)
    assert ActiveJob.objects.filter(pk=job.id).exists()


def test_a_repeated_id_is_reported_once():
    assert actions.cancel(None, [2**62, 2**62]).skipped == [2**62]


def test_a_cancellation_is_signaled_only_at_the_commit(
    django_capture_on_commit_callbacks, on_signal
):
    job, sent = factories.pending_job(), []

    def receive(job_ids, **kwargs):
        sent.extend(job_ids)

    on_signal(signals.jobs_cancelled, receive)
    with django_capture_on_commit_callbacks(execute=True):
        actions.cancel(None, [job.id, factories.running_job().id])
        assert sent == []

    assert sent == [job.id]


@pytest.mark.parametrize(
    ("reason", "kept"),
    [(None, ""), ("€" * 3_334, "€" * 3_333), (ValueError("No"), "No")],
    ids=["none", "long", "error"],
)
def test_a_missing_or_long_reason_does_not_prevent_a_cancellation(reason, kept):
    actions.cancel(None, [factories.pending_job().id], reason=reason)

    assert AuditEntry.objects.get().reason == kept


def test_redrive_reports_a_result_for_every_id():
    dead, completed = factories.dead_job(), factories.completed_job()
    taken = factories.dead_job(idempotency_key="k")
    factories.pending_job(idempotency_key="k")

    done = actions.redrive(None, [dead.id, completed.id, taken.id, 2**62])

    assert (done.redriven, done.conflicting) == ([dead.id], [taken.id])
    assert done.skipped == [completed.id, 2**62]


@pytest.mark.parametrize("act", [actions.cancel, actions.redrive])
@pytest.mark.parametrize("bad", ["abc", None, 0, -1, 2**63, 1.5, True])
def test_an_invalid_id_is_rejected_before_any_query(act, bad, django_assert_num_queries):
    with django_assert_num_queries(0), pytest.raises(OperationError) as refused:
        act(None, [2, bad])

    assert f"not {bad!r}" in str(refused.value)


def test_pausing_twice_changes_nothing(user):
    user = allow(user, actions.PAUSE_QUEUE)

    assert actions.pause(user, "mail")
    first = QueueConfig.objects.get(pk="mail")
    assert not actions.pause(None, "mail")

    assert QueueConfig.objects.get(pk="mail").paused_at == first.paused_at
    assert first.paused_by == "ada"
    assert actions.resume(user, "mail")
    assert not actions.resume(user, "mail")


def test_an_invalid_queue_name_is_rejected():
    for act in (actions.pause, actions.resume):
        with pytest.raises(OperationError, match="1 to 63"):
            act(None, "no such\0queue!")


def test_a_pause_and_its_end_apply_to_one_queue():
    factories.QueueConfigFactory(queue_name="open")
    factories.PausedQueueFactory(queue_name="closed")
    others = QueueConfig.objects.exclude(pk="mail").order_by("pk").values_list("paused", flat=True)
    mail = QueueConfig.objects.filter(pk="mail").values_list("pause_reason", "paused_until")

    actions.pause(None, "mail", reason="Outage", until=rows.FUTURE)
    assert mail.get() == ("Outage", rows.FUTURE)
    actions.resume(None, "mail")

    assert (mail.get(), list(others)) == (("", None), [True, False])


def test_a_target_is_from_a_millisecond_to_a_thousand_years():
    for target in (timedelta(milliseconds=1), timedelta(days=360_000), None):
        queues.set_target(None, "mail", target)
        assert QueueConfig.objects.get().target == target

    for target in (0, timedelta(microseconds=999), timedelta(days=360_001)):
        with pytest.raises(OperationError, match="target"):
            queues.set_target(None, "mail", target)


def test_an_override_applies_to_one_limit():
    for name in ("bank", "shop"):
        factories.LimitFactory(name=name)
        rows.add_use(f"exhausted {name}")

    limits.override_limit(None, "bank", "", concurrency=5, resume=True)

    assert dict(Limit.objects.values_list("pk", "at_a_time_override")) == {"bank": 5, "shop": None}
    assert rows.select("gate", "limit_uses") == ["exhausted shop"]


def test_an_exhausted_limit_is_resumed_only_on_request_and_for_all_keys():
    factories.LimitFactory()
    rows.add_use("exhausted bank/7")

    for resume, left in ((False, ["exhausted bank/7"]), (True, [])):
        limits.override_limit(None, "bank", "", concurrency=5, resume=resume)
        assert rows.select("gate", "limit_uses") == left


def test_an_override_keeps_the_numbers_that_workers_have_declared(declare):
    @declare(name="bank", concurrency=9)
    def pay() -> None: ...

    factories.LimitFactory(at_a_time=1)

    limits.override_limit(None, "bank", "", concurrency=5)

    assert Limit.objects.get().at_a_time == 1


def test_a_failing_receiver_does_not_fail_a_cancellation(
    django_capture_on_commit_callbacks, on_signal
):
    on_signal(signals.jobs_cancelled, lambda **kwargs: 1 / 0)

    with django_capture_on_commit_callbacks(execute=True):
        assert actions.cancel(None, [factories.pending_job().id]).cancelled


def test_a_mute_remembers_its_user_and_release(user, settings):
    settings.PGJOBS = {"RELEASE": "v7"}

    mutes.mute(allow(user, mutes.MUTE_ERROR), "ab12")

    assert MutedError.objects.values_list("muted_by", "release").get() == ("ada", "v7")
