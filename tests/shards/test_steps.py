"""Steps, messages and waits across shards and tenant moves."""

from __future__ import annotations

from datetime import timedelta

import psycopg
import pytest
from django.db import connections, transaction

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.exceptions import EnqueueError, OperationError
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.operations.actions.tenant_moves import TenantMove
from django_pgjobs.shards import on_shard
from django_pgjobs.store.steps.messages import insert_message
from django_pgjobs.testing import advance, run_jobs
from tests.fixtures.database import conninfo_of

from .conftest import ABROAD, down, layout
from .jobs import resume, where

pytestmark = pytest.mark.usefixtures("shards")


@pytest.fixture
def flow(declare):
    @declare
    def flow(context: JobContext) -> list:
        context.write(context.database)
        first = context.step("first", lambda: context.database, atomic=True)
        child = context.step("child", lambda: where.using(tenant=ABROAD).enqueue().id)
        values = [context.receive(name).value for name in ("late", "early")]
        return [first, *values, context.wait_for_job("wait", child).result, context.database]

    return flow.using(tenant=ABROAD)


def move_home(settings):
    settings.PGJOBS = layout()
    return TenantMove(None, ABROAD, source="eu", target="home", patience=timedelta(0))


@pytest.mark.slow
def test_a_suspended_job_moves_with_its_steps_and_messages(flow, settings):
    job = flow.enqueue()
    run_jobs()
    assert job.send("early", 1)

    move_home(settings).run()
    assert job.send("late", 2)
    run_jobs()

    assert job.result == ["eu", 2, 1, "eu", "home"]
    assert job.read_output().text == "eu"
    assert not JobStep.objects.using("eu").exists()
    assert not JobMessage.objects.using("eu").exists()


@pytest.mark.parametrize("is_on_hold", [False, True])
def test_a_move_does_not_leave_an_uncommitted_message_behind(flow, settings, is_on_hold):
    job = flow.enqueue()
    move = move_home(settings)
    if is_on_hold:
        move.hold()

    with psycopg.connect(conninfo_of("eu")) as sender:
        assert insert_message(sender, job.id, "early", "1")
        with pytest.raises(OperationError):
            move.run()
        if is_on_hold:
            # For a message that is sent after the move has checked for senders.
            assert move._try_transfer() is None
    move.run()

    assert JobMessage.objects.using("home").count() == 1


@pytest.mark.slow
def test_a_job_waits_for_a_job_on_another_shard(declare):
    child = where.using(tenant=ABROAD, delay=30).enqueue()

    @declare
    def parent(context: JobContext) -> str:
        return context.wait_for_job("wait", child.id).result

    job = parent.enqueue()
    assert len(run_jobs()) == 1
    for _ in range(2):
        advance(30)
        run_jobs()

    assert job.result == "eu"


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ["job", "batch"])
@pytest.mark.parametrize(("timeout", "arrives"), [(None, True), (3600, True), (90, False)])
def test_an_outage_of_the_other_shard_is_part_of_the_wait(declare, kind, timeout, arrives):
    child = where.using(tenant=ABROAD)
    awaited = (enqueue_batch([child.prepare()]) if kind == "batch" else child.enqueue()).id

    @declare(max_attempts=1)
    def parent(context: JobContext) -> bool:
        return getattr(context, f"wait_for_{kind}")("wait", awaited, timeout=timeout) is not None

    job = parent.enqueue()
    with down("eu"), on_shard("home"):
        for _ in range(3):
            run_jobs()
            advance(60)
        assert job.status == ("retryable" if arrives else "completed")
    for _ in range(2):
        run_jobs()
        advance(60)

    assert get_job(job.id).result is arrives


@pytest.mark.parametrize("alias", ["home", "default"])
def test_a_message_that_would_survive_a_rollback_is_rejected(flow, alias):
    job = flow.enqueue()

    with transaction.atomic(using=alias):
        with pytest.raises(EnqueueError, match=f"'eu'.*'{alias}'"):
            job.send("early")
        with transaction.atomic(using="eu"):
            assert job.send("early")
            transaction.set_rollback(True, using="eu")
        assert not JobMessage.objects.using("eu").exists()
        # Like every operation, and so the admin with ATOMIC_REQUESTS, it has its own transaction.
        assert operations.send_message(job, "early")


def test_a_cursor_moves_to_a_shard_with_lower_fencing_tokens(settings):
    job = resume.using(tenant=ABROAD).enqueue()
    run_jobs(raise_errors=False)
    with connections["eu"].cursor() as cursor:
        cursor.execute("UPDATE job_cursors SET fence_token = %s", [2**62])

    move_home(settings).run()
    advance("10m")
    run_jobs()

    assert job.result == "from eu to home"
