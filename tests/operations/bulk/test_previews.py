"""Previews, dry runs and pgjobs_why agree with what the action then does."""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import replace
from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connection as django_connection
from django.db import transaction

from django_pgjobs import job, operations
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.operations import UnfinishedFilter, UnsuccessfulFilter, filters
from django_pgjobs.operations.actions import forecasts
from django_pgjobs.operations.actions.selection import find_batches
from django_pgjobs.operations.bulk import KINDS, previews
from django_pgjobs.operations.filters import ChosenJobs
from django_pgjobs.operations.renaming import DUPLICATE
from django_pgjobs.states import SETTLE
from django_pgjobs.store.gates.hooks import DeclaredHook, declare_hooks
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.admin.conftest import url
from tests.app.jobs import noop
from tests.store import rows

pytestmark = pytest.mark.usefixtures("db")

HOUR = timedelta(hours=1)


@job(unique_by=["number"], unique_for=HOUR)
def pay(number: int) -> None:
    pass


@job(unique_by=["number"])
def notify(number: int = 0) -> None:
    pass


def cancelled(made):
    operations.cancel(made)
    return made


def unfinished_jobs():
    factories.pending_job()
    factories.pending_job(queue_name="other")
    factories.running_job()
    factories.pending_job(expires_at=factories.server_now() + HOUR)


def completed_duplicate():
    cancelled(pay.enqueue(1))
    pay.enqueue(1)
    run_jobs()


def two_duplicates():
    cancelled(notify.enqueue(1))
    cancelled(notify.enqueue(1))


def erased():
    noop.using(tags=["anna"]).enqueue()
    operations.erase(operations.Person(tag="anna"))


def chain():
    parent = notify.enqueue(1)
    child = noop.using(after=parent, unique_key="child").enqueue()
    noop.using(after=child).enqueue()
    cancelled(parent)
    run_jobs()


def chain_with_a_held_parent():
    chain()
    notify.enqueue(1)


def chain_with_a_held_child():
    chain()
    noop.using(unique_key="child").enqueue()


@pytest.mark.parametrize(
    ("prepare", "action", "options", "expected"),
    [
        (unfinished_jobs, "cancel", {}, 4),
        (unfinished_jobs, "purge", {}, 3),
        (unfinished_jobs, "reschedule", {}, 3),
        (unfinished_jobs, "reschedule", {"at": "2099-01-01T00:00+00:00"}, 2),
        (unfinished_jobs, "move", {"queue": "other"}, 2),
        (completed_duplicate, "redrive", {}, 0),
        (two_duplicates, "redrive", {}, 1),
        (erased, "redrive", {}, 0),
        (chain, "redrive", {}, 3),
        (chain_with_a_held_parent, "redrive", {}, 0),
        (chain_with_a_held_child, "redrive", {}, 1),
    ],
)
def test_every_preview_matches_the_action(admin_client, prepare, action, options, expected):
    prepare()
    is_final = action == "redrive"
    query = {"status": "cancelled"} if is_final else {}
    wanted = UnsuccessfulFilter(**query) if is_final else UnfinishedFilter()
    flags = {name.replace("queue", "to_queue"): value for name, value in options.items()}
    (ids,) = find_batches(None, wanted)

    with transaction.atomic(), django_connection.cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")
        seen = operations.preview_bulk_action(wanted, action=action, **options)
        call_command(
            f"pgjobs_{action}",
            "--all",
            "--dry-run",
            "--json",
            stdout=(out := StringIO()),
            **query,
            **flags,
        )
        transaction.set_rollback(True)
    page = admin_client.get(url("completedjob" if is_final else "activejob", action), query)
    changed = KINDS[action].changed(getattr(operations, action)(ids, **options))

    assert seen.affected == len(changed) == expected
    assert dict(json.loads(out.getvalue()).get("unchanged", ())).keys() == {*ids} - {*changed}
    # The page is shown before its form has the options.
    assert options or f" {expected} job" in page.context["button"]


def test_duplicates_in_different_batches_are_foreseen():
    ended = [[cancelled(notify.enqueue(1)).id] for _ in range(2)]
    waiting = [[noop.enqueue().id] for _ in range(2)]

    assert dict(forecasts.forecast_redrive(ended).skips) == {ended[1][0]: forecasts.KEY_HELD}
    skips, _notes = forecasts.forecast_move(waiting, job=notify.name)
    assert dict(skips) == {waiting[1][0]: DUPLICATE}


def test_a_preview_says_when_it_ran_out_of_time(monkeypatch):
    monkeypatch.setattr(previews, "BATCH", 1)
    monkeypatch.setattr(previews, "_SECONDS", -1)
    two_duplicates()

    seen = operations.preview_bulk_action(UnsuccessfulFilter(status="cancelled"))

    assert (seen.count, seen.is_checked) == (2, False)


@pytest.mark.parametrize(
    ("action", "reason"), [("cancel", forecasts.FINISHED), ("purge", forecasts.RUNNING)]
)
def test_a_preview_of_chosen_jobs_says_why_one_is_skipped(action, reason):
    chosen = ChosenJobs((factories.completed_job().id, factories.running_job().id))

    assert previews.preview(None, chosen, action).skipped == {reason: 1}


def test_a_preview_counts_the_hooks_that_a_cancellation_enqueues():
    hook = DeclaredHook(job_name="hooked", hook_name="hook", queue="default")
    declare_hooks(django_connection, [hook, DeclaredHook(job_name="other", hook_name=SETTLE)])
    for name in ("hooked", "other"):
        factories.pending_job(job_name=name)

    assert operations.preview_bulk_action(UnfinishedFilter()).notes == {forecasts.STARTS_HOOK: 1}


@pytest.mark.parametrize(
    ("create", "wanted"),
    [
        (factories.pending_job, UnfinishedFilter()),
        (factories.cancelled_job, UnsuccessfulFilter(status="cancelled")),
    ],
)
def test_a_count_says_when_it_was_cut_off(monkeypatch, create, wanted):
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 1)
    monkeypatch.setattr(previews, "COUNT_AT_MOST", 2)
    monkeypatch.setattr(previews, "_SECONDS", 3600)
    for tenant in range(1, 4):
        create(tenant_id=tenant)

    seen = previews.count_jobs(None, wanted)

    assert (seen.count, seen.tenants, seen.is_complete) == (2, 2, False)


def test_the_previews_of_shards_add_up():
    first = previews.Preview(
        count=5,
        is_complete=True,
        tenants=2,
        exceptions=1,
        samples=[1],
        skipped=Counter(a=2),
        notes=Counter(b=1),
    )
    second = replace(first, is_complete=False, is_checked=False, samples=[2])

    total = previews.Preview.sum([first, second])

    assert (total.count, total.tenants, total.exceptions, total.affected) == (10, 4, 2, 6)
    assert (total.samples, total.notes) == ([1, 2], {"b": 2})
    assert (total.is_complete, total.is_checked) == (False, False)


def test_a_preview_covers_all_pages_and_shows_the_newest_jobs(monkeypatch):
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 2)
    monkeypatch.setattr(previews, "_SAMPLES", 2)
    monkeypatch.setattr(previews, "_SECONDS", 3600)
    jobs = [factories.cancelled_job(payload={"$erased": True}).id for _ in range(3)]

    seen = operations.preview_bulk_action(UnsuccessfulFilter(status="cancelled"))

    assert (seen.samples, seen.skipped, seen.tenants) == (jobs[1:], {forecasts.ERASED: 3}, 0)
    assert (seen.is_complete, seen.is_checked) == (True, True)


def test_a_count_runs_out_of_time_only_after_its_first_match(monkeypatch):
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 1)
    monkeypatch.setattr(previews, "_SECONDS", -1)
    for name in "abb":
        factories.cancelled_job(job_name=name)

    seen = previews.count_jobs(None, UnsuccessfulFilter(status="cancelled", job="b"))

    assert (seen.count, seen.is_complete) == (1, False)


def test_the_running_jobs_of_all_tenants_are_counted():
    jobs = [factories.running_job(tenant_id=one).id for one in (7, 7, 8)]

    for wanted in (
        UnfinishedFilter(),
        UnfinishedFilter(status="running"),
        ChosenJobs(tuple(jobs)),
    ):
        seen = previews.preview(None, wanted, "move")
        assert (seen.count, seen.exceptions, seen.tenants, seen.samples) == (3, 3, 2, jobs)
        assert (seen.skipped, seen.is_complete) == ({forecasts.RUNNING: 3}, True)


def test_a_forecast_of_a_cancellation_covers_all_batches():
    declare_hooks(django_connection, [DeclaredHook(job_name=noop.name, hook_name="hook")])
    batches = [[factories.completed_job().id, factories.pending_job().id] for _ in range(2)]

    skipped, notes = map(dict, forecasts.forecast_cancel(batches))

    assert [list(pair) for pair in zip(skipped, notes, strict=True)] == batches


def test_a_forecast_of_a_redrive_covers_all_batches():
    completed = factories.completed_job()
    same_keys = [
        factories.cancelled_job(idempotency_key="k", **fields)
        for fields in ({}, {"tenant_id": 7}, {"job_name": "other"})
    ]
    older, newer = (factories.cancelled_job(idempotency_key="twice") for _ in range(2))
    batches = [[completed.id], rows.ids(same_keys), [newer.id, older.id]]

    skipped, notes = map(dict, forecasts.forecast_redrive(batches))

    assert skipped == {completed.id: forecasts.NOT_FAILED, newer.id: forecasts.KEY_HELD}
    assert notes == {}
    assert operations.redrive(batches[-1]).conflicting == [newer.id]


@pytest.mark.parametrize(
    ("fields", "is_interrupted"),
    [
        ({}, False),
        ({"started_at": rows.PAST}, True),
        ({"started_at": rows.PAST, "fingerprint": "expired"}, False),
        ({"started_at": rows.PAST, "status": "dead"}, False),
        ({"error_class": "django_pgjobs.exceptions.JobTimeout", "status": "dead"}, True),
        ({"generation": 1}, False),
        ({"claims": 1}, False),
        ({"generation": 1, "claims": 1}, True),
    ],
)
def test_a_redrive_warns_of_a_handler_that_may_have_done_its_work(fields, is_interrupted):
    ended = CompletedJob(**{"status": "cancelled", "generation": 0, "claims": 0, **fields})

    assert forecasts.was_interrupted(ended) is is_interrupted


def redrive_notes(*jobs):
    return dict(forecasts.forecast_redrive([rows.ids(jobs)])[1])


def test_a_redrive_warns_after_a_crash_a_timeout_or_an_outage():
    ours = ("JobInterrupted", "JobTimeout", "LeaseLost", "PoisonPill", "ProcessDied")
    errors = [f"django_pgjobs.exceptions.{name}" for name in ours]
    errors += [f"django.db.utils.{name}Error" for name in ("Interface", "Internal", "Operational")]
    jobs = [factories.completed_job(status="dead", error_class=error) for error in errors]

    assert redrive_notes(*jobs) == dict.fromkeys(rows.ids(jobs), forecasts.INTERRUPTED)


def test_a_redrive_warns_only_of_fallbacks_that_have_started():
    batch = rows.add_batch()
    single, member, other = (factories.cancelled_job(batch_id=one) for one in (None, batch, None))
    rows.add_dependency(factories.failed_job(started_at=rows.PAST).id, single.id, "failure")
    rows.add_dependency(factories.completed_job().id, batch, "failure", is_batch=True)
    rows.add_dependency(factories.completed_job().id, other.id, "success")
    rows.add_dependency(factories.completed_job().id, other.id, "failure", status="dead")
    rows.add_dependency(factories.pending_job().id, other.id, "failure")

    notes = redrive_notes(single, member, other)

    assert notes == dict.fromkeys([single.id, member.id], forecasts.FALLBACK_RAN)


def test_a_running_fallback_is_foreseen():
    rows.add_dependency(factories.running_job().id, factories.dead_job().id, "failure")

    seen = operations.preview_bulk_action(UnsuccessfulFilter())

    assert (seen.skipped, seen.exceptions) == ({forecasts.BUSY_FALLBACK: 1}, 1)


def test_a_preview_says_what_becomes_of_dependents():
    parent = noop.enqueue()
    child, manual = (noop.using(after=parent).enqueue() for _ in range(2))
    operations.cancel([manual, parent])
    run_jobs()

    assert redrive_notes(parent) == {child.id: forecasts.DEPENDENT}
    assert redrive_notes(manual) == {manual.id: forecasts.CANCELLED_AGAIN}
    assert redrive_notes(parent, child, manual) == {}
    assert dict(forecasts.forecast_redrive([[child.id]]).skips) == {child.id: forecasts.UNMET}
    assert previews.preview(None, ChosenJobs((child.id,)), "cancel").affected == 1


def why(made):
    return " ".join(diagnose(made.id).reasons)


def test_a_manually_cancelled_dependent_needs_its_parent_first(admin_client):
    parent = noop.enqueue()
    child = cancelled(noop.using(after=parent).enqueue())
    cancelled(parent)

    page = admin_client.get(url("completedjob", "change", child.id))

    assert f"pgjobs_redrive {child.id}" not in why(child)
    assert f"pgjobs_redrive {parent.id}" in why(child)
    assert url("completedjob", "act-redrive", child.id) not in page.text
    operations.redrive(parent)
    assert f"pgjobs_redrive {child.id}" in why(child)


def test_rescheduling_is_not_advised_for_an_expired_job():
    expired = factories.scheduled_job(expires_at=factories.server_now() - HOUR)

    assert "pgjobs_reschedule" not in why(expired)
    assert operations.reschedule(expired).expiring == [expired.id]


def test_a_blocked_job_with_a_later_time_is_not_called_due():
    child = noop.using(after=noop.enqueue(), delay=HOUR).enqueue()

    assert diagnose(child.id).conditions[0].is_met is False


def wait_for(waiting, awaited, **fields):
    JobStep.objects.create(
        job_id=waiting.id,
        tenant_id=0,
        name="child",
        kind="job",
        position=1,
        claim=waiting.claims,
        started_at=factories.server_now() - HOUR,
        awaited_id=awaited.id,
        **fields,
    )


def test_jobs_that_wait_for_each_other_are_called_a_deadlock():
    parent = factories.waiting_job("retryable", due_in=HOUR)
    child = noop.using(after=parent.id).enqueue()
    assert "deadlock" not in why(child)

    wait_for(parent, child, is_watched=True)

    assert "deadlock" in why(child)


def test_a_redrive_that_would_replay_an_outdated_failure_is_not_advised():
    parent, child = factories.dead_job(), factories.dead_job()
    wait_for(parent, child, finished_at=factories.server_now())

    operations.redrive(child)

    assert "pgjobs_redrive" not in why(parent)
    assert "'child'" in why(parent)
