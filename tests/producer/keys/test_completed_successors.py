"""If a cancelled job completes anyway, its successor is completed with that result."""

from __future__ import annotations

from dataclasses import dataclass

import pytest
from django.db import transaction

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import ResultNotStored
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations import Person
from django_pgjobs.producer.gates.dependents import unblock_dependents
from django_pgjobs.store.finish.finishing import Success, complete_jobs
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.producer.attempts import running
from tests.producer.races import start
from tests.store import calls

pytestmark = pytest.mark.usefixtures("tables")

ENCRYPTION = {"ENCRYPT": True}


@dataclass
class Receipt:
    customer_id: int


@pytest.fixture
def done():
    return []


@pytest.fixture
def note(declare, done):
    @declare(name="note")
    def note(context: JobContext, text: str):
        done.append([text, *(parent.result for parent in context.parents)])

    return note


@pytest.fixture
def export(declare, done):
    """A unique job that never looks at its cancellation."""

    @declare(name="clean_up")
    def clean_up():
        done.append("cleaned")

    @declare(name="export", unique_by=[], on_failure=clean_up)
    def export(label: str):
        done.append(label)
        return f"{label}.csv"

    return export


def restart(export, **options):
    """Return a job that has completed despite its cancellation, and its successor."""
    old = export.using(tags=["old"]).enqueue("old")
    with running():
        old.cancel()
        new = export.using(tags=["new"], **options).enqueue("new")
    return old, new


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_the_second_handle_has_the_result(export, done, settings, is_encrypted):
    if is_encrypted:
        settings.PGJOBS = settings.PGJOBS | ENCRYPTION | {"ENCRYPTION_KEYS": [new_key()]}
    old, new = restart(export)
    run_jobs()

    assert (new.status, new.result, done) == ("completed", "old.csv", ["old"])
    row = CompletedJob.objects.get(pk=new.id)
    assert (row.end_reason, row.cause_id, row.started_at) == ("unneeded", old.id, None)
    assert ("old.csv" in str(row.result)) != is_encrypted


@pytest.mark.parametrize("moment", ["before the end", "after the end"])
def test_a_job_after_the_successor_runs_once(export, note, done, moment):
    old = export.enqueue("old")
    note.using(after=old).enqueue("first")
    with running():
        old.cancel()
        new = export.enqueue("new")
        if moment == "before the end":
            note.using(after=new).enqueue("second")
    if moment == "after the end":
        note.using(after=new).enqueue("second")
    run_jobs()

    assert done == ["old", ["second", "old.csv"]]


def test_a_restarted_batch_shares_the_outcome(export, note, done):
    old = export.enqueue("old")
    with running():
        old.cancel()
        batch = enqueue_batch(
            [export.prepare("new")],
            on_success=note.prepare("success"),
            on_failure=note.prepare("failure"),
        )
    run_jobs()

    progress = batch.progress()
    assert (progress.completed, progress.cancelled) == (1, 0)
    assert sorted(done, key=str) == sorted(["old", ["success", "old.csv"]], key=str)


def test_the_successor_lets_its_group_continue(export, note, done):
    old = export.using(group="files").enqueue("old")
    with running():
        old.cancel()
        new = export.using(group="files").enqueue("new")
        note.using(group="files").enqueue("later")
    run_jobs()

    assert (new.status, done) == ("completed", ["old", ["later"]])


def test_a_successor_that_the_user_cancels_stays_cancelled(export):
    old = export.enqueue("old")
    with running():
        old.cancel()
        new = export.enqueue("new")
        new.cancel()
    run_jobs()

    assert (old.status, new.status) == ("completed", "cancelled")


def test_an_unneeded_fallback_is_still_cancelled(export, note):
    fallback = note.using(after_failed=export.enqueue("old")).enqueue("fallback")
    run_jobs()

    assert fallback.status == "cancelled"


class TestWithAnotherParent:
    @pytest.fixture
    def parent(self, export):
        return noop.using(delay="1 hour").enqueue()

    def restart(self, export, parent):
        old = export.using(unique_key="k", tags=["old"]).enqueue("old")
        with running():
            old.cancel()
            new = export.using(unique_key="k", after=parent).enqueue("new")
        run_jobs()
        assert get_job(new.id).status == "blocked"
        return old, new

    def release(self):
        advance("1 hour")
        run_jobs()

    def test_a_failure_of_that_parent_cancels_the_successor(self, export, parent):
        _, new = self.restart(export, parent)
        parent.cancel()
        run_jobs()

        assert new.status == "cancelled"

    def test_the_result_outlasts_the_old_job(self, export, parent):
        old, new = self.restart(export, parent)
        assert operations.purge(old).purged
        self.release()

        assert new.result == "old.csv"

    def test_an_erased_result_does_not_come_back(self, export, parent):
        _, new = self.restart(export, parent)
        operations.erase(Person(tag="old"))
        self.release()

        assert new.status == "completed"
        with pytest.raises(ResultNotStored, match="erased"):
            _ = new.result

    def test_without_the_key_of_the_result_it_is_cancelled(self, export, parent, settings, done):
        plain = settings.PGJOBS
        settings.PGJOBS = plain | ENCRYPTION | {"ENCRYPTION_KEYS": [new_key()]}
        _, new = self.restart(export, parent)
        settings.PGJOBS = plain
        self.release()

        assert (new.status, done) == ("cancelled", ["old"])


class TestErasure:
    def test_the_successor_loses_only_its_copy(self, export):
        _, new = restart(export)

        assert operations.erase(Person(tag="old")).jobs == 1

        row = CompletedJob.objects.get(pk=new.id)
        assert row.payload == {"label": "new"}
        assert "old.csv" not in str(row.result)

    def test_erasing_the_successor_spares_the_old_job(self, export):
        old, new = restart(export)

        assert operations.erase(Person(tag="new")).jobs == 1

        assert old.result == "old.csv"
        assert "old.csv" not in str(CompletedJob.objects.get(pk=new.id).result)

    def test_a_successor_that_ran_keeps_its_own_result(self, export):
        old = export.using(tags=["old"]).enqueue("old")
        with running(crashes=True):
            old.cancel()
            new = export.enqueue("new")
        run_jobs()

        operations.erase(Person(tag="old"))

        assert new.result == "new.csv"

    @pytest.mark.parametrize("way", ["wait_for_job", "wait_for_batch"])
    def test_a_workflow_that_waited_for_the_successor_forgets_it(self, export, declare, way):
        @declare
        def flow(context: JobContext, awaited: int):
            getattr(context, way)("export", awaited)

        old = export.using(tags=["old"]).enqueue("old")
        with running():
            old.cancel()
            batch = enqueue_batch([export.prepare("new")])
            flow.enqueue(batch.id if way == "wait_for_batch" else export.find().id)
        run_jobs()
        assert "old.csv" in str(JobStep.objects.get().result)

        operations.erase(Person(tag="old"))

        assert JobStep.objects.get().result is None

    def test_a_copy_does_not_make_the_successor_the_persons(self, declare):
        @declare(unique_by=[])
        def charge(label: str) -> Receipt:
            return Receipt(customer_id=42)

        _, new = restart(charge)
        assert new.result == Receipt(customer_id=42)

        erased = operations.erase(Person(arguments={"customer_id": 42}))

        row = CompletedJob.objects.get(pk=new.id)
        assert (erased.jobs, erased.uncertain, row.payload) == (1, [], {"label": "new"})
        assert "customer_id" not in str(row.result)

    def test_no_copy_is_made_until_the_erasure_commits(self, export, connection):
        old = export.using(tags=["old"]).enqueue("old")
        claimed = start(connection)
        old.cancel()
        new = export.enqueue("new")
        success = Success(claimed.id, claimed.fence_token, '"old.csv"')
        complete_jobs(connection, [success], worker_id=calls.WORKER, is_settled=True)

        with transaction.atomic():
            operations.erase(Person(tag="old"))
            unblock_dependents(connection, [f"job {old.id}"])
            assert ActiveJob.objects.filter(pk=new.id).exists()
        unblock_dependents(connection, [f"job {old.id}"])

        assert "erased" in str(CompletedJob.objects.get(pk=new.id).result)
