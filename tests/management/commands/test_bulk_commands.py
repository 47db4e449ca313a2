"""pgjobs_redrive, pgjobs_cancel, pgjobs_purge and pgjobs_reschedule."""

from __future__ import annotations

import io
import json
import re
from datetime import timedelta

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.models import ActiveJob, BulkAct, CompletedJob
from django_pgjobs.operations.bulk.work import work_on
from tests import factories
from tests.management.output_lines import run

pytestmark = pytest.mark.usefixtures("tables")

CHOOSE = "ids.*--job.*--all"


def test_jobs_are_redriven_by_id():
    dead, completed = factories.dead_job(), factories.completed_job()

    assert run("pgjobs_redrive", dead.id, completed.id) == [
        "redriven: 1",
        f"skipped: 1 ({completed.id}). The job is neither dead nor cancelled.",
    ]
    assert ActiveJob.objects.get().id == dead.id


def test_a_locked_job_that_was_not_cancelled_is_named(connection, capsys):
    locked, completed = factories.pending_job(), factories.completed_job()

    with connection.transaction():
        connection.execute("SELECT FROM jobs_active FOR UPDATE")
        run("pgjobs_cancel", locked.id, completed.id)

    assert capsys.readouterr().err.endswith(f": {locked.id}\n")


def test_jobs_are_redriven_by_filter_at_a_rate():
    jobs = [factories.dead_job(job_name="a", idempotency_key=key) for key in "xy"]
    factories.dead_job(job_name="b")
    factories.pending_job(job_name="a", idempotency_key="y")

    assert run("pgjobs_redrive", "--job", "a", "--rate", 1000) == [
        "redriven: 1",
        f"conflicting: 1 ({jobs[1].id}). Another job holds its idempotency key.",
    ]


def test_a_dry_run_only_counts():
    factories.dead_job(queue_name="mail", tenant_id=3, fingerprint="f")
    factories.dead_job()
    factories.cancelled_job()

    filters = ["--queue", "mail", "--tenant", "3", "--fingerprint", "f"]
    assert run("pgjobs_redrive", *filters, "--dry-run") == ["would redrive: 1"]
    assert run("pgjobs_redrive", "--all", "--dry-run") == ["would redrive: 2"]
    assert run("pgjobs_redrive", "--status", "cancelled", "--all", "--dry-run") == [
        "would redrive: 1"
    ]
    times = ["--since", "2000-01-01T00:00", "--until", "2001-01-01T00:00+02:00"]
    assert run("pgjobs_redrive", *times, "--dry-run") == ["would redrive: 0"]
    assert CompletedJob.objects.count() == 3


def test_finished_batches_are_reported_after_ctrl_c(monkeypatch):
    factories.dead_job()
    factories.dead_job()

    def give_up(seconds):
        raise KeyboardInterrupt

    monkeypatch.setattr(
        "django_pgjobs.operations.actions.selection.throttled.__kwdefaults__",
        {"clock": lambda: 0.0, "wait": give_up},
    )
    out = io.StringIO()

    with pytest.raises(KeyboardInterrupt):
        call_command("pgjobs_redrive", "--all", "--rate", "1", stdout=out)

    assert out.getvalue() == "redriven: 1\n"


def test_jobs_are_cancelled_by_id_and_by_filter():
    job = factories.pending_job()
    factories.running_job(tenant_id=3)

    assert run("pgjobs_cancel", "--tenant", 3, "--dry-run") == ["would cancel: 1"]
    assert run("pgjobs_cancel", "--tenant", 3) == ["cancelled: 0", "asked to stop: 1"]
    assert run("pgjobs_cancel", job.id, factories.dead_job().id, "--reason", "old") == [
        "cancelled: 1",
        "asked to stop: 0",
        "skipped (finished, not found or locked): 1",
    ]
    message = CompletedJob.objects.get(pk=job.id).error_message
    assert re.fullmatch(r"Cancelled by \S+@\S+: old", message)


@pytest.mark.parametrize("command", ["pgjobs_redrive", "pgjobs_cancel", "pgjobs_purge"])
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([], CHOOSE),
        (["1", "--job", "a"], CHOOSE),
        (["--all", "--job", "a"], CHOOSE),
        (["0"], "id: .*0"),
        (["--job", ""], "--job: .*''"),
        (["--since", "soon"], "--since: .*'soon'"),
        (["--since", "2026-02-30T00:00"], "--since: .*'2026-02-30T00:00'"),
    ],
    ids=str,
)
def test_invalid_options_are_rejected(command, options, message):
    factories.pending_job()
    factories.dead_job()

    with pytest.raises(CommandError, match=message):
        run(command, *options)

    assert (ActiveJob.objects.count(), CompletedJob.objects.count()) == (1, 1)


@pytest.mark.parametrize("rate", ["0", "-1", "nan", "inf", "fast"])
def test_the_rate_must_be_positive(rate):
    with pytest.raises(CommandError, match=r"--rate: .* 0"):
        run("pgjobs_redrive", "--all", f"--rate={rate}")


def test_jobs_are_purged_by_id_and_by_filter(monkeypatch):
    dead, running = factories.dead_job(), factories.running_job()
    factories.pending_jobs(2, queue_name="mail")

    assert run("pgjobs_purge", dead.id, running.id) == [
        "purged: 1",
        "skipped (running, not found or locked): 1",
    ]
    monkeypatch.setattr("builtins.input", lambda question: "no")
    with pytest.raises(CommandError, match="Not confirmed"):
        run("pgjobs_purge", "--queue", "mail")
    monkeypatch.setattr("builtins.input", lambda question: "yes")
    assert run("pgjobs_purge", "--queue", "mail") == ["purged: 2"]
    assert run("pgjobs_purge", "--status", "dead", "--no-input") == ["purged: 0"]
    assert ActiveJob.objects.get().pk == running.id


def test_results_can_be_printed_as_json():
    job, dead = factories.pending_job(), factories.dead_job()

    def answer(*command):
        return json.loads("\n".join(run(*command, "--json")))

    assert answer("pgjobs_cancel", "--all", "--dry-run") == {"matching": 1}
    assert answer("pgjobs_reschedule", job.id)["skipped"] == []
    assert answer("pgjobs_cancel", job.id) == {
        "cancelled": [job.id],
        "requested": [],
        "skipped": [],
    }
    assert answer("pgjobs_redrive", "--all", "--background")["matching"] == 1
    assert answer("pgjobs_purge", dead.id)["purged"] == [dead.id]


def test_waiting_jobs_are_rescheduled():
    waiting, running = factories.scheduled_job(), factories.running_job()
    expiring = factories.pending_job(expires_at=factories.server_now() + timedelta(hours=1))

    later = run(
        "pgjobs_reschedule", waiting.id, running.id, expiring.id, "--at", "2100-01-01T00:00"
    )

    assert later == [
        "rescheduled: 1",
        f"would have expired by then: 1: {expiring.id}",
        f"skipped (running, suspended, finished, not found or locked): 1: {running.id}",
    ]
    assert ActiveJob.objects.get(pk=waiting.id).scheduled_at.year == 2100
    assert run("pgjobs_reschedule", waiting.id) == ["rescheduled: 1"]
    assert ActiveJob.objects.get(pk=waiting.id).status == "pending"
    with pytest.raises(CommandError, match=r"id: .*0"):
        run("pgjobs_reschedule", 0)


@pytest.mark.parametrize("by_id", [True, False])
def test_force_cancels_running_jobs_at_once(by_id):
    ids = [factories.pending_job().id, factories.running_job().id]

    lines = run("pgjobs_cancel", *(ids if by_id else ["--all"]), "--force")

    assert lines[:2] == ["cancelled: 2", "asked to stop: 0"]
    assert not ActiveJob.objects.exists()
    with pytest.raises(CommandError, match=r"--force.*--background"):
        run("pgjobs_cancel", "--all", "--force", "--background")


def test_a_reschedule_in_the_background_keeps_its_time():
    factories.scheduled_job()

    run("pgjobs_reschedule", "--all", "--at", "2100-06-01", "--background")
    work_on(BulkAct.objects.get().pk)

    assert ActiveJob.objects.get().scheduled_at.year == 2100


@pytest.mark.parametrize("option", ["--background", "--rate=5"])
def test_listed_jobs_are_handled_at_once_with_a_warning(option, capsys):
    dead = factories.dead_job()

    assert run("pgjobs_redrive", dead.id, option) == ["redriven: 1"]
    assert option.partition("=")[0] in capsys.readouterr().err
