"""Finding, reading and cancelling a workflow from outside its handler."""

from __future__ import annotations

from uuid import UUID

import pytest
from asgiref.sync import async_to_sync
from django.core.management import CommandError, call_command

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import InvalidOption, InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.outbox import publish
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.factories import completed_job
from tests.outbox.targets import SHELF

pytestmark = pytest.mark.django_db

later = noop.using(delay=600)


@pytest.fixture
def order(declare):
    def order(**options):
        @declare(name="tests.order", unique_by="number", **options)
        def handler(context: JobContext, number: int, amount: int = 0) -> list:
            return [amount, context.receive("paid").value]

        return handler

    return order


@pytest.mark.parametrize("options", [{}, {"debounce": 5}, {"unique_for": 60}])
@pytest.mark.parametrize("has_parent", [False, True])
def test_a_job_is_found_by_its_key_within_its_tenant(order, options, has_parent):
    handler = order(**options)
    # With parents, a debounced job has no key.
    after = later.enqueue() if has_parent and "debounce" not in options else None
    job = handler.using(after=after).enqueue(number=7, amount=1)

    assert handler.find(number="7").id == job.id
    assert async_to_sync(handler.afind)(number=8) is None
    assert handler.using(tenant=2).find(number=7) is None


def test_a_job_is_found_by_its_idempotency_key():
    keyed = noop.using(unique_key="k", tenant=3)

    assert keyed.enqueue().id == keyed.find().id
    with pytest.raises(InvalidOption):
        noop.find()


@pytest.mark.parametrize("key", [{}, {"amount": 1}, {"number": object()}, {"number": "\0"}])
def test_an_invalid_key_is_refused(order, key):
    with pytest.raises(InvalidPayload):
        order().find(**key)


def test_a_redelivered_webhook_is_harmless(order):
    handler = order(unique_for="1 day")
    handler.enqueue(number=7)

    assert [handler.find(number=7).send("paid", n) for n in (1, 2)] == [True, False]
    run_jobs()
    assert not handler.find(number=7).send("paid", 3)
    assert not handler.enqueue(number=7).send("paid", 4)
    assert handler.find(number=7).result == [0, 1]
    advance("2 days")
    assert handler.find(number=7) is None


@pytest.mark.parametrize("debounce", [None, 5])
def test_a_message_never_reaches_new_arguments(order, debounce):
    handler = order(debounce=debounce)
    old = handler.using(delay=60).enqueue(number=7, amount=3_000)
    old.send("paid", "yes")

    new = handler.using(replace=not debounce).enqueue(number=7, amount=30_000)
    for _ in range(2):
        advance(40)
        run_jobs()

    assert (old.status, new.status) == ("cancelled", "retryable")
    assert handler.find(number=7).id == new.id


@pytest.fixture
def pay_run(declare):
    """Return a waiting workflow, and a job that it has only found by its key."""
    unique = later.using(unique_key="k")
    stranger = unique.enqueue()

    @declare
    def team(context: JobContext) -> None:
        context.step("start", lambda: later.enqueue().id, atomic=True)

    @declare
    def handler(context: JobContext) -> None:
        jobs = lambda: [later.prepare(), team.prepare(), unique.prepare()]  # noqa: E731
        batch = context.step("start", lambda: enqueue_batch(jobs(), always=noop.prepare()).id)
        context.wait_for_batch("paid", batch)

    job = handler.enqueue()
    run_jobs()
    return job, stranger


def test_children_are_cancelled_only_on_request(pay_run):
    job, stranger = pay_run

    assert job.cancel()
    assert ActiveJob.objects.count() == 4
    assert get_job(job.id).cancel(children=True)
    assert ActiveJob.objects.get().pk == stranger.id


def test_the_command_cancels_children(pay_run):
    job, stranger = pay_run

    with pytest.raises(CommandError, match="--children"):
        call_command("pgjobs_cancel", "--all", "--children")
    call_command("pgjobs_cancel", str(job.id), "--children")

    assert ActiveJob.objects.get().pk == stranger.id


def test_a_handle_and_a_hook_read_the_steps(declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    @declare
    def undo(context: JobContext) -> list:
        steps = get_job(context.parents[0].id).steps()
        return [f"{name} {step.status} {step.result}" for name, step in steps.items()]

    @declare(on_failure=undo, encrypt=True)
    def trip(context: JobContext) -> None:
        context.step("hotel", lambda: "H-1")
        context.receive("upgrade", timeout=0)
        context.receive("approval", timeout=60)

    job = trip.enqueue()
    assert (job.steps(), job.current_wait()) == ({}, None)
    run_jobs()
    wait = async_to_sync(job.acurrent_wait)()
    assert (wait.name, (wait.deadline - wait.started_at).seconds) == ("approval", 60)
    assert async_to_sync(job.asteps)()["approval"] == wait

    job.cancel()

    assert job.current_wait() is None
    assert [run.result for run in run_jobs()] == [
        ["hotel finished H-1", "upgrade timed_out None", "approval unfinished None"]
    ]


def test_an_event_outlives_the_workflow_that_published_it(declare, settings):
    settings.PGJOBS = {"OUTBOX": {"shelf": {"BACKEND": SHELF}}}

    @declare
    def handler(context: JobContext) -> int:
        return context.step("tell", lambda: publish("paid", {}, to="shelf").id, atomic=True)

    job = handler.enqueue()
    operations.pause_job("django_pgjobs.outbox.send")
    run_jobs()

    assert not job.cancel(children=True)
    assert get_job(job.result).status == "blocked"


def test_async_code_finds_a_job_of_a_tenant_under_its_former_name(order):
    request = order(former_names="tests.purchase").using(tenant=3)
    job = request.enqueue(number=7)
    ActiveJob.objects.update(job_name="tests.purchase")

    assert async_to_sync(request.afind)(number=7).id == job.id


def test_async_code_cancels_children(pay_run):
    job, stranger = pay_run

    async_to_sync(job.acancel)(children=True)

    assert ActiveJob.objects.get().pk == stranger.id


def test_an_encrypted_message_reaches_the_job_of_a_tenant(order, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    job = order(encrypt=True).using(tenant=3).enqueue(number=7)

    job.send("paid", "by card")
    run_jobs()

    assert job.steps()["paid"].result == "by card"


def test_a_uuid_and_its_text_are_the_same_message_key():
    job, key = noop.enqueue(), UUID(int=7)

    assert [job.send("paid", key=one) for one in (key, str(key))] == [True, False]


def test_a_wait_does_not_show_the_result_of_the_other_job(declare):
    other = completed_job(result="private")

    @declare
    def handler(context: JobContext) -> None:
        context.wait_for_job("other", other.id)

    job = handler.enqueue()
    run_jobs()

    step = job.steps()["other"]
    assert (step.status, step.awaited_id, step.result) == ("finished", other.id, None)
