"""Pausing and resuming the jobs with one name."""

from __future__ import annotations

import shlex
from datetime import timedelta

import pytest
from django.contrib.auth.models import User
from django.core.management.sql import emit_post_migrate_signal
from django.db import connections
from django.utils import timezone

from django_pgjobs import Limit, enqueue_many, operations
from django_pgjobs.definitions.declarations import list_declarations
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.maintenance.unblocking.pauses import PauseKeeper
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.models.job_names import JobPause
from django_pgjobs.monitoring.diagnosis import diagnose_row
from django_pgjobs.monitoring.status.job_problems import renamed_job_advice
from django_pgjobs.operations.actions.erasure import Person, erase
from django_pgjobs.store.enqueue import store_declarations
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.acceptance.jobs import in_chunks, quick, quick_pair
from tests.app.jobs import echo, noop
from tests.store.calls import claim_jobs
from tests.worker.turns import Turns, registry_of

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("db")]


def gates():
    return list(ActiveJob.objects.order_by("pk").values_list("held_by", flat=True))


def test_a_pause_holds_earlier_and_later_jobs_of_all_queues_and_no_others(tables):
    noop.enqueue()
    assert operations.pause_job(noop, reason="A bug.")
    noop.using(queue="mail", tenant=7).enqueue()
    echo.enqueue()

    assert [run.name for run in run_jobs()] == ["tests.echo"]
    assert gates() == ["job-pause tests.noop"] * 2
    assert set(ActiveJob.objects.values_list("attempt", "started_at")) == {(0, None)}

    assert operations.resume_job("tests.noop")
    assert gates() == [None, None]
    assert len(run_jobs()) == 2


def test_only_a_change_is_reported_and_logged():
    assert [operations.pause_job(noop, reason=why) for why in "ab"] == [True, False]
    assert JobPause.objects.values_list("pause_reason", "paused_by").get() == ("a", "the system")
    assert [operations.resume_job(noop) for _ in range(2)] == [True, False]
    assert [entry.act for entry in AuditEntry.objects.order_by("pk")] == [
        "pause job",
        "resume job",
    ]


def test_former_names_are_paused_too(declare):
    @declare(name="new", former_names=["old"])
    def new(): ...

    for name in ("old", "new"):
        factories.pending_job(job_name=name, payload={})

    operations.pause_job("new")
    assert run_jobs() == []
    operations.resume_job("new")
    assert len(run_jobs()) == 2


def test_resuming_ends_a_pause_from_before_a_rename_and_no_other(declare):
    for name in ("old", "other"):
        operations.pause_job(name)

    @declare(name="new", former_names=["old"])
    def new(): ...

    assert operations.resume_job(new)
    assert JobPause.objects.get().job_name == "other"


@pytest.mark.parametrize("is_migrated", [True, False])
def test_a_renamed_job_stays_paused_until_it_is_resumed(declare, tables, is_migrated):
    # As after a rollback, the database has seen the new name before.
    store_declarations(
        connections["default"],
        list_declarations([JobDefinition(name="new", function=noop.definition.function)]),
    )
    operations.pause_job("old")

    @declare(name="new", former_names=["old"])
    def new(): ...

    if is_migrated:
        emit_post_migrate_signal(verbosity=0, interactive=False, db="default")
        assert JobPause.objects.get().job_names == ["old", "new"]
    new.enqueue()

    assert run_jobs() == []
    assert operations.resume_job(new)
    assert len(run_jobs()) == 1


def test_a_later_pause_of_the_former_name_leaves_the_new_one_running(declare):
    @declare(name="new", former_names=["old"])
    def new(): ...

    operations.pause_job("old")
    factories.pending_job(job_name="old", payload={})
    handle = new.enqueue()

    assert [run.job.id for run in run_jobs()] == [handle.id]


def test_a_probe_of_a_breaker_is_paused_too(connection):
    factories.pending_job(job_name="tests.noop", is_probe=True)
    operations.pause_job(noop)

    assert run_jobs() == []
    assert not ActiveJob.objects.get().is_probe


def test_paused_jobs_leave_the_probes_of_a_breaker_to_the_others(declare):
    @declare(breaker="ocr")
    def scan(): ...

    @declare(breaker="ocr")
    def translate(): ...

    operations.open_breaker("ocr")
    scans = [scan.enqueue() for _ in range(10)]
    translation = translate.enqueue()
    run_jobs()
    operations.pause_job(scan)

    operations.probe_breaker("ocr")
    run_jobs()

    assert translation.status == "completed"
    assert {job.status for job in scans} == {"blocked"}


def test_a_pause_ends_by_itself_and_the_others_go_on():
    operations.pause_job(noop, until=timezone.now() + timedelta(hours=1))
    operations.pause_job(echo)
    noop.enqueue(), echo.enqueue()
    assert run_jobs() == []

    advance(timedelta(hours=1))

    assert [run.name for run in run_jobs()] == ["tests.noop"]
    assert gates() == ["job-pause tests.echo"]
    assert AuditEntry.objects.latest("pk").actor == "maintenance"


def test_maintenance_unblocks_the_jobs_that_a_resume_missed(connection, connect):
    operations.pause_job(noop)
    locked, *_ = [noop.enqueue() for _ in range(3)]
    run_jobs()
    holder = connect(autocommit=False)
    holder.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [locked.id])
    operations.resume_job(noop)
    assert gates() == ["job-pause tests.noop", None, None]
    holder.rollback()

    assert PauseKeeper().run_once(connection, batch_size=1).is_full
    assert gates() == [None] * 3


def test_paused_jobs_pass_on_a_shared_permit(connection):
    limits = [Limit("one", concurrency=1)]
    jobs = registry_of(limits=limits)
    jobs.add(JobDefinition(name="other", function=noop.definition.function, limits=limits))
    worker = Turns(connection, jobs)
    factories.pending_jobs(4)
    other = factories.pending_job(job_name="other")
    (running,) = worker.begin()
    operations.pause_job(running.job_name)

    worker.end(running)

    assert [job.id for _ in range(5) for job in worker.begin()] == [other.pk]


def test_the_claim_reads_the_pause(connection):
    factories.pending_job(job_name="tests.noop")
    operations.pause_job(noop)

    assert claim_jobs(connection).jobs[0].refused_by == "job-pause tests.noop"


def test_a_shell_reads_the_name_in_a_suggested_command_as_one_word(declare):
    name = "Send Ann's report (EU); 100%"

    @declare(name=name)
    def report(): ...

    operations.pause_job(report)
    report.enqueue()

    reasons = diagnose_row(ActiveJob.objects.get(), shows_errors=True).reasons
    (reason,) = [text for text in reasons if "pgjobs_resume" in text]
    advice = renamed_job_advice(name)

    assert shlex.split(reason.partition("pgjobs_resume")[2]) == ["--job", name]
    assert shlex.split(advice.parts[3])[2:4] == ["--job", name]
    assert f'former_names=["{name}"]' in advice


@pytest.mark.parametrize("is_claimed", [False, True])
def test_the_diagnosis_names_the_pause_and_hides_its_reason_from_limited_users(is_claimed):
    operations.pause_job(noop, reason="100 % broken")
    noop.enqueue()
    if is_claimed:
        run_jobs()
    job = ActiveJob.objects.get()

    told = " ".join(diagnose_row(job, shows_errors=True).reasons)
    limited = " ".join(diagnose_row(job, shows_errors=True, tenants=frozenset({0})).reasons)

    assert told.count("100 % broken") == told.count("pgjobs_resume --job tests.noop") == 1
    assert "tests.noop" in limited
    assert "broken" not in limited


def test_an_erasure_clears_the_reason():
    operations.pause_job(noop, reason="For jane@example.com")

    erase(None, Person(text="jane@example.com"))

    assert JobPause.objects.get().pause_reason == ""


@pytest.mark.parametrize(
    ("name", "options"),
    [("", {}), ("a\0", {}), (7, {}), ("a", {"until": "2020-01-01"}), ("a", {"reason": "\0"})],
)
def test_invalid_input_is_an_error(name, options):
    with pytest.raises(OperationError):
        operations.pause_job(name, **options)


@pytest.mark.parametrize("operation", [operations.pause_job, operations.resume_job])
def test_it_needs_the_permission_to_pause_queues(operation):
    with pytest.raises(PermissionRequired):
        operation(noop, user=User.objects.create_user("anna"))


@pytest.mark.slow
def test_workers_get_past_a_paused_backlog_and_are_woken_for_it(processes):
    for job in (quick, in_chunks):
        operations.pause_job(job)
    enqueue_many([job.prepare() for job in (quick, in_chunks) for _ in range(500)])
    other = quick_pair.enqueue()
    processes.worker(durations={"POLL_INTERVAL": 600})
    processes.wait_for_status(other.id, "completed")
    processes.wait_for_sleepers(1)
    assert ActiveJob.objects.filter(status="blocked").count() == 1_000

    for job in (quick, in_chunks):
        operations.resume_job(job)

    processes.wait_until_empty()
