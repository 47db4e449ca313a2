"""Commands that show jobs and queues, and pause and resume these."""

from __future__ import annotations

import io
import json
import re

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.models import AuditEntry, JobAttempt, QueueConfig
from tests import factories

pytestmark = pytest.mark.usefixtures("tables")


def run(*command):
    out = io.StringIO()
    call_command(*map(str, command), stdout=out)
    return out.getvalue()


def ids(*options):
    return [job["id"] for job in json.loads(run("pgjobs_list", "--json", *options))]


def test_jobs_of_both_tables_are_listed_the_newest_first():
    dead = factories.dead_job(queue_name="mail", tenant_id=7)
    pending = factories.pending_job(job_name="shop.old")
    completed = factories.completed_job()

    assert ids() == sorted([dead.id, pending.id, completed.id], reverse=True)
    assert ids("--limit", 1) == [max(dead.id, pending.id, completed.id)]
    assert ids("--status", "dead") == ids("--queue", "mail") == ids("--tenant", 7) == [dead.id]
    assert ids("--job", "shop.old", "--status", "pending") == [pending.id]
    titles, line = run("pgjobs_list", "--status", "dead").splitlines()
    assert titles.split() == ["ID", "STATUS", "SINCE", "QUEUE", "TENANT", "JOB"]
    assert re.fullmatch(rf"{dead.id} +dead +\S+ \S+ +mail +7 +{dead.job_name}", line)


def test_a_job_is_shown_with_its_arguments_and_attempts():
    job = factories.dead_job(payload={"order": 17}, attempt=2)

    text = run("pgjobs_show", job.id)
    shown = json.loads(run("pgjobs_show", job.id, "--json"))

    assert f"id: {job.id}\nstatus: dead\n" in text
    assert '"order": 17' in text
    assert shown["payload"] == {"order": 17}
    assert [attempt["outcome"] for attempt in shown["attempts"]] == ["failed", "failed"]
    with pytest.raises(CommandError, match=f"There is no job {job.id + 1}"):
        run("pgjobs_show", job.id + 1)


def test_queues_are_paused_and_resumed():
    assert run("pgjobs_pause", "mail", "--reason", "bounces") == "mail: paused\n"
    assert run("pgjobs_pause", "mail") == "mail: paused before\n"
    assert QueueConfig.objects.get().pause_reason == "bounces"
    assert json.loads(run("pgjobs_resume", "mail", "other", "--json")) == {
        "resumed": ["mail"],
        "unchanged": ["other"],
    }
    assert AuditEntry.objects.count() == 2
    with pytest.raises(CommandError, match="queue"):
        run("pgjobs_pause", "a b")


def test_figures_of_queues():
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
def test_a_misspelt_queue_is_pointed_out(command, capsys):
    factories.pending_job(queue_name="payroll")

    run(command, "payroll", "default")
    assert capsys.readouterr().err == ""
    run(command, "payrol")
    assert "Did you mean 'payroll'?" in capsys.readouterr().err
