"""Lists in filters, short and misspelled names, and unknown ids."""

from __future__ import annotations

import io

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, QueueConfig
from tests import factories
from tests.management.calls import answer, run

pytestmark = pytest.mark.usefixtures("tables")


def listed(*options):
    return sorted(job["id"] for job in answer("pgjobs_list", *options))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "key"),
    [
        ("cancel", "cancelled"),
        ("reschedule", "rescheduled"),
        ("purge", "purged"),
        ("redrive", "redriven"),
    ],
)
def test_every_combination_of_listed_values_is_selected(command, key):
    make = factories.dead_job if command == "redrive" else factories.pending_job
    jobs = {
        (name, queue, tenant): make(job_name=f"shop.{name}", queue_name=queue, tenant_id=tenant).id
        for name, queue, tenant in ["xa0", "yb7", "xb0", "za0", "xc0", "xa8"]
    }
    wanted = list(jobs.values())[:3]
    filters = ["--job=x,y", "--queue=a", "--queue=b,a", "--tenant=0,7"]

    assert listed(*filters) == wanted
    assert answer(f"pgjobs_{command}", *filters, "--dry-run") == {"matching": 3}
    assert sorted(answer(f"pgjobs_{command}", *filters, "--no-input")[key]) == wanted


def test_statuses_of_both_tables_can_be_listed_together():
    wanted = [factories.dead_job().id, factories.failed_job().id]
    factories.pending_job()

    assert listed("--status=Dead,retrying") == sorted(wanted)
    assert answer("pgjobs_purge", "--status=dead,retrying", "--noinput")["purged"] == wanted


def test_bulk_actions_for_a_list_share_the_rate():
    for queue in "ab":
        factories.dead_job(queue_name=queue)

    done = answer("pgjobs_redrive", "--queue=a,b,default", "--rate=10", "--background")

    assert done["matching"] == len(done["entries"]) == 2
    assert [act.rate for act in BulkAct.objects.all()] == [5, 5]


def test_a_short_job_name_works_unless_it_is_ambiguous():
    night = factories.dead_job(job_name="night.jobs.kaboom")
    comma = factories.pending_job(job_name="kaboom,kaboom")
    assert listed("--job=kaboom") == listed("--job=Jobs.Kaboom") == [night.id]
    assert listed("--job=kaboom,kaboom") == [comma.id]

    factories.pending_job(job_name="day.jobs.kaboom")
    with pytest.raises(CommandError, match=r"day\.jobs\.kaboom, night\.jobs\.kaboom"):
        listed("--job=kaboom")

    exact = factories.pending_job(job_name="kaboom")
    assert listed("--job=kaboom") == [exact.id]


@pytest.mark.parametrize("command", ["list", "cancel", "redrive", "purge"])
@pytest.mark.parametrize(
    ("option", "meant"),
    [("--queue=payroll,payrol", "'payroll'"), ("--job=remind,remnid", r"'shop\.remind'")],
)
def test_a_misspelled_name_is_refused_before_anything_changes(command, option, meant):
    factories.pending_job(job_name="shop.remind", queue_name="payroll")

    with pytest.raises(CommandError, match=meant):
        run(f"pgjobs_{command}", option)

    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize("option", ["--queue=import-7", "--queue=zzz", "--job=zzz"])
def test_a_script_may_name_something_whose_last_job_is_gone(option):
    factories.pending_job(queue_name="import-8")

    assert answer("pgjobs_cancel", option, stderr=(err := io.StringIO()))["cancelled"] == []
    assert option.partition("=")[2] in err.getvalue()


def test_all_queue_names_are_checked_before_one_is_paused():
    with pytest.raises(CommandError, match="a b"):
        run("pgjobs_pause", "default", "a b")
    assert not QueueConfig.objects.exists()

    assert answer("pgjobs_pause", "default", "email,")["paused"] == ["default", "email"]


@pytest.mark.parametrize("command", ["show", "why", "cancel", "redrive", "purge", "reschedule"])
def test_an_unknown_id_is_an_error_after_the_others_are_handled(command):
    job, out = factories.pending_job(), io.StringIO()

    with pytest.raises(CommandError, match=f"Job {job.id + 1} "):
        call_command(f"pgjobs_{command}", job.id + 1, job.id, "--json", stdout=out)

    assert str(job.id) in out.getvalue()
    assert ActiveJob.objects.exists() == (command not in {"cancel", "purge"})


@pytest.mark.parametrize(
    ("command", "meant"),
    [
        (["pgjobs_doctor", "--skip=locks,vacum"], "'vacuum'"),
        (["pgjobs_stats", "--shard=default,defualt"], "'default'"),
        (["pgjobs_explain", "--queue=DEFAULT"], "'default'"),
        (["pgjobs_move_tenant", "7", "--from=default", "--to=defualt"], "shards are: default"),
        (["pgjobs_list", "--status=canceled"], "'cancelled'"),
    ],
    ids=str,
)
def test_other_names_get_a_suggestion(command, meant):
    with pytest.raises(CommandError, match=meant):
        run(*command)


def test_jobs_are_paused_and_resumed_by_their_short_names():
    factories.pending_job(job_name="shop.remind")

    with pytest.raises(CommandError, match="remnid"):
        run("pgjobs_pause", "default", "--job=remnid")
    assert answer("pgjobs_pause", "default", "--job=remind")["paused"] == [
        "default",
        "shop.remind",
    ]
    ActiveJob.objects.all().delete()
    assert answer("pgjobs_resume", job="remind")["resumed"] == ["shop.remind"]
    with pytest.raises(CommandError, match="--job"):
        run("pgjobs_resume")
