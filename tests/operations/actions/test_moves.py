"""Moving waiting jobs to another queue or job name."""

from __future__ import annotations

import json
from datetime import timedelta
from io import StringIO

import pytest
from django.contrib.auth.models import User
from django.core.management import CommandError, call_command
from django.db import transaction

from django_pgjobs import Limit, enqueue_batch, get_job, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.handler.errors import NEEDS_NEWER_CODE
from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, QueueConfig
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations import bulk, renaming
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import moves, redrives
from django_pgjobs.operations.actions.forecasts import forecast_move
from django_pgjobs.schema.gate_names import KEY, SUPERSEDED
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.acceptance.jobs import quick
from tests.app.jobs import add, collect, echo, noop, pay, snooze
from tests.store import rows

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("db")]


def row(job):
    return ActiveJob.objects.get(pk=job.id)


def first(a=None, b=None, value=None, employee=None, iban=None):
    return iban


def second(a=None, b=None, value=None, employee=None, iban=None):
    return iban


def command(*arguments):
    out = StringIO()
    call_command("pgjobs_move", *map(str, arguments), "--json", stdout=out, stderr=StringIO())
    return json.loads(out.getvalue())


def test_waiting_jobs_get_the_queue_and_keep_everything_else(tables):
    waiting = [factories.pending_job(), factories.scheduled_job(), factories.failed_job()]
    others = [factories.running_job(), factories.dead_job(), factories.pending_job(queue_name="b")]
    ids = [job.pk for job in waiting]
    before = list(ActiveJob.objects.filter(pk__in=ids).order_by("pk").values())

    done = operations.move([*waiting, *others], queue="b", reason="A typo.")

    assert done == operations.JobMove(ids, [], [job.pk for job in others])
    after = list(ActiveJob.objects.filter(pk__in=ids).order_by("pk").values())
    assert after == [values | {"queue_name": "b"} for values in before]
    entry = AuditEntry.objects.get()
    assert (entry.act, entry.reason) == ("move jobs", "A typo.")
    assert entry.details == {"ids": ids, "queue": "b"}


@pytest.mark.parametrize("destination", [{"queue": "aging"}, {"job": echo}])
def test_a_moved_job_is_in_the_newest_epoch(connection, destination):
    job = noop.enqueue()
    connection.execute("SELECT nextval('jobs_epoch'), nextval('jobs_epoch')")

    operations.move(job, **destination)

    assert row(job).epoch == factories.query_value("SELECT last_value FROM jobs_epoch") > 1


def test_a_moved_job_ages_like_its_new_queue():
    QueueConfig.objects.create(queue_name="aging", priority_aging=timedelta(seconds=2))
    job = noop.enqueue()

    operations.move(job, queue="aging")

    assert row(job).priority_worth == 2_000


@pytest.mark.parametrize(
    "destination", [{}, {"queue": ""}, {"queue": "a b"}, {"job": "gone"}, {"job": 7}, {"job": ""}]
)
def test_an_invalid_destination_is_an_error(destination):
    with pytest.raises(OperationError):
        operations.move(noop.enqueue(), **destination)
    with pytest.raises(OperationError):
        operations.move_matching(operations.UnfinishedFilter(queue="empty"), **destination)


def test_moving_needs_its_permission():
    with pytest.raises(PermissionRequired):
        operations.move(noop.enqueue(), queue="b", user=User.objects.create_user("anna"))


def test_jobs_of_other_tenants_are_skipped():
    own, other = (noop.using(tenant=tenant).enqueue().id for tenant in (7, 8))

    done = moves.move(SystemActor(name="anna", tenants=frozenset({7})), [own, other], queue="b")

    assert (done.moved, done.skipped) == ([own], [other])


@pytest.mark.slow
def test_a_locked_job_is_skipped(connect):
    locked, free = noop.enqueue().id, noop.enqueue().id
    holder = connect(autocommit=False)
    holder.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [locked])

    assert operations.move([locked, free], queue="b") == operations.JobMove([free], [], [locked])
    holder.rollback()


def test_jobs_of_a_function_that_is_gone_run_under_its_new_name(declare):
    @declare(name="new", payload_version=2, upcast=lambda old, version: {"number": old["n"]})
    def new(number):
        return number

    old = factories.pending_job(job_name="old", payload={"n": 3})
    newer = factories.scheduled_job(job_name="old", payload={"number": 3}, payload_version=3)
    broken = factories.scheduled_job(job_name="old", payload={})

    done = operations.move_matching(operations.UnfinishedFilter(job="old"), job=new)
    run_jobs()

    assert done.refused == [(newer.pk, renaming.UNREADABLE), (broken.pk, renaming.MISFIT)]
    assert get_job(old.pk).result == 3


def test_a_refused_job_is_unchanged_and_the_reason_is_logged():
    job = echo.enqueue(1)

    done = operations.move(job, queue="b", job=add)

    assert done == operations.JobMove([], [(job.id, renaming.MISFIT)], [])
    assert (row(job).job_name, row(job).queue_name) == ("tests.echo", "default")
    assert AuditEntry.objects.get().details["refused"] == {renaming.MISFIT: 1}


def test_tags_and_the_order_of_keys_survive(declare):
    @declare
    def keys(value):
        return list(value)

    job = echo.using(tags=["vip"]).enqueue({"zebra": 1, "a": 2})

    operations.move(job, job=keys)

    assert row(job).meta["tags"] == ["vip"]
    assert run_jobs()[0].result == ["zebra", "a"]


@pytest.mark.slow
def test_groups_batches_and_dependencies_still_hold(tables):
    head, tail = (echo.using(group="g").enqueue(n) for n in (1, 2))
    child = echo.using(after=tail, priority=9).enqueue(3)
    enqueue_batch([echo.using(after=child).prepare(4)], on_success=echo.prepare(5))

    operations.move([tail, child], queue="b", job=collect)
    done = operations.move_matching(operations.UnfinishedFilter(all=True), queue="c", job=collect)

    assert len(done.moved) == 5
    assert [run.result["value"] for run in run_jobs()] == [1, 2, 3, 4, 5]
    assert get_job(head.id).status == "completed"


def test_a_job_leaves_the_limit_of_its_old_name_and_obeys_the_new_one(tables, declare):
    old = declare(name="old", limits=[Limit("old", concurrency=1)])(first)
    new = declare(name="new", limits=[Limit("new", concurrency=1)])(second)
    noop.enqueue()
    run_jobs()
    for name in ("old", "new"):
        operations.change_limit(name, concurrency=0)
    job = old.enqueue()
    run_jobs()
    assert row(job).held_by == "limit old"

    operations.move(job, job=new)

    assert run_jobs() == []
    assert row(job).held_by == "limit new"


def test_a_job_gets_the_unique_key_of_its_new_name(declare):
    old = declare(name="old", unique_by="b")(first)
    new = declare(name="new", unique_by="a")(second)
    holder = new.enqueue(1, 0)
    taken, free, twin = old.enqueue(1, 1), old.enqueue(2, 2), old.enqueue(2, 3)
    explicit = old.using(unique_key="mine").enqueue(1, 4)

    done = operations.move([taken, free, twin, explicit], job=new)

    assert done.moved == [free.id, explicit.id]
    assert done.refused == [(taken.id, renaming.DUPLICATE), (twin.id, renaming.DUPLICATE)]
    assert [new.enqueue(a, 9).id for a in (1, 2)] == [holder.id, free.id]
    assert row(explicit).idempotency_key == "mine"


def test_a_key_that_an_open_transaction_holds_refuses_only_its_job(connect, monkeypatch):
    monkeypatch.setattr(redrives, "_LOCK_TIMEOUT", "20ms")
    held, free = (noop.using(unique_key=key).enqueue().id for key in "ab")
    other = connect(autocommit=False)
    other.execute("SELECT pgjobs_enqueue('tests.echo', idempotency_key => 'a')")

    with transaction.atomic():
        done = operations.move([held, free], job=echo)
        assert ActiveJob.objects.count() == 2

    assert (done.moved, done.refused) == ([free], [(held, renaming.DUPLICATE)])
    other.rollback()


def test_keys_that_live_outside_the_row_are_refused(declare):
    debounced = declare(name="debounced", debounce=timedelta(hours=1))(first)
    unique = declare(name="unique", unique_by="value")(second)
    child = echo.using(after=noop.enqueue()).enqueue()

    for job, target in ((debounced.enqueue(), echo), (echo.enqueue(), debounced), (child, unique)):
        assert operations.move(job, job=target).refused == [(job.id, renaming.SHARED_KEY)]
        assert operations.move(job, queue="b").moved == [job.id]


def test_a_job_never_changes_its_group(declare):
    old = declare(name="old", group_by="value")(first)
    new = declare(name="new", group_by="value")(second)
    grouped, loose = old.enqueue(value=1), echo.enqueue(1)

    done = operations.move([grouped, loose], job=new)

    assert (done.moved, done.refused) == ([grouped.id], [(loose.id, renaming.OTHER_GROUP)])


def test_encrypted_arguments_stay_encrypted(declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    new = declare(name="new", encrypt="iban")(first)
    plain = declare(name="plain")(second)
    job = pay.using(tenant=7).enqueue(1, iban="AT61")
    registry.remove(pay.definition)

    trial = command("--all", "--to-job", "plain,", "--dry-run")
    assert trial["refused"] == [[job.id, renaming.UNENCRYPTED]]
    assert command("--all", "--to-job", "new", "--to-queue", "b,", "--dry-run")["refused"] == []
    assert operations.move(job, job=plain).refused == [(job.id, renaming.UNENCRYPTED)]
    assert operations.move(job, job=new).moved == [job.id]
    assert "AT61" not in str(row(job).payload)
    assert [run.result for run in run_jobs()] == ["AT61"]


def test_step_results_are_encrypted_with_the_arguments(declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    job = declare(name="plain")(first).enqueue(iban="AT61")
    step = {"name": "pay", "kind": "step", "position": 1, "claim": 1, "result": '"DE89 3704"'}
    JobStep.objects.create(job_id=job.id, tenant_id=0, started_at=row(job).created_at, **step)

    operations.move(job, job=declare(name="new", encrypt="iban")(second))

    assert "DE89 3704" not in JobStep.objects.get().result


@pytest.mark.parametrize(("declared", "expected"), [(1, [1, 3]), (2, [5, 5])])
def test_a_job_that_must_not_run_twice_gets_one_more_attempt(declare, declared, expected):
    jobs = [factories.pending_job(max_attempts=5), factories.failed_job(attempt=2, max_attempts=5)]

    operations.move([job.id for job in jobs], job=declare(max_attempts=declared)(first))

    assert [row(job).max_attempts for job in jobs] == expected
    assert ["provisional_attempts" in (row(job).meta or {}) for job in jobs] == [
        False,
        declared == 1,
    ]


def test_each_tenant_has_its_own_keys_under_the_new_name():
    jobs = [factories.pending_job(tenant_id=one, idempotency_key="k").id for one in (7, 8)]

    assert operations.move(jobs, job=echo).moved == jobs


def test_a_job_that_shares_its_key_is_not_renamed():
    job = factories.pending_job()
    rows.add_position(f"{KEY}0/k", job.id, 1)

    assert operations.move(job, job=echo).refused == [(job.id, renaming.SHARED_KEY)]


def test_an_upcast_does_not_reveal_an_encrypted_argument(declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    new = declare(payload_version=2, upcast=lambda old, version: {"value": old["iban"]})(first)
    job = pay.enqueue(1, iban="AT61")
    registry.remove(pay.definition)

    assert operations.move(job, job=new).refused == [(job.id, renaming.UNENCRYPTED)]


def test_only_the_move_itself_writes_large_arguments_again(settings, tmp_path):
    backend = "django.core.files.storage.FileSystemStorage"
    settings.STORAGES = {
        **settings.STORAGES,
        "jobs": {"BACKEND": backend, "OPTIONS": {"location": tmp_path}},
    }
    settings.PGJOBS = {
        "PAYLOAD_STORAGE": "jobs",
        "MAX_PAYLOAD_BYTES": 1000,
        "ENCRYPT": True,
        "ENCRYPTION_KEYS": [new_key()],
    }
    job = echo.enqueue("x" * 2000)

    assert list(forecast_move([[job.id]], job=collect.name).skips) == []
    assert len(list(tmp_path.rglob("*.json"))) == 1
    assert operations.move(job, job=collect).moved == [job.id]


def test_a_group_that_became_free_in_the_meantime_is_checked_again(tables):
    job = factories.scheduled_job(tenant_id=7, group_key="g")
    behind = rows.blocked_job("group 7/g", tenant_id=7, group_key="g")
    for position, one in enumerate((job, behind), 1):
        rows.add_position("group 7/g", one.id, position)

    operations.move(job, queue="b")

    assert row(behind).status == "pending"


def test_a_job_that_already_has_the_name_is_skipped():
    job = echo.enqueue()

    assert operations.move(job, job=echo).skipped == [job.id]


def test_a_superseded_job_is_not_renamed():
    job = factories.pending_job(status="blocked", held_by=SUPERSEDED)

    assert operations.move(job, job=echo).refused == [(job.id, renaming.SUPERSEDED)]


def test_a_job_that_waits_for_a_batch_cannot_become_unique(declare):
    job = echo.using(after=enqueue_batch([noop.prepare()])).enqueue()

    done = operations.move(job, job=declare(unique_by="value")(first))

    assert done.refused == [(job.id, renaming.SHARED_KEY)]


def test_old_arguments_are_upcast_before_the_rename(declare):
    declare(name="old", payload_version=2, upcast=lambda old, version: {"value": old["n"]})(first)
    job = factories.pending_job(job_name="old", payload={"n": 3})

    operations.move(job, job=echo)

    assert (row(job).payload, row(job).payload_version) == ({"value": 3}, 1)


def test_a_renamed_job_keeps_nothing_from_its_old_limits_and_breaker():
    job = factories.pending_job(is_probe=True, held_cost=5, meta={"prepaid": {"bank": 5}})
    rows.add_reservation(job.id)

    operations.move(job, job=echo)

    assert (row(job).is_probe, row(job).held_cost, row(job).meta) == (False, None, {})
    assert rows.select("job_id", "pgjobs_reservations") == []


def test_a_default_of_one_attempt_applies_to_a_renamed_job(settings):
    settings.PGJOBS = {"DEFAULT_MAX_ATTEMPTS": 1}
    job = factories.pending_job(max_attempts=5)

    operations.move(job, job=echo)

    assert row(job).max_attempts == 1


def test_a_move_does_not_shorten_a_snooze():
    job = snooze.enqueue(3600)
    run_jobs()
    due = row(job).scheduled_at

    operations.move(job, queue="b")

    assert row(job).scheduled_at == due


def test_a_limit_that_opened_in_the_meantime_is_checked_again(tables):
    job = factories.pending_job(status="blocked", held_by="limit bank")

    operations.move(job, queue="b")

    assert row(job).status == "pending"


def test_a_bulk_action_can_rename_jobs():
    job, wanted = noop.enqueue(), operations.UnfinishedFilter(all=True)

    bulk.work_on(operations.start_bulk_action("move", wanted, job=echo))

    assert row(job).job_name == echo.name


def test_arguments_without_their_key_are_refused(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    job = pay.enqueue(1, iban="AT61")
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    assert operations.move(job, job=collect).refused == [(job.id, renaming.UNREADABLE)]


def test_the_command_moves_by_filter_by_id_and_in_the_background():
    job = noop.using(queue="emial").enqueue()

    assert command("--queue", "emial", "--to-queue", "mail")["moved"] == [job.id]
    assert command(job.id, "--to-job", "tests.echo")["moved"] == [job.id]
    command("--all", "--to-queue", "default", "--background")
    bulk.work_on(BulkAct.objects.get().pk)

    assert (row(job).job_name, row(job).queue_name) == ("tests.echo", "default")


@pytest.mark.parametrize("flags", ["", "--to-job tests.add", "--to-job ecko", "--to-queue a,b"])
def test_the_command_fails_unless_it_can_move(flags):
    with pytest.raises(CommandError):
        command(noop.enqueue().id, *flags.split())


@pytest.mark.slow
def test_a_sleeping_worker_of_the_new_queue_is_woken(processes):
    job = quick.using(queue="defualt").enqueue()
    processes.worker("--queues", "default", durations={"POLL_INTERVAL": 600})
    processes.wait_for_sleepers(1)

    operations.move(job, queue="default")

    processes.wait_for_status(job.id, "completed")


@pytest.mark.parametrize("destination", [{"job": noop}, {"queue": "b"}])
def test_a_job_that_was_postponed_as_unknown_is_due_after_its_move(destination):
    unknown, snoozed = (
        factories.waiting_job(
            "retryable", due_in=timedelta(hours=1), job_name="old", payload={}, claims=claims
        )
        for claims in (1, 2)
    )
    for job in (unknown, snoozed):
        factories.JobAttemptFactory(
            job_id=job.pk,
            claim=1,
            job_name="old",
            outcome="released",
            fingerprint=NEEDS_NEWER_CODE,
            error_class="django_pgjobs.exceptions.UnknownJob",
            error_message="No job named 'old'",
        )

    operations.move([unknown, snoozed], **destination)

    assert (row(unknown).status, row(snoozed).status) == ("pending", "retryable")
    out = StringIO()
    call_command("pgjobs_why", str(unknown.pk), stdout=out)
    assert "No job named" not in out.getvalue()
