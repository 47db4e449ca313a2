"""Statements that are costly to plan are sent only when they may have something to do."""

from __future__ import annotations

import re
from contextlib import contextmanager

import pytest
from django.db import connection as django_connection

from django_pgjobs import JobContext
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.gates.dependents import unblock_dependents
from django_pgjobs.store.finish.finishing import Success, complete_jobs
from django_pgjobs.store.gates.dependencies import gates_opened_by
from django_pgjobs.store.steps.children import check_children, request_cancellation
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.factories import pending_job
from tests.store import calls
from tests.store.rows import OTHER

pytestmark = pytest.mark.usefixtures("tables")


@contextmanager
def statements(after_each=lambda names: None):
    """Collect the names of the statements that the block sends."""
    names = []

    def wrapper(execute, sql, params, many, context):
        result = execute(sql, params, many, context)
        if found := re.search(r"/\* pgjobs (\w+) \*/", sql):
            names.append(found[1])
            after_each(names)
        return result

    with django_connection.execute_wrapper(wrapper):
        yield names


@pytest.mark.parametrize(
    ("target", "full_checks", "steps"),
    [("stranger", 0, [1, 2]), ("itself", 1, [1, 2]), ("workflow", 1, [1])],
)
def test_a_step_is_checked_in_full_only_after_a_request(declare, target, full_checks, steps):
    done = []

    @declare
    def child(context: JobContext, workflow_id: int) -> None:
        ids = {"stranger": OTHER, "itself": context.id, "workflow": workflow_id}
        context.step("first", lambda: done.append(1))
        request_cancellation(django_connection, [ids[target]], token="t", tenants=None)
        context.step("second", lambda: done.append(2))

    @declare
    def workflow(context: JobContext) -> None:
        context.step("spawn", lambda: child.enqueue(context.id).id)

    workflow.enqueue()
    with statements() as sent:
        run_jobs()

    assert (sent.count("is_withdrawn"), done) == (full_checks, steps)


@pytest.mark.parametrize(("has_finished", "status"), [(False, "blocked"), (True, "pending")])
def test_only_a_finished_parent_is_looked_up_in_the_history(has_finished, status):
    # The first commit also checks the gates that rolled-back tests have left on this connection.
    noop.using(after=noop.enqueue()).enqueue()
    parent = noop.enqueue()
    if has_finished:
        run_jobs()

    with statements() as sent:
        job = noop.using(after=parent).enqueue()

    assert ("find_cancelled" in sent) == has_finished
    assert ("resolve_dependents" in sent) == has_finished
    assert ActiveJob.objects.get(id=job.id).status == status


@pytest.mark.parametrize(
    ("statement", "occurrence"),
    [
        ("find_unfinished_parents", 1),
        ("add_dependencies", 1),
        ("watch_jobs", 1),
        ("find_unfinished_parents", 2),
    ],
)
def test_a_parent_that_finishes_during_the_enqueue_unblocks_the_job(
    connection, statement, occurrence
):
    parent = noop.enqueue()
    (claimed,) = calls.claim_jobs(connection).jobs

    def finish_like_a_worker(sent):
        if sent[-1] != statement or sent.count(statement) != occurrence:
            return
        success = Success(claimed.id, claimed.fence_token, result=None)
        (ended,) = complete_jobs(connection, [success], worker_id=calls.WORKER)
        if ended.batch_id:
            unblock_dependents(connection, gates_opened_by(ended.id, ended.batch_id))

    with statements(finish_like_a_worker):
        job = noop.using(after=parent).enqueue()

    assert ActiveJob.objects.get(id=job.id).status == "pending"


@pytest.mark.parametrize(("group", "positions"), [(None, 0), ("a", 1)])
def test_a_debounced_job_has_a_position_only_in_a_group(declare, connection, group, positions):
    @declare(unique_by=[], debounce=60)
    def index() -> None:
        pass

    with statements() as sent:
        index.using(group=group).enqueue()
    index.enqueue()

    assert sent.count("assign_positions") == positions
    assert connection.execute("SELECT FROM job_places WHERE gate ^@ 'group'").rowcount == positions


@pytest.mark.parametrize("has_finished", [False, True])
def test_a_throttled_duplicate_of_an_ordinary_job_only_finds_it(declare, has_finished):
    @declare(unique_by=[], unique_for="1h")
    def remind() -> None:
        pass

    holder = remind.enqueue()
    if has_finished:
        run_jobs()

    with statements() as sent:
        duplicate = remind.enqueue()

    assert duplicate.id == holder.id
    assert sent == (["take_keys", "find_successes"] if has_finished else ["take_keys"])


def test_a_throttled_duplicate_spares_a_child_with_a_former_name(declare):
    @declare(former_names=["tests.nudge"], unique_by=[], unique_for="1h")
    def remind() -> None:
        pass

    child = pending_job(job_name="tests.nudge", idempotency_key="k", meta={"workflows": ["1"]})

    duplicate = remind.using(unique_key="k").enqueue()
    request_cancellation(django_connection, [1], token="t", tenants=None)

    assert duplicate.id == child.id
    assert check_children(django_connection, [child.id]) == {}
