"""After a deploy that breaks stored jobs, the counts, labels and advice are true."""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import timedelta

import pytest
from django.core.management import call_command
from django.urls import reverse

from django_pgjobs import operations
from django_pgjobs.definitions.registry import registry
from django_pgjobs.handler.errors import NEEDS_NEWER_CODE
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt, JobWorker
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.monitoring.errors import error_groups
from django_pgjobs.states import SETTLE
from django_pgjobs.store.monitoring.errors import list_refused_jobs
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.docs.blocks import DOCS, blocks_of
from tests.monitoring.backlogs import failing, problems_of, site

__all__ = ["site"]

HOUR = timedelta(hours=1)


def fix_of(client):
    page = client.get(reverse("admin:app_list", args=["django_pgjobs"]))
    return page.context["problems"][0][1], page.text


def test_the_advice_on_a_renamed_argument_fixes_it_afterward(site, declare, admin_client, caplog):
    @declare(name="shop.charge")
    def renamed(*, order_id: int, cents: int): ...

    old = factories.pending_job(job_name="shop.charge", payload={"order_id": 1, "euros": 3})
    run_jobs(raise_errors=False)
    new = renamed.enqueue(order_id=2, cents=500)
    (problem,) = problems_of(site)
    for text in (problem.detail, caplog.text, " ".join(diagnose(old.pk).reasons)):
        assert ("upcast" in text, "Deploy" in text, "other code" in text) == (True, False, False)
    assert fix_of(admin_client)[0].label == "View jobs"

    registry.remove(renamed.definition)
    blocks = blocks_of(DOCS / "operate" / "zero-downtime.md")
    (recipe,) = (block.code for block in blocks if "def upcast" in block.code)
    code = recipe.replace("@job(", "@job(name='shop.charge', ").replace("...", "return cents")
    exec(code, {"job": declare, "__name__": __name__})  # noqa: S102
    operations.reschedule([old.pk])
    run_jobs()

    assert dict(CompletedJob.objects.values_list("pk", "result")) == {old.pk: 300, new.id: 500}
    assert problems_of(site) == []


@pytest.mark.parametrize("fault", ["arguments", "upcast"])
def test_errors_outside_the_handler_are_grouped_by_job(site, declare, fault):
    def upcast(arguments, version):
        return arguments if fault == "arguments" else arguments["missing"]

    @declare(payload_version=2, upcast=upcast)
    def resize(): ...

    @declare(payload_version=2, upcast=upcast)
    def export(): ...

    for job in (resize, resize, export):
        factories.pending_job(job_name=job.name, payload={"old": 1})

    run_jobs(raise_errors=False)

    groups = error_groups()
    assert [(one.job_name, one.jobs) for one in groups] == [(resize.name, 2), (export.name, 1)]


def test_a_name_with_many_refusals_hides_no_other(site):
    for name, suffix, jobs in (("old worker", "", 1), ("few", "a1", 1), ("many", "b2", 5)):
        for job in factories.pending_jobs(jobs, job_name=name):
            fingerprint = NEEDS_NEWER_CODE + suffix
            factories.JobAttemptFactory(job_id=job.pk, job_name=name, fingerprint=fingerprint)
    factories.JobAttemptFactory(job_id=factories.pending_job().pk, fingerprint="f")

    found = list_refused_jobs(site, fingerprint=NEEDS_NEWER_CODE, within=HOUR, most=4, limit=9)

    assert [(one.job_name, one.jobs, one.has_more) for one in found] == [
        ("many", 2, True),
        ("few", 1, False),
        ("old worker", 1, False),
    ]


def test_a_dead_job_does_not_hide_the_button_that_retries_the_others(site, admin_client):
    factories.dead_job(fingerprint="f")
    assert fix_of(admin_client)[0].retry == ""

    failing(attempts=3)

    fix, page = fix_of(admin_client)
    assert "/redrive/" in fix.url
    assert "/reschedule/?status=failed" in fix.retry
    assert "Retry now…" in page


def test_a_preview_counts_the_hooks_that_a_cancellation_starts(site, declare, capsys):
    @declare
    def refund(): ...

    @declare(on_failure=refund)
    def charge(): ...

    charge.enqueue()
    run_jobs()
    for name in (charge.name, charge.name, "tests.noop"):
        factories.pending_job(job_name=name)

    seen = operations.preview_bulk_action(operations.UnfinishedFilter(queue="default"))
    call_command("pgjobs_cancel", "--all", "--dry-run")
    call_command("pgjobs_cancel", "--all")

    assert seen.notes.total() == ActiveJob.objects.filter(job_name=refund.name).count() == 2
    assert "note: 2 " in capsys.readouterr().out


@pytest.mark.parametrize("command", ["pgjobs_stats", "pgjobs_health"])
def test_a_capped_count_says_so(site, capsys, command):
    factories.pending_job(queue_name="mail")
    site.execute(
        "INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name) "
        "SELECT 1, now(), now(), 'pending', 'x' FROM generate_series(1, 10001)"
    )

    def output(*options):
        with suppress(SystemExit):
            call_command(command, *options)
        return capsys.readouterr().out

    is_health, data = command == "pgjobs_health", json.loads(output("--json"))
    queues = data["queues"] if is_health else data
    counts = [(row["pending"], row["has_more_pending"]) for row in queues]
    assert counts == [(10_000, True), (1, False)]
    assert {"10000+", "1"} <= set(output(*["--text"] * is_health).split())


def test_a_job_in_a_backlog_is_not_told_of_a_slot_between_two_jobs(site):
    JobWorker.objects.update(running=3)
    first, second = factories.pending_jobs(2)

    assert "have free slots" in " ".join(diagnose(first.pk).reasons)
    assert "are busy" in " ".join(diagnose(second.pk).reasons)


def test_only_unknown_names_are_marked_as_not_registered(site, admin_client, monkeypatch):
    known = dict(registry._definitions)
    email = "django_pgjobs.mail.send_email"
    known.pop(email, None)
    monkeypatch.setattr(registry, "_definitions", known)
    for name in (email, SETTLE, "shop.removed"):
        factories.pending_job(job_name=name)

    page = admin_client.get(reverse("admin:django_pgjobs_activejob_names"))

    assert [row["name"] for row in page.context["rows"] if not row["is_registered"]] == [
        "shop.removed"
    ]


@pytest.mark.parametrize("message", ["Field required", "Field required."])
def test_a_workers_reason_ends_with_one_period(site, declare, message):
    @declare(name="shop.charge")
    def renamed(*, cents: int): ...

    factories.pending_job(job_name="shop.charge", payload={"euros": 3})
    run_jobs(raise_errors=False)
    JobAttempt.objects.update(error_message=message)

    (problem,) = problems_of(site)
    assert "Field required. If the job's" in problem.detail
