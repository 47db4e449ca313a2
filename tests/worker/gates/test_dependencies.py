"""Jobs run after others, and what waits for a batch runs once, at its end."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection as django_connection
from django.db import transaction

from django_pgjobs import Batch, enqueue_batch, enqueue_many
from django_pgjobs.exceptions import EnqueueError, InvalidOption
from django_pgjobs.handler.results import load_parents
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.maintenance.unblocking.gates import GateKeeper
from django_pgjobs.models import ActiveJob, CompletedJob, JobBatch
from django_pgjobs.operations import actions
from django_pgjobs.producer.gates.after_commit import unblock_after_commit
from django_pgjobs.store.maintenance.partitions import create_partition
from django_pgjobs.store.maintenance.upkeep import read_clock
from tests.app.jobs import noop
from tests.worker.dependents import die, fate, held, ids
from tests.worker.turns import Turns, registry_of, worker

pytestmark = pytest.mark.quick

__all__ = ["worker"]

HOUR = timedelta(hours=1)


def sweep(connection) -> None:
    GateKeeper(listen=False).run_once(connection, batch_size=100)


class TestAfter:
    def test_a_job_runs_after_another(self, worker):
        first = noop.enqueue()
        second = noop.using(after=first).enqueue()

        assert held() == {second.id: f"job {first.id}"}
        assert ids(worker.drain()) == [first.id, second.id]

    def test_a_job_runs_after_all_of_several(self, worker):
        with transaction.atomic():
            parents = [noop.enqueue() for _ in range(3)]
            last = noop.using(after=parents).enqueue()
        begun = {job.id: job for job in worker.begin()}

        assert held() == {last.id: f"job {parents[2].id}"}
        worker.end(begun[parents[2].id])
        assert held() == {last.id: f"job {parents[1].id}"}
        worker.end(begun[parents[0].id])
        assert held() == {last.id: f"job {parents[1].id}"}
        worker.end(begun[parents[1].id])
        assert ids(worker.begin()) == [last.id]

    def test_a_job_runs_at_once_where_the_others_have_finished_before(self, worker):
        first = noop.enqueue()
        worker.drain()

        second = noop.using(after=first.id).enqueue()

        assert ids(worker.begin()) == [second.id]

    def test_a_retry_is_no_end(self, worker):
        first = noop.enqueue()
        noop.using(after=first).enqueue()
        (begun,) = worker.begin()

        worker.fail(begun)

        assert worker.begin() == []

    def test_the_dependents_of_a_dead_job_are_cancelled_transitively(self, worker):
        first = noop.enqueue()
        second = noop.using(after=first).enqueue()
        third = noop.using(after=second).enqueue()
        (begun,) = worker.begin()

        die(worker, begun)

        assert fate(second) == ("cancelled", f"Not run, because job {first.id} did not succeed.")
        assert fate(third) == ("cancelled", f"Not run, because job {second.id} did not succeed.")
        error_class = CompletedJob.objects.get(pk=third.id).error_class
        assert error_class == "django_pgjobs.exceptions.DependencyNotMet"

    def test_a_job_down_a_failed_chain_still_waits_for_its_other_parent(self, worker):
        first, other = noop.enqueue(), noop.enqueue()
        second = noop.using(after=first).enqueue()
        last = noop.using(after=[second, other]).enqueue()
        begun = {job.id: job for job in worker.begin()}

        die(worker, begun[first.id])
        assert held() == {last.id: f"job {other.id}"}

        worker.end(begun[other.id])
        assert fate(last) == ("cancelled", f"Not run, because job {second.id} did not succeed.")

    @pytest.mark.parametrize(("fails", "runs"), [(True, True), (False, False)])
    def test_a_job_can_run_only_after_a_failure(self, worker, fails, runs):
        parents = [noop.enqueue(), noop.enqueue()]
        child = noop.using(after_failed=parents).enqueue()
        first, second = worker.begin()

        (die if fails else Turns.end)(worker, first)
        worker.end(second)

        assert ids(worker.begin()) == ([child.id] if runs else [])
        if not runs:
            assert fate(child) == ("cancelled", "Not run, because nothing failed.")

    def test_a_job_can_run_however_others_have_finished(self, worker):
        parents = [noop.enqueue(), noop.enqueue()]
        child = noop.using(after_ended=parents).enqueue()
        first, second = worker.begin()

        worker.end(first)
        die(worker, second)

        assert ids(worker.begin()) == [child.id]

    def test_a_parent_whose_transaction_is_open_is_rejected(self, connection, worker):
        with connection.transaction():
            (parent,) = connection.execute("SELECT pgjobs_enqueue('tests.noop', '{}')").fetchone()

            with transaction.atomic():
                with pytest.raises(EnqueueError, match=rf"\b{parent}\b"):
                    noop.using(after=parent).enqueue()
                other = noop.enqueue()

        child = noop.using(after=parent).enqueue()
        assert ids(worker.drain()) == [parent, other.id, child.id]

    @pytest.mark.parametrize("option", ["after", "after_ended", "after_failed"])
    def test_a_parent_that_does_not_exist_is_rejected(self, connection, option):
        for parent, missing in ((10**15, 10**15), (Batch(1), 1), (Batch(10**15), 10**15)):
            with pytest.raises(EnqueueError, match=rf"\b{missing}\b"):
                noop.using(**{option: parent}).enqueue()
        assert not ActiveJob.objects.exists()

    def test_a_parent_that_was_lost_has_not_succeeded(self, connection, worker):
        gone = noop.enqueue()
        child = noop.using(after=gone).enqueue()
        ActiveJob.objects.filter(pk=gone.id).delete()

        sweep(connection)

        assert fate(child) == ("cancelled", f"Not run, because job {gone.id} did not succeed.")

    def test_its_own_time_counts_too(self, connection, worker):
        first = noop.enqueue()
        child = noop.using(after=first, delay=HOUR).enqueue()

        worker.drain()

        assert ActiveJob.objects.get(pk=child.id).status == "scheduled"

    @pytest.mark.slow
    def test_more_dependents_than_one_batch_are_all_unblocked(self, worker):
        first = noop.enqueue()
        enqueue_many(noop.using(after=first).prepare() for _ in range(2_100))

        worker.end(*worker.begin())

        assert held() == {}

    def test_a_cancelled_parent_is_noticed_by_maintenance(self, connection, worker):
        first = noop.enqueue()
        child = noop.using(after=first).enqueue()

        actions.cancel(None, [first.id])
        sweep(connection)

        assert fate(child)[0] == "cancelled"

    def test_maintenance_unblocks_dependents_if_the_worker_dies_first(self, connection, worker):
        first = noop.enqueue()
        child = noop.using(after=first).enqueue()
        (begun,) = worker.begin()
        worker.unblocker.unblock = lambda *_: None
        worker.end(begun)
        assert held()

        sweep(connection)

        assert ids(worker.begin()) == [child.id]

    def test_a_waiting_dependent_does_not_block_its_group(self, worker):
        parent = noop.enqueue()
        waiting = noop.using(after=parent, group="k").enqueue()
        free = noop.using(group="k").enqueue()

        begun = worker.begin()

        assert set(ids(begun)) == {parent.id, free.id}
        worker.end(*begun)
        assert ids(worker.begin()) == [waiting.id]

    def test_an_enqueue_that_is_rolled_back_leaves_nothing(self, worker):
        first = noop.enqueue()
        with transaction.atomic():
            noop.using(after=first).enqueue()
            transaction.set_rollback(True)

        assert ids(worker.drain()) == [first.id]


class TestRetention:
    """History is dropped while a dependent still needs it."""

    @pytest.fixture
    def forget(self, connection, worker):
        """Return a function that ages jobs by a month, or all, and drops what is too old."""

        def forget(*jobs) -> None:
            connection.execute(
                "UPDATE jobs_completed SET completed_at = completed_at - interval '30 days' "
                "WHERE id = ANY (%(ids)s::bigint[]) OR %(ids)s::bigint[] = '{}'",
                {"ids": ids(jobs)},
            )
            connection.execute(
                "UPDATE job_batches SET created_at = created_at - interval '30 days'"
            )
            now = read_clock(connection).now
            for days in range(29, 32):
                create_partition(
                    connection,
                    table="jobs_completed",
                    day=(now - timedelta(days=days)).date(),
                    lock_timeout=timedelta(seconds=1),
                )
            partitioner = Partitioner(days_ahead=0, retention=timedelta(days=7))
            partitioner.run_once(connection, batch_size=100)
            assert not CompletedJob.objects.filter(completed_at__lt=now - HOUR).exists()

        return forget

    def test_a_parents_outcome_is_kept_for_its_dependents(self, worker, forget):
        first, second, running = (noop.enqueue() for _ in range(3))
        wanted = noop.using(after=[first, running]).enqueue()
        unwanted = noop.using(after=[second, running]).enqueue()
        begun = worker.begin()
        worker.end(begun[0], result="7")
        die(worker, begun[1])

        forget()
        worker.end(begun[2])

        assert ids(worker.begin()) == [wanted.id]
        assert load_parents(wanted.id)[0].result == 7
        assert fate(unwanted)[0] == "cancelled"

    def test_a_failure_in_a_batch_is_kept_too(self, worker, forget):
        enqueue_batch([noop.prepare(), noop.prepare()], on_failure=noop.prepare())
        first, second = worker.begin()
        die(worker, first)

        forget()
        worker.end(second)

        assert len(worker.begin()) == 1

    @pytest.mark.parametrize("has_callback", [False, True])
    def test_a_failure_in_a_batch_is_kept_for_later_dependents(self, worker, forget, has_callback):
        always = noop.using(delay=HOUR).prepare() if has_callback else None
        batch = enqueue_batch([noop.prepare() for _ in range(3)], always=always)
        first, second, third = worker.begin()
        die(worker, first)
        worker.end(second)

        forget()
        unwanted = noop.using(after=batch).enqueue()
        wanted = noop.using(after_failed=batch).enqueue()
        worker.end(third)

        assert ids(worker.begin()) == [wanted.id]
        assert fate(unwanted)[0] == "cancelled"
        assert (batch.progress().completed, batch.progress().dead) == (2, 1)

    @pytest.mark.parametrize("ends", [Turns.end, die])
    def test_a_parents_outcome_is_kept_for_a_redrive(self, worker, forget, ends):
        parent = noop.enqueue()
        child = noop.using(after_ended=parent).enqueue()
        other = noop.using(after=parent).enqueue()
        ends(worker, *worker.begin())
        for job in worker.begin():
            die(worker, job)

        forget(parent)
        actions.redrive(None, [child.id, other.id])
        sweep(worker.connection)

        assert ids(worker.begin()) == ([child.id, other.id] if ends is Turns.end else [child.id])
        assert load_parents(child.id)[0].status == ("completed" if ends is Turns.end else "dead")

    @pytest.mark.parametrize("by_row", [False, True])
    def test_a_redriven_callback_has_the_results_of_its_batch(self, worker, forget, by_row):
        batch = enqueue_batch([noop.prepare(), noop.prepare()], on_success=noop.prepare())
        members = worker.begin()
        worker.end(*members, result="5")
        (callback,) = worker.begin()
        die(worker, callback)

        actions.purge(None, ids(members)) if by_row else forget(*members)
        actions.redrive(None, [callback.id])

        assert ids(worker.begin()) == [callback.id]
        assert [parent.result for parent in load_parents(callback.id)] == [5, 5]
        assert batch.progress().completed == 2

    def test_nothing_is_kept_without_dependents(self, worker, forget):
        noop.using(after=noop.enqueue()).enqueue()
        enqueue_batch([noop.prepare()], always=noop.prepare())
        worker.drain()

        forget()
        # A batch goes one run after the last job that has waited for it.
        forget()

        with django_connection.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM job_dependencies")
            assert cursor.fetchone() == (0,)
        assert not JobBatch.objects.exists()


class TestParents:
    def test_results_are_there_in_the_order_of_ids(self, connection, worker):
        parents = [noop.enqueue(), noop.enqueue()]
        child = noop.using(after_ended=parents).enqueue()
        first, second = worker.begin()
        worker.end(first, result='{"$decimal": "1.50"}')
        worker.fail(second, may_retry=False, error_message="No.")

        found = load_parents(child.id)

        assert [(one.id, one.name, one.status) for one in found] == [
            (parents[0].id, "tests.noop", "completed"),
            (parents[1].id, "tests.noop", "dead"),
        ]
        assert str(found[0].result) == "1.50"
        assert (found[1].result, found[1].error) == (None, "No.")

    def test_of_a_batch_every_member_is_there(self, worker):
        batch = enqueue_batch([noop.prepare(), noop.prepare()], on_success=noop.prepare())
        begun = worker.begin()
        worker.end(*begun)
        (callback,) = worker.begin()

        assert ids(load_parents(callback.id)) == ids(begun)
        assert batch.progress().completed == 2

    def test_one_that_is_in_the_history_no_more_is_an_error(self, worker):
        first = noop.enqueue()
        child = noop.using(after=first).enqueue()
        worker.end(*worker.begin())
        CompletedJob.objects.all().delete()

        with pytest.raises(LookupError, match=rf"\b{first.id}\b"):
            load_parents(child.id)


class TestBatches:
    def prepare(self, jobs: int):
        return [noop.prepare() for _ in range(jobs)]

    def callbacks(self):
        return {
            "on_success": noop.using(tags=["success"]).prepare(),
            "on_failure": noop.using(tags=["failure"]).prepare(),
            "always": noop.using(tags=["always"]).prepare(),
        }

    def tags(self, jobs) -> set[str]:
        found = CompletedJob.objects.filter(pk__in=ids(jobs)).values_list("meta__tags", flat=True)
        return {tag for tags in found for tag in tags}

    def test_callbacks_run_when_all_have_succeeded(self, worker):
        enqueue_batch(self.prepare(3), **self.callbacks())
        first, *others = worker.begin()
        assert len(others) == 2

        worker.end(*others)
        assert worker.begin() == []
        worker.end(first)

        assert self.tags(worker.drain()) == {"success", "always"}

    def test_callbacks_run_when_one_has_failed_and_all_have_finished(self, worker):
        enqueue_batch(self.prepare(3), **self.callbacks())
        first, *others = worker.begin()

        die(worker, first)
        assert worker.begin() == []
        worker.end(*others)

        assert self.tags(worker.drain()) == {"failure", "always"}

    def test_an_empty_batch_is_a_success(self, worker):
        enqueue_batch([], **self.callbacks())

        assert self.tags(worker.drain()) == {"success", "always"}

    def test_a_member_can_add_others(self, worker):
        batch = enqueue_batch(self.prepare(1), always=noop.using(tags=["end"]).prepare())
        (member,) = worker.begin()

        added = noop.using(batch=batch.id).enqueue()
        worker.end(member)

        assert ids(worker.begin()) == [added.id]
        progress = batch.progress()
        assert (progress.unfinished, progress.completed, progress.total) == (1, 1, 2)

    def test_jobs_can_be_added_in_the_same_transaction(self, worker):
        with transaction.atomic():
            batch = enqueue_batch([], always=noop.using(tags=["end"]).prepare())
            members = enqueue_many(noop.using(batch=batch).prepare() for _ in range(3))

        assert ids(worker.begin()) == ids(members)

    def test_the_id_of_a_batch_can_be_waited_for(self, worker):
        batch = enqueue_batch(self.prepare(2))
        child = noop.using(after=batch.id).enqueue()

        assert held() == {child.id: f"batch {batch.id}"}
        assert ids(worker.drain())[2:] == [child.id]

    def test_a_batch_that_does_not_exist_takes_no_jobs(self, connection):
        with transaction.atomic():
            undone = enqueue_batch(self.prepare(1))
            transaction.set_rollback(True)
        parent = noop.enqueue()
        noop.using(after=parent).enqueue()

        for batch in (undone, 10**15, parent.id):
            with pytest.raises(EnqueueError, match=r"(?i)batch"):
                noop.using(batch=batch).enqueue()
        with pytest.raises(EnqueueError, match=rf"\b{undone.id}\b"):
            noop.using(after=undone).enqueue()

    def test_a_batch_that_has_finished_takes_no_more(self, worker):
        batch = enqueue_batch(self.prepare(1))
        worker.drain()

        with pytest.raises(EnqueueError, match=rf"\b{batch.id}\b"):
            noop.using(batch=batch).enqueue()
        assert not ActiveJob.objects.exists()

    def test_a_member_cannot_wait_for_what_may_wait_for_the_batch(self, worker):
        batch = enqueue_batch(self.prepare(1))
        callback = noop.using(after=batch).enqueue()

        for parent in (batch, callback):
            with pytest.raises(EnqueueError, match=r"(?i)batch"):
                noop.using(batch=batch, after=parent).enqueue()

    def test_members_can_wait_for_one_another_and_for_older_jobs(self, worker):
        older = noop.enqueue()
        with transaction.atomic():
            batch = enqueue_batch([], always=noop.using(tags=["end"]).prepare())
            first = noop.using(batch=batch, after=older).enqueue()
            second = noop.using(batch=batch, after=first).enqueue()

        done = ids(worker.drain())

        assert done[:3] == [older.id, first.id, second.id]
        assert len(done) == 4

    def test_a_job_that_holds_the_key_of_a_member_is_waited_for(self, worker):
        holder = noop.using(unique_key="k").enqueue()
        enqueue_batch([noop.using(unique_key="k").prepare()], always=noop.prepare())

        (begun,) = worker.begin()

        assert begun.id == holder.id
        worker.end(begun)
        assert len(worker.begin()) == 1

    @pytest.mark.parametrize("option", ["after", "after_ended"])
    def test_a_callback_can_wait_for_it_by_itself_too(self, worker, option):
        holder = noop.using(unique_key="k").enqueue()
        member = noop.using(unique_key="k").prepare()
        callback = noop.using(**{option: holder}).prepare()
        enqueue_batch([member], on_success=callback, always=callback)
        (begun,) = worker.begin()

        die(worker, begun)

        assert len(worker.drain()) == (1 if option == "after_ended" else 0)

    def test_a_callback_cannot_wait_for_its_failure_and_its_success(self, connection):
        holder = noop.using(unique_key="k").enqueue()
        member = noop.using(unique_key="k").prepare()

        with pytest.raises(InvalidOption, match=rf"\b{holder.id}\b"):
            enqueue_batch([member], on_success=noop.using(after_failed=holder).prepare())
        assert not JobBatch.objects.exists()

    def test_a_job_outside_that_holds_the_key_of_a_later_member_is_rejected(self, worker):
        holder = noop.using(unique_key="k").enqueue()
        batch = enqueue_batch(self.prepare(1), always=noop.prepare())
        member = noop.using(unique_key="k", batch=batch)

        with pytest.raises(EnqueueError, match=rf"\b{holder.id}\b"):
            enqueue_many([noop.using(batch=batch).prepare(), member.prepare()])

        assert batch.progress().total == 1
        first, _ = worker.begin()
        assert first.id == holder.id
        worker.end(first)
        added = member.enqueue()
        assert (added.created, member.enqueue().created) == (True, False)

    @pytest.mark.parametrize("name", [None, "a\x00b", 7])
    def test_a_name_that_cannot_be_stored_is_rejected(self, name):
        with pytest.raises(InvalidOption, match="NUL"):
            enqueue_batch([], name=name)

    def test_a_cancelled_member_is_a_failure(self, connection, worker):
        batch = enqueue_batch(self.prepare(1), **self.callbacks())
        (member,) = ActiveJob.objects.filter(batch_id=batch.id)

        actions.cancel(None, [member.pk])
        sweep(connection)

        assert self.tags(worker.drain()) == {"failure", "always"}


def test_a_callback_does_not_keep_a_later_member_from_their_group(worker):
    ordered = noop.using(group="k")
    batch = enqueue_batch([noop.prepare()], always=ordered.prepare())
    member = ordered.using(batch=batch).enqueue()

    _, second, _ = worker.drain()

    assert second.id == member.id


class TestOutsiders:
    """Jobs that hold the keys of members."""

    def test_they_count_wherever_the_batch_does(self, worker):
        keyed = noop.using(unique_key="k")
        holder = keyed.enqueue()
        batch = enqueue_batch([keyed.prepare()])
        child = noop.using(after=batch.id).enqueue()

        assert held() == {child.id: f"job {holder.id}"}
        assert batch.progress().unfinished == 1
        die(worker, *worker.begin())
        assert (fate(child)[0], batch.progress().dead) == ("cancelled", 1)

    def test_a_member_that_was_given_twice_is_one_parent(self, worker):
        twice = [noop.using(unique_key="k").prepare()] * 2
        batch = enqueue_batch(twice, always=noop.prepare())

        member, callback = worker.drain()

        assert ids(load_parents(callback.id)) == [member.id]
        assert batch.progress().total == 1


class TestPurge:
    @pytest.mark.parametrize("ends", [Turns.end, die, Turns.fail])
    def test_it_does_not_turn_a_batch_into_a_success(self, worker, ends):
        batch = enqueue_batch([noop.prepare(), noop.prepare()])
        pay = noop.using(after=batch).enqueue()
        first, second = worker.begin()
        ends(worker, first)

        actions.purge(None, [first.id])
        alert = noop.using(after_failed=batch).enqueue()
        worker.end(second)

        assert ids(worker.drain()) == [pay.id if ends is Turns.end else alert.id]
        progress = batch.progress()
        assert (progress.dead, progress.cancelled) == (ends is die, ends is Turns.fail)

    def test_an_unfinished_parent_counts_as_cancelled(self, worker):
        parent = noop.enqueue()
        child = noop.using(after_ended=parent).enqueue()

        actions.purge(None, [parent.id])

        assert [one.status for one in load_parents(child.id)] == ["cancelled"]


class TestRedrive:
    def test_skipped_dependents_are_redriven_and_wait(self, worker):
        first = noop.enqueue()
        second = noop.using(after=first).enqueue()
        third = noop.using(after=second).enqueue()
        die(worker, *worker.begin())

        done = actions.redrive(None, [first.id])

        assert (done.redriven, done.dependents) == ([first.id], [second.id, third.id])
        assert ids(worker.drain()) == [first.id, second.id, third.id]

    def test_the_dependents_of_a_batch_are_redriven(self, worker):
        enqueue_batch([noop.prepare(), noop.prepare()], on_success=noop.prepare())
        first, second = worker.begin()
        die(worker, first)
        worker.end(second)

        done = actions.redrive(None, [first.id])

        assert len(done.dependents) == 1
        assert ids(worker.drain()) == [first.id, *done.dependents]

    def test_a_manually_cancelled_dependent_stays_cancelled(self, worker):
        first = noop.enqueue()
        second = noop.using(after=first).enqueue()
        actions.cancel(None, [second.id])
        die(worker, *worker.begin())

        assert actions.redrive(None, [first.id]).dependents == []
        assert fate(second) == ("cancelled", "Cancelled by the system.")

    def test_the_redrive_of_a_job_that_was_rightly_not_run_does_not_run_it(self, worker):
        first = noop.enqueue()
        second = noop.using(after=first).enqueue()
        die(worker, *worker.begin())

        actions.redrive(None, [second.id])

        assert worker.begin() == []
        assert fate(second) == ("cancelled", f"Not run, because job {first.id} did not succeed.")

    def test_a_dependent_is_not_cancelled_while_its_parent_is_redriven(self, connection, worker):
        first = noop.enqueue()
        second = noop.using(after=first).enqueue()
        worker.unblocker.unblock = lambda *_: None
        die(worker, *worker.begin())

        with transaction.atomic():
            actions.redrive(None, [first.id])
            # The redrive is not committed: for all others the parent is dead.
            sweep(connection)

        assert held() == {second.id: f"job {first.id}"}
        worker = Turns(connection, registry_of(), name="worker-b")
        assert ids(worker.drain()) == [first.id, second.id]

    def test_a_job_whose_parents_have_succeeded_is_redriven_like_any_other(self, worker):
        first = noop.enqueue()
        second = noop.using(after=first).enqueue()
        worker.end(*worker.begin())
        die(worker, *worker.begin())

        actions.redrive(None, [second.id])

        assert ids(worker.begin()) == [second.id]


def test_a_connection_that_is_lost_after_the_commit_is_no_error_of_the_caller(connection):
    with transaction.atomic():
        job = noop.enqueue()
        pid = django_connection.connection.info.backend_pid
        transaction.on_commit(
            lambda: connection.execute("SELECT pg_terminate_backend(%s, 60000)", [pid])
        )
        unblock_after_commit([f"job {job.id}"])
    django_connection.close()

    assert ActiveJob.objects.get().id == job.id
