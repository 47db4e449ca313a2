"""Commands that show jobs and queues, and that pause and resume queues."""

from __future__ import annotations

import io
import json
import re
from datetime import timedelta

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import JobContext
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob, JobAttempt, QueueConfig
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop

pytestmark = pytest.mark.usefixtures("tables")


def run(*command):
    out = io.StringIO()
    call_command(*map(str, command), stdout=out)
    return out.getvalue()


def ids(*options):
    return [job["id"] for job in json.loads(run("pgjobs_list", "--json", *options))]


def test_jobs_of_both_tables_are_listed_newest_first():
    dead = factories.dead_job(queue_name="mail", tenant_id=7)
    pending = factories.pending_job(job_name="shop.old")
    completed = factories.completed_job()

    assert ids() == sorted([dead.id, pending.id, completed.id], reverse=True)
    assert ids("--limit", 1) == [max(dead.id, pending.id, completed.id)]
    assert ids("--status", "dead") == ids("--queue", "mail") == ids("--tenant", 7) == [dead.id]
    assert ids("--job", "shop.old", "--status", "pending") == [pending.id]
    titles, line = run("pgjobs_list", "--status", "dead").splitlines()
    assert titles.split() == ["ID", "STATUS", "TIME", "QUEUE", "TENANT", "JOB", "WAIT", "ERROR"]
    assert re.fullmatch(rf"{dead.id} +dead +finished \S+ \S+ +mail +7 +{dead.job_name} .*", line)


def test_a_job_that_finishes_between_the_queries_is_listed_once():
    job = factories.pending_job()
    factories.completed_job(id=job.id)

    (listed,) = json.loads(run("pgjobs_list", "--json"))

    assert (listed["id"], listed["status"]) == (job.id, "completed")


def test_a_job_is_shown_with_its_arguments_and_attempts():
    job = factories.dead_job(payload={"order": 17}, attempt=2)

    text = run("pgjobs_show", job.id)
    shown = json.loads(run("pgjobs_show", job.id, "--json"))

    assert f"id: {job.id}\nstatus: dead\n" in text
    assert '"order": 17' in text
    assert shown["payload"] == {"order": 17}
    assert [attempt["outcome"] for attempt in shown["attempts"]] == ["failed", "failed"]
    with pytest.raises(CommandError, match=f"Job {job.id + 1} "):
        run("pgjobs_show", job.id + 1)


@pytest.mark.parametrize(("stored", "shown"), [("failed", "retrying"), ("retryable", "snoozed")])
def test_text_shows_the_readable_status_and_json_the_stored_one(stored, shown):
    job = factories.failed_job()
    ActiveJob.objects.update(status=stored)
    factories.pending_job()

    assert ids("--status", stored) == ids("--status", shown) == [job.id]
    assert run("pgjobs_list", "--status", stored).splitlines()[1].split()[1] == shown
    assert f"status: {shown}\n" in run("pgjobs_show", job.id)
    assert json.loads(run("pgjobs_show", job.id, "--json"))["status"] == stored
    for command in ("pgjobs_cancel", "pgjobs_purge"):
        for status in (stored, shown):
            counted = json.loads(run(command, "--status", status, "--dry-run", "--json"))
            assert counted == {"matching": 1}


@pytest.mark.slow
def test_explain_prints_colors_unescaped():
    assert run("pgjobs_explain", "--force-color").startswith("\x1b[")


def test_queues_are_paused_and_resumed():
    assert run("pgjobs_pause", "mail", "--reason", "bounces") == "mail: paused\n"
    assert run("pgjobs_pause", "mail") == "mail: already paused\n"
    assert QueueConfig.objects.get().pause_reason == "bounces"
    assert json.loads(run("pgjobs_resume", "mail", "other", "--json")) == {
        "resumed": ["mail"],
        "unchanged": ["other"],
    }
    assert AuditEntry.objects.count() == 2
    with pytest.raises(CommandError, match="queue"):
        run("pgjobs_pause", "a b")


def test_stats_shows_the_numbers_of_each_queue():
    factories.pending_jobs(3, queue_name="mail")
    factories.running_job(queue_name="mail")

    (queue,) = json.loads(run("pgjobs_stats", "--json"))
    _, line = run("pgjobs_stats").splitlines()

    assert (queue["queue"], queue["pending"], queue["running"]) == ("mail", 3, 1)
    assert line.split()[:3] == ["mail", "3", "1"]


def test_the_traceback_of_the_last_attempt_is_shown():
    job = factories.dead_job(attempt=2)
    JobAttempt.objects.update(traceback="in connect")
    JobAttempt.objects.filter(claim=2).update(traceback="in charge")

    assert run("pgjobs_show", job.id).endswith("\n\nin charge\n")
    attempts = json.loads(run("pgjobs_show", job.id, "--json"))["attempts"]
    assert [attempt["traceback"] for attempt in attempts] == ["in connect", "in charge"]


@pytest.mark.parametrize("command", ["pgjobs_pause", "pgjobs_resume"])
def test_a_misspelled_queue_gets_a_warning(command, capsys):
    factories.pending_job(queue_name="payroll")

    run(command, "payroll", "default")
    assert capsys.readouterr().err == ""
    run(command, "payrol")
    assert "Did you mean 'payroll'?" in capsys.readouterr().err


def test_the_list_shows_the_latest_error_and_what_each_time_means():
    dead = factories.dead_job(error_class="KeyError", error_message="no\nkey " + "x" * 5_000)
    failed, running = factories.failed_job(attempt=2), factories.running_job()
    JobAttempt.objects.filter(job_id=failed.id, claim=2).update(
        error_class="E", error_message="second"
    )

    rows = {int(line.split()[0]): line for line in run("pgjobs_list").splitlines()[1:]}

    assert [rows[job.id].split()[2] for job in (dead, failed, running)] == [
        "finished",
        "due",
        "started",
    ]
    assert "KeyError: no key x" in rows[dead.id]
    assert len(rows[dead.id]) < 250
    assert rows[failed.id].endswith("second")
    assert rows[running.id].endswith("-")


def test_the_list_is_limited_to_a_period():
    old, new, dead = factories.pending_job(), factories.pending_job(), factories.dead_job()
    earlier = factories.server_now() - timedelta(hours=5)
    ActiveJob.objects.filter(pk=old.id).update(created_at=earlier)
    CompletedJob.objects.update(created_at=earlier, completed_at=factories.server_now())

    assert set(ids("--since", "1h")) == {new.id, dead.id}
    assert ids("--until", "2h") == [old.id]


@pytest.mark.parametrize("command", ["pgjobs_list", "pgjobs_why", "pgjobs_show"])
def test_a_line_break_does_not_split_a_row(command):
    job = factories.dead_job(job_name="one\ntwo\u2028three", error_message="one\ntwo")

    lines = run(command, *([] if command == "pgjobs_list" else [job.id])).splitlines()

    assert not [line for line in lines if line.startswith(("two", "three"))]


def test_the_kept_logs_are_shown_once_each():
    job = factories.dead_job(attempt=2, log="last try")
    JobAttempt.objects.update(log="first try")
    completed = factories.completed_job(log="all done")
    JobAttempt.objects.filter(claim=2).update(log="last try")

    text = run("pgjobs_show", job.id, completed.id)

    assert [text.count(log) for log in ("first try", "last try", "all done")] == [1, 1, 1]
    assert json.loads(run("pgjobs_show", completed.id, "--json"))["log"] == "all done"


def test_stats_counts_blocked_jobs_even_if_their_queue_has_no_others():
    noop.using(after=noop.enqueue(), queue="later").enqueue()

    queues = json.loads(run("pgjobs_stats", "--json"))

    assert {row["queue"]: row["blocked"] for row in queues} == {"default": 0, "later": 1}


def test_why_gives_the_reason_for_a_pause_and_the_command_that_ends_it():
    job = factories.pending_job(queue_name="mail")
    run("pgjobs_pause", "mail", "--reason", "bounces")

    assert re.search(r"bounces.*pgjobs_resume mail", run("pgjobs_why", job.id))


def test_a_job_is_shown_with_its_output(declare):
    @declare
    def writes(context: JobContext):
        context.write("50%\r100%\n\x1b[2Jdone")

    job = writes.enqueue()
    silent = noop.enqueue()
    run_jobs()

    text = run("pgjobs_show", job.id)
    assert "output:" not in run("pgjobs_show", silent.id)
    assert "\noutput:\n100%\n" in text
    assert "\x1b" not in text
    output = json.loads(run("pgjobs_show", job.id, "--json"))["output"]
    assert output == {"text": "100%\n\x1b[2Jdone", "is_cut": False}
