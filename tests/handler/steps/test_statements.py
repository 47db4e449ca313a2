"""The statements of steps and messages keep jobs, topics and attempts apart."""

from __future__ import annotations

import json
from datetime import timedelta
from unittest.mock import ANY

import pytest
from django.db import connection

from django_pgjobs.exceptions import EnqueueError
from django_pgjobs.models.steps import JobStep
from django_pgjobs.states import Outcome
from django_pgjobs.store.run import cursors
from django_pgjobs.store.steps import messages, step_rows
from tests import factories
from tests.factories import cancelled_job, completed_job, pending_job, running_job
from tests.store import calls, rows
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, select

pytestmark = pytest.mark.django_db


def receive(job, name="a", **fields):
    step = step_rows.Step(name, "receive", 1, **fields)
    return step_rows.begin_wait(connection, job.id, job.fence_token, step, None, is_watched=False)


def save(job, name="a", kind="step", **fields):
    step = step_rows.Step(name, kind, 1, **fields)
    return step_rows.save_step(connection, job.id, job.fence_token, step, HOUR)


def read_awaited(kind, awaited_id, max_bytes=1000):
    step = step_rows.Step("a", kind, 1, awaited_id)
    return step_rows.read_awaited(
        connection, step, max_bytes=max_bytes, large_bytes=1000, room_for_large=max_bytes
    )


def suspended_job():
    return pending_job(status="retryable", claims=1, scheduled_at=FUTURE)


def test_a_job_reads_only_its_own_steps_in_order():
    rows.add_step(1, "b", position=2)
    rows.add_step(1, "a")
    rows.add_step(2, "c")
    rows.add_step(1, "first", position=3, finished_at=PAST)

    assert [step.name for step in step_rows.read_steps(connection, 1)] == ["first", "a", "b"]


def test_a_checkpoint_follows_the_last_step_of_its_own_job():
    job = running_job()
    rows.add_step(job.id)
    rows.add_step(OTHER, position=9)
    cursors.take_cursor(connection, job.id, job.fence_token)

    cursors.save_cursor(connection, job.id, job.fence_token, "1")

    assert select("after_step", "job_cursors") == [1]


class TestRecording:
    def test_rows_have_the_tenant_and_the_claim_of_their_job(self):
        job = running_job(tenant_id=7, claims=4)

        save(job, "step")
        receive(job, "wait")
        messages.insert_message(connection, job.id, "sent", "1")
        step_rows.close_message(connection, job.id, job.fence_token, "closed")

        assert select("tenant_id, claim", "pgjobs_steps") == [(7, 4)] * 2
        assert select("finished_at - started_at", "pgjobs_steps") == [HOUR, None]
        assert select("name, tenant_id, is_new", "pgjobs_messages") == [
            ("closed", 7, False),
            ("sent", 7, True),
        ]

    def test_a_result_is_final_but_its_attempt_may_repeat_the_write(self):
        job = running_job()
        rows.add_step(job.id, "earlier", "step", claim=0, result="1", finished_at=PAST)

        assert [bool(save(job, result=result)) for result in "112"] == [True, True, False]
        assert save(job, "earlier", result="1") is None
        assert receive(job, "earlier") is None

    def test_a_later_try_replaces_the_failure_and_its_backoff(self):
        job = running_job(claims=2)
        rows.add_step(job.id, kind="step", error="{}", retries=1, deadline=PAST, finished_at=PAST)

        save(job, result="1", retries=2, time_left=HOUR)

        step = JobStep.objects.get()
        assert (step.claim, step.error, step.retries, step.deadline) == (2, None, 2, None)
        assert step.finished_at > PAST

    def test_a_wait_that_is_over_keeps_its_deadline_and_is_no_longer_watched(self):
        job = running_job()
        rows.add_step(job.id, kind="job", awaited_id=OTHER, deadline=PAST, is_watched=True)

        save(job, kind="job", result="null", timed_out=True)

        assert select("deadline, timed_out, is_watched", "pgjobs_steps") == [(PAST, True, False)]

    def test_a_later_attempt_reopens_a_wait(self):
        job, wait = running_job(claims=2), step_rows.Step("a", "job", 1, awaited_id=3, message="2")
        rows.add_step(job.id, kind="job", awaited_id=2, message="1", finished_at=PAST)

        step_rows.begin_wait(connection, job.id, job.fence_token, wait, HOUR, is_watched=True)

        step = JobStep.objects.get()
        assert (step.claim, step.awaited_id, step.is_watched) == (2, 3, True)
        assert (step.message, step.deadline, step.finished_at) == ("1", None, None)

    def test_a_wait_is_refused_once_a_later_attempt_has_the_cursor(self):
        job = running_job()
        rows.insert("job_cursors", job_id=job.id, fence_token=job.fence_token + 1)

        assert receive(job) is None

    def test_a_loss_or_an_earlier_attempt_counts_as_a_failure(self):
        jobs = running_job(claims=2), running_job(losses=1), running_job(attempt=2)

        assert [save(job).has_failures for job in jobs] == [False, True, True]

    @pytest.mark.parametrize("field", ["result", "error"])
    def test_the_size_of_a_step_is_in_bytes(self, field):
        assert step_rows.Step("a", "step", 1, **{field: "€"}).size == 3


class TestAwaiting:
    def test_a_wait_keeps_the_given_id_across_several_successors(self):
        step = step_rows.Step("a", "job", 1, awaited_id=1)

        step.follow(2)
        step.follow(3)

        assert (step.requested_id, step.awaited_id) == (1, 3)

    def test_one_member_makes_the_wait_for_a_batch_circular(self):
        batch = rows.add_batch()
        member, _ = pending_job(batch_id=batch), pending_job(batch_id=batch, group_key="a")
        waiters = member, pending_job(group_key="a"), pending_job(group_key="b"), pending_job()
        step = step_rows.Step("a", "batch", 1, awaited_id=batch)

        found = [step_rows.check_awaited(connection, job.id, step) for job in waiters]

        assert [one.is_circular for one in found] == [True, True, False, False]

    def test_outcomes_are_read_in_order_up_to_their_combined_size(self):
        batch = rows.add_batch()
        first = completed_job(batch_id=batch, result="€" * 100)
        second = cancelled_job(batch_id=batch, error_message="x" * 300)

        size = read_awaited("batch", batch).size

        assert size > 600
        assert read_awaited("batch", batch, size - 1).outcomes is None
        assert json.loads(read_awaited("batch", batch, size).outcomes) == [
            [first.id, rows.NAME, "completed", first.result, None],
            [second.id, rows.NAME, "cancelled", None, second.error_message],
        ]

    def test_an_empty_batch_is_over_and_an_unfinished_job_is_not_lost(self):
        assert read_awaited("batch", rows.add_batch()) == step_rows.AwaitedState(outcomes="[]")
        assert read_awaited("job", pending_job().id) == step_rows.AwaitedState()
        assert not read_awaited("batch", OTHER).is_known

    def test_a_deleted_job_or_unknown_successor_is_lost_but_an_erased_job_is_not(self):
        erased = completed_job(payload={"$erased": True})

        for job_id in (cancelled_job(end_reason="superseded").id, OTHER):
            assert read_awaited("job", job_id).has_lost_jobs
        assert not read_awaited("job", erased.id).has_lost_jobs


class TestSending:
    def test_a_key_is_a_duplicate_only_within_its_topic(self):
        job = running_job()

        assert messages.insert_message(connection, job.id, "a", "1", "key")
        assert messages.insert_message(connection, job.id, "b", "1", "key")
        assert not messages.insert_message(connection, job.id, "a again", "1", "key", topic="a")

    @pytest.mark.parametrize("own", [{"kind": "sleep"}, {"topics": '["a"]'}])
    def test_the_deadline_of_another_job_or_kind_of_wait_refuses_no_message(self, own):
        job = running_job()
        rows.add_step(OTHER, deadline=PAST)
        rows.add_step(job.id, deadline=PAST, **own)

        assert messages.insert_message(connection, job.id, "a", "1")

    def test_a_full_job_takes_only_the_message_that_it_waits_for(self):
        job = running_job()
        with connection.cursor() as cursor:
            cursor.execute(
                "INSERT INTO pgjobs_messages (job_id, tenant_id, sent_at, is_new, name) "
                "SELECT %s, 0, now(), false, generate_series(1, %s)",
                [job.id, messages.MAX_UNREAD],
            )
        rows.add_step(job.id, "read", topics='["a"]', message="1", finished_at=PAST)
        rows.add_step(job.id, "awaited")
        rows.add_step(OTHER, "a")
        assert messages.insert_message(connection, job.id, "last that fits", "1")

        with pytest.raises(EnqueueError):
            messages.insert_message(connection, job.id, "a", "1")
        assert messages.insert_message(connection, job.id, "awaited", "1")

    def test_only_the_deadline_of_an_unanswered_wait_refuses_its_topic(self):
        job = running_job()
        rows.add_step(job.id, "late", deadline=PAST)
        rows.add_step(job.id, "answered", deadline=PAST, message="answered")

        assert messages.insert_message(connection, job.id, "1", "1", topic="late") is False
        assert messages.insert_message(connection, job.id, "2", "1", topic="answered") is True
        assert messages.insert_message(connection, OTHER, "3", "1") is None

    def test_messages_are_numbered_within_their_job(self):
        job = running_job()
        rows.add_message(OTHER, position=9)

        for name in "abc":
            messages.insert_message(connection, job.id, name, "1")

        assert select("position", "pgjobs_messages") == [1, 2, 3, 9]


class TestReceiving:
    def test_a_wait_gets_the_oldest_message_of_its_topics_that_its_job_has_not_read(self):
        job = running_job()
        for hours, name in enumerate(["unrelated", "read", "a", "b"]):
            rows.add_message(job.id, name, sent_at=PAST + hours * HOUR)
        rows.add_step(job.id, "read", finished_at=PAST)
        rows.add_step(job.id, "a", "step", finished_at=PAST)
        rows.add_step(OTHER, "a", finished_at=PAST)

        assert receive(job, "any", topics=["read", "a", "b"]).message == "a"

    def test_a_message_stays_new_only_for_a_parallel_wait_or_another_job(self):
        job = running_job()
        for name in ("parallel", "finished", "earlier", "foreign"):
            rows.add_message(job.id, name)
        rows.add_step(job.id, "parallel")
        rows.add_step(job.id, "finished", finished_at=PAST)
        rows.add_step(job.id, "earlier", claim=0)
        rows.add_step(OTHER, "foreign")
        rows.add_message(OTHER, "other")

        receive(job)

        assert select("name", "pgjobs_messages", "is_new") == ["other", "parallel"]

    def test_only_a_jobs_own_unread_messages_have_an_age(self):
        job = running_job()
        rows.add_message(OTHER)
        rows.add_message(job.id, "read")
        rows.add_step(job.id, "read", finished_at=PAST)

        assert receive(job).unread_for is None

    def test_the_age_is_that_of_the_newest_message_and_a_sleep_ignores_messages(self):
        job, sleep = running_job(), step_rows.Step("nap", "sleep", 1)
        rows.add_message(job.id, "nap")
        rows.add_message(job.id, "newest", sent_at=factories.server_now())

        wait = step_rows.begin_wait(
            connection, job.id, job.fence_token, sleep, PAST, is_watched=False
        )

        assert wait == step_rows.Wait(ANY, None, None, PAST, None)
        assert wait.time_left < timedelta(0)
        assert select("is_new", "pgjobs_messages") == [True, True]
        assert receive(job).unread_for < HOUR

    def test_positions_decide_the_order_and_a_message_without_one_is_older(self):
        job, topics = running_job(), ["closed", "a", "b", "c"]
        rows.add_message(job.id, "closed", payload=None)
        rows.add_message(job.id, "a", position=2)
        rows.add_message(job.id, "b", position=1, sent_at=PAST + HOUR)
        assert receive(job, "any", topics=topics).message == "b"

        rows.add_message(job.id, "c", sent_at=PAST + 2 * HOUR)

        assert receive(job, "any", topics=topics).message == "c"

    def test_a_wait_for_topics_gets_only_messages_up_to_its_deadline(self):
        job = running_job()
        rows.add_step(job.id, deadline=PAST)
        rows.add_message(job.id, "late", sent_at=PAST + HOUR)
        rows.add_message(job.id, "on time")

        assert receive(job, topics=["late"]).message is None
        assert receive(job, topics=["on time"]).message == "on time"

    def test_a_reopened_wait_gets_its_message_again(self):
        job = running_job()
        rows.add_step(job.id, message="a", finished_at=PAST)
        rows.add_message(job.id)

        assert receive(job).payload == "1"


class TestReviews:
    def test_a_message_is_kept_while_its_job_is_in_the_history(self):
        job = cancelled_job()
        rows.add_message(job.id)
        rows.add_message(OTHER)

        step_rows.review_messages(connection, limit=10)

        assert select("job_id", "pgjobs_messages") == [job.id]

    def test_only_an_unread_message_hastens_a_job_that_waits_for_another(self):
        jobs = factories.pending_jobs(3, status="retryable", claims=1, scheduled_at=FUTURE)
        for job, kind in zip(jobs, ("receive", "sleep", "receive"), strict=True):
            rows.add_step(job.id, kind=kind)
            rows.add_message(job.id, "b")
        rows.add_step(jobs[2].id, "b", finished_at=PAST)

        step_rows.review_messages(connection, limit=10)

        assert select("id", "jobs_active", "scheduled_at < now()") == [jobs[0].id]

    def test_waits_are_reviewed_in_pages(self):
        for job_id in range(1, 5):
            rows.add_step(job_id, kind="job", awaited_id=OTHER, is_watched=True)

        page = step_rows.review_waits(connection, after=1, limit=2)

        assert [wait.job_id for wait in page] == [2, 3]
        assert select("job_id", "pgjobs_steps", "is_watched") == [1, 4]

    def test_a_message_stays_new_while_it_may_have_to_resume_its_job(self):
        waiting, running, pending = suspended_job(), running_job(), pending_job()
        rows.add_step(waiting.id, "any", topics='["a"]')
        rows.add_step(waiting.id, "read", finished_at=PAST)
        rows.add_message(waiting.id, "read")
        for job in (waiting, running, pending):
            rows.add_message(job.id, "second", topic="a")

        step_rows.review_messages(connection, limit=10)

        assert select("job_id", "pgjobs_messages", "is_new") == [waiting.id, running.id]
        assert step_rows.review_messages(connection, limit=10) == [
            step_rows.ReviewedWait(waiting.id, "a", True)
        ]

    def test_the_oldest_unexpected_message_hastens_its_job_and_none_delays_it(self):
        first, second = suspended_job(), suspended_job()
        for job, sent_at in ((first, PAST), (second, FUTURE)):
            rows.add_step(job.id)
            rows.add_message(job.id, "b", sent_at=sent_at)
            rows.add_message(job.id, "c", sent_at=sent_at + HOUR)

        step_rows.review_messages(connection, limit=10)

        assert select("scheduled_at", "jobs_active") == [PAST + timedelta(seconds=10), FUTURE]

    def test_only_the_waits_of_the_latest_attempt_stay_watched(self):
        job, wait = suspended_job(), {"kind": "job", "awaited_id": OTHER, "is_watched": True}
        rows.add_step(job.id, "current", **wait)
        rows.add_step(job.id, "outdated", claim=0, **wait)

        step_rows.review_waits(connection, after=0, limit=10)

        assert [one.name for one in step_rows.review_waits(connection, after=0, limit=10)] == [
            "current"
        ]

    def test_each_job_is_resumed_only_at_its_current_wait(self):
        waits = (
            {"kind": "sleep"},
            {"name": "any", "topics": '["a"]'},
            {"name": "b"},
            {"claim": 0},
            {"finished_at": PAST},
        )
        jobs = [suspended_job() for _ in waits]
        for job, fields in zip(jobs, waits, strict=True):
            rows.add_step(job.id, **fields)

        step_rows.resume_jobs(connection, [(job.id, "a") for job in jobs])

        assert rows.pending_ids() == rows.ids(jobs[:2])


class TestRewinding:
    def test_other_jobs_keep_their_steps_messages_and_checkpoints(self):
        for job_id in (1, 2):
            rows.add_step(job_id, finished_at=PAST)
            rows.add_message(job_id)
            rows.insert("job_cursors", job_id=job_id, fence_token=1, cursor="1", after_step=1)

        step_rows.rewind_steps(connection, 1, "a")

        assert select("job_id", "pgjobs_steps") == select("job_id", "pgjobs_messages") == [2]
        assert select("job_id", "job_cursors", "cursor IS NOT NULL") == [2]

    def test_only_a_checkpoint_from_before_the_step_is_kept(self):
        for job_id, after_step in ((1, 1), (2, 2)):
            for position, name in enumerate("abc", 1):
                rows.add_step(job_id, name, position=position)
            rows.insert(
                "job_cursors", job_id=job_id, fence_token=1, cursor="1", after_step=after_step
            )

            assert sorted(step_rows.rewind_steps(connection, job_id, "b")) == ["b", "c"]

        assert select("job_id", "job_cursors", "cursor IS NOT NULL") == [1]

    def test_only_the_messages_that_were_received_are_deleted(self):
        rows.add_step(1, "a", finished_at=PAST)
        rows.add_step(1, "b", "step", position=2, finished_at=PAST)
        rows.add_step(1, "c", position=3)
        rows.add_step(1, "timed out", position=4)
        rows.add_message(1, "timed out", payload=None)
        rows.add_step(1, "any", position=5, topics='["d"]', message="d", finished_at=PAST)
        for name in "abcd":
            rows.add_message(1, name)

        step_rows.rewind_steps(connection, 1, "a")

        assert select("name", "pgjobs_messages") == ["b", "c"]


@pytest.mark.parametrize(
    ("outcome", "outages", "meta"),
    [
        (Outcome.RELEASED, '{"database": 1}', {"prepaid": True, "outages": {"database": 1}}),
        (Outcome.FAILED, None, {}),
    ],
)
def test_a_resumed_workflow_counts_toward_its_rates_again_only_after_a_failure(
    outcome, outages, meta
):
    job = running_job(meta={"prepaid": True})

    calls.end(connection, job, outcome, outages=outages)

    job.refresh_from_db()
    assert job.meta == meta


def test_a_duplicate_message_is_no_error_when_the_inbox_is_full(monkeypatch):
    monkeypatch.setattr(messages, "MAX_UNREAD", 1)
    job = running_job()
    rows.add_message(job.id, "a")

    assert messages.insert_message(connection, job.id, "a", "2") is False


def test_only_the_steps_of_a_dropped_partition_are_deleted():
    before, within, after = (completed_job(completed_at=PAST + n * HOUR) for n in (-1, 0, 1))
    for job in (before, within, after):
        rows.add_step(job.id)

    step_rows.delete_steps(connection, starts_at=PAST, ends_at=PAST + HOUR)

    assert select("job_id", "pgjobs_steps") == [before.id, after.id]
