"""A job's current name selects its former names too, and a former name only itself."""

from __future__ import annotations

import json
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import monitoring, operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.operations import UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.testing import run_jobs
from tests import factories

pytestmark = pytest.mark.django_db

NEW = "docs.jobs.paginate"
OLD = "docs.jobs.cut_up"


@pytest.fixture(autouse=True)
def paginate(declare):
    @declare(name=NEW, former_names=[OLD, "files.jobs.paginate"])
    def paginate(): ...

    for name in (OLD, NEW):
        factories.pending_job(job_name=name, payload={})
    return paginate


def waiting():
    return sorted(ActiveJob.objects.values_list("job_name", flat=True))


def run_command(*args):
    call_command(*args, "--json", stdout=(output := StringIO()))
    return json.loads(output.getvalue())


@pytest.mark.parametrize(
    ("name", "selected"),
    [(NEW, [OLD, NEW]), ("paginate", [OLD, NEW]), (OLD, [OLD]), ("cut_up", [OLD])],
)
def test_filters_and_commands_select_the_same_jobs(name, selected):
    for stored in (OLD, NEW):
        job = factories.dead_job(job_name=stored, attempt=1)
        JobAttempt.objects.filter(job_id=job.pk).update(job_name=stored, fingerprint="f")
    listed = run_command("pgjobs_list", "--job", name, "--status", "pending")

    assert len(listed) == len(selected)
    assert operations.count_matching(UnfinishedFilter(job=name)) == len(selected)
    assert operations.count_matching(UnsuccessfulFilter(job=name)) == len(selected)
    errors = sum(group.jobs for group in monitoring.error_groups(job=name))
    assert errors == len(selected)
    run_command("pgjobs_purge", "--job", name, "--status", "pending", "--no-input")
    assert waiting() == sorted({OLD, NEW} - {*selected})


def test_a_filter_takes_the_job_itself(paginate):
    assert UnfinishedFilter(job=paginate) == UnfinishedFilter(job=NEW)
    assert len(operations.cancel_matching(UnfinishedFilter(job=paginate)).cancelled) == 2


def test_a_queryset_selects_by_the_same_rule():
    assert ActiveJob.objects.of_job(NEW).count() == 2
    assert ActiveJob.objects.of_job(OLD).get().job_name == OLD


def test_a_job_counts_once_if_a_command_gets_both_names():
    assert run_command("pgjobs_cancel", "--job", f"{OLD},{NEW}", "--dry-run")["matching"] == 2


@pytest.mark.parametrize("name", ["cut_up", "no_such_job"])
def test_an_ambiguous_or_unknown_short_name_is_refused(name):
    factories.pending_job(job_name="other.cut_up")

    with pytest.raises(OperationError, match=name):
        operations.cancel_matching(UnfinishedFilter(job=name))

    assert ActiveJob.objects.count() == 3


def test_two_former_names_do_not_stand_for_the_current_one(declare):
    @declare(name="docs.merge", former_names=["a.staple", "b.staple"])
    def merge(): ...

    with pytest.raises(CommandError, match="ambiguous"):
        run_command("pgjobs_purge", "--job", "staple", "--no-input")


def test_a_stored_job_of_another_codebase_is_found_by_its_short_name():
    factories.pending_job(job_name="billing.settle_up")

    assert operations.count_matching(UnfinishedFilter(job="settle_up")) == 1


@pytest.mark.parametrize("name", ["billing.settle_up", "billing.jobs.paginate"])
def test_a_dotted_name_that_matches_nothing_warns(name, caplog):
    assert operations.cancel_matching(UnfinishedFilter(job=name)).cancelled == []
    assert [name in message for message in caplog.messages] == [True]


def test_a_former_name_is_paused_and_resumed_alone():
    operations.pause_job(OLD)
    assert [run.name for run in run_jobs()] == [NEW]

    assert operations.resume_job(OLD)
    assert [run.name for run in run_jobs()] == [OLD]


def test_a_former_name_does_not_resume_the_whole_job(paginate):
    operations.pause_job(paginate)

    with pytest.raises(OperationError, match=NEW):
        operations.resume_job(OLD)

    assert run_jobs() == []
