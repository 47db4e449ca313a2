"""What previews, pgjobs_redrive and pgjobs_why say about a redrive."""

from __future__ import annotations

import pytest
from django.core.management import CommandError
from django.db import connection as django_connection
from django.db import transaction

from django_pgjobs import enqueue_batch
from django_pgjobs.operations.actions import forecasts
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.management.output_lines import run
from tests.producer.payments import done, note, pay

__all__ = ["done", "note", "pay"]


pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.slow
@pytest.mark.parametrize("in_batch", [False, True])
def test_previews_warn_of_work_and_count_dependents(declare, note, admin_client, in_batch):
    @declare(max_attempts=1)
    def book():
        with transaction.atomic(), django_connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION READ ONLY")
            cursor.execute("DELETE FROM job_keys")

    with transaction.atomic():
        batch = enqueue_batch([])
        job = book.using(batch=batch).enqueue()
    slip = note.using(after=job).enqueue("slip")
    note.using(after_failed=batch if in_batch else job).enqueue("check")
    run_jobs(raise_errors=False)

    assert "may already have done its work" in " ".join(run("pgjobs_why", job.id))
    notes = {forecasts.DEPENDENT: slip, forecasts.INTERRUPTED: job, forecasts.FALLBACK_RAN: job}
    assert set(run("pgjobs_redrive", job.id, "--dry-run")) == {
        "would redrive: 1",
        *(f"note: 1 ({one.id}). {text}" for text, one in notes.items()),
    }
    page = admin_client.get(url("completedjob", "redrive"), {"status": "dead"})
    assert all(text in page.context["explanation"] for text in notes)


def test_a_dry_run_takes_ids(pay, done):
    job = pay.enqueue(7, 3000)

    assert run("pgjobs_cancel", job.id, job.id, "--dry-run") == ["would cancel: 1"]
    with pytest.raises(CommandError, match="987654321"):
        run("pgjobs_cancel", job.id, 987654321, "--dry-run")
    with pytest.raises(CommandError, match="--children"):
        run("pgjobs_cancel", job.id, "--children", "--dry-run")
    run_jobs()

    assert done == [3000]


@pytest.mark.slow
def test_a_job_that_is_cancelled_again_is_named(pay, note, done):
    parent = pay.enqueue(7, 3000)
    child = note.using(after=parent).enqueue("slip")
    parent.cancel()
    run_jobs()
    assert run("pgjobs_cancel", child.id, "--dry-run") == ["would cancel: 1"]
    child.cancel()

    line = f"note: 1 ({child.id}). {forecasts.CANCELLED_AGAIN}"
    assert run("pgjobs_redrive", child.id, parent.id, "--dry-run") == ["would redrive: 2"]
    assert line in run("pgjobs_redrive", child.id, "--dry-run")
    assert line in run("pgjobs_redrive", child.id)
    parent.redrive()
    run_jobs()
    assert done[-1] == ("slip", [3000])


def test_a_job_that_was_superseded_twice_is_explained(pay):
    jobs = []
    for _ in range(3):
        jobs.append(pay.using(replace=True).enqueue(7, -1).id)
        run_jobs(raise_errors=False)

    assert f"conflicting: 1 ({jobs[0]}). {forecasts.SUPERSEDED}" in run("pgjobs_redrive", jobs[0])
    assert f"latest job with its key is #{jobs[2]}" in " ".join(run("pgjobs_why", jobs[0]))
