"""The statements of steps and messages keep jobs, topics and attempts apart."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.exceptions import EnqueueError
from django_pgjobs.states import Outcome
from django_pgjobs.store import cursors, steps
from tests import factories
from tests.factories import cancelled_job, running_job
from tests.store import calls, rows
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, select

pytestmark = pytest.mark.django_db


def receive(job, name="a", **fields):
    step = steps.Step(name, "receive", 1, **fields)
    return steps.begin_wait(connection, job.id, job.fence_token, step, None, is_watched=False)


def test_a_job_reads_only_its_own_steps_in_order():
    rows.add_step(1, "b", position=2)
    rows.add_step(1, "a")
    rows.add_step(2, "c")

    assert [step.name for step in steps.read_steps(connection, 1)] == ["a", "b"]


def test_a_checkpoint_follows_the_last_step_of_its_own_job():
    job = running_job()
    rows.add_step(job.id)
    rows.add_step(OTHER, position=9)
    cursors.take_cursor(connection, job.id, job.fence_token)

    cursors.save_cursor(connection, job.id, job.fence_token, "1")

    assert select("after_step", "job_cursors") == [1]


class TestSending:
    def test_a_key_is_a_duplicate_only_within_its_topic(self):
        job = running_job()

        assert steps.insert_message(connection, job.id, "a", "1", "key")
        assert steps.insert_message(connection, job.id, "b", "1", "key")
        assert not steps.insert_message(connection, job.id, "a again", "1", "key", topic="a")

    @pytest.mark.parametrize("own", [{"kind": "sleep"}, {"topics": '["a"]'}])
    def test_the_deadline_of_another_job_or_kind_of_wait_refuses_no_message(self, own):
        job = running_job()
        rows.add_step(OTHER, deadline=PAST)
        rows.add_step(job.id, deadline=PAST, **own)

        assert steps.insert_message(connection, job.id, "a", "1")

    def test_a_full_job_takes_only_the_message_that_it_waits_for(self):
        job = running_job()
        with connection.cursor() as cursor:
            cursor.execute(
                "INSERT INTO pgjobs_messages (job_id, tenant_id, sent_at, is_new, name) "
                "SELECT %s, 0, now(), false, generate_series(1, %s)",
                [job.id, steps.MAX_UNREAD],
            )
        rows.add_step(job.id, "read", topics='["a"]', message="1", finished_at=PAST)
        rows.add_step(job.id, "awaited")
        rows.add_step(OTHER, "a")
        assert steps.insert_message(connection, job.id, "last that fits", "1")

        with pytest.raises(EnqueueError):
            steps.insert_message(connection, job.id, "a", "1")
        assert steps.insert_message(connection, job.id, "awaited", "1")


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


class TestReviews:
    def test_a_message_is_kept_while_its_job_is_in_the_history(self):
        job = cancelled_job()
        rows.add_message(job.id)
        rows.add_message(OTHER)

        steps.review_messages(connection, limit=10)

        assert select("job_id", "pgjobs_messages") == [job.id]

    def test_only_an_unread_message_hastens_a_job_that_waits_for_another(self):
        jobs = factories.pending_jobs(3, status="retryable", claims=1, scheduled_at=FUTURE)
        for job, kind in zip(jobs, ("receive", "sleep", "receive"), strict=True):
            rows.add_step(job.id, kind=kind)
            rows.add_message(job.id, "b")
        rows.add_step(jobs[2].id, "b", finished_at=PAST)

        steps.review_messages(connection, limit=10)

        assert select("id", "jobs_active", "scheduled_at < now()") == [jobs[0].id]

    def test_waits_are_reviewed_in_pages(self):
        for job_id in range(1, 5):
            rows.add_step(job_id, kind="job", awaited_id=OTHER, is_watched=True)

        page = steps.review_waits(connection, after=1, limit=2)

        assert [wait.job_id for wait in page] == [2, 3]
        assert select("job_id", "pgjobs_steps", "is_watched") == [1, 4]


class TestRewinding:
    def test_other_jobs_keep_their_steps_messages_and_checkpoints(self):
        for job_id in (1, 2):
            rows.add_step(job_id, finished_at=PAST)
            rows.add_message(job_id)
            rows.insert("job_cursors", job_id=job_id, fence_token=1, cursor="1", after_step=1)

        steps.rewind_steps(connection, 1, "a")

        assert select("job_id", "pgjobs_steps") == select("job_id", "pgjobs_messages") == [2]
        assert select("job_id", "job_cursors", "cursor IS NOT NULL") == [2]

    def test_only_the_messages_that_were_received_are_deleted(self):
        rows.add_step(1, "a", finished_at=PAST)
        rows.add_step(1, "b", "step", position=2, finished_at=PAST)
        rows.add_step(1, "c", position=3)
        for name in "abc":
            rows.add_message(1, name)

        steps.rewind_steps(connection, 1, "a")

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
    monkeypatch.setattr(steps, "MAX_UNREAD", 1)
    job = running_job()
    rows.add_message(job.id, "a")

    assert steps.insert_message(connection, job.id, "a", "2") is False
