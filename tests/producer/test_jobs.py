"""Declaring jobs with ``@job``, and enqueueing them."""

from __future__ import annotations

import inspect
import pickle
from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync, iscoroutinefunction
from django.db import transaction

from django_pgjobs import EnqueuedJob, Job, enqueue, enqueue_batch, enqueue_many, job
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import (
    DuplicateJobName,
    InvalidHandler,
    InvalidOption,
    InvalidPayload,
    UnknownJob,
)
from django_pgjobs.models import ActiveJob, JobBatch
from django_pgjobs.states import JobStatus
from django_pgjobs.testing import run_jobs
from tests.app import jobs

pytestmark = pytest.mark.quick


@pytest.fixture
def own_registry(monkeypatch):
    """Remove a test's declarations afterward."""
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))


@pytest.fixture
def declare(own_registry):
    """Return ``@job``. Its declarations are removed after the test."""
    return job


# Declaring


def test_a_bare_decorator_names_the_job_after_the_path_of_the_function(declare):
    @declare
    def send():
        """Send it."""

    assert isinstance(send, Job)
    assert send.name == send.definition.name == registry.get(send.name).name
    assert send.name == (
        f"{__name__}.test_a_bare_decorator_names_the_job_after_the_path_of_the_function"
        ".<locals>.send"
    )


def test_options_apply_without_decorator_syntax(declare):
    def send():
        """Send."""

    assert job(send, queue="mail").definition.queue == "mail"
    with pytest.raises(InvalidHandler, match="no option 'nonsense'"):
        job(send, nonsense=1)


def test_a_decorator_with_options_keeps_them(declare):
    @declare(
        name="mail.send",
        queue="mail",
        priority=3,
        max_attempts=4,
        timeout=timedelta(seconds=5),
        payload_version=6,
    )
    def send():
        pass

    definition = registry.get("mail.send")
    assert (definition.queue, definition.priority, definition.max_attempts) == ("mail", 3, 4)
    assert (definition.timeout, definition.payload_version) == (timedelta(seconds=5), 6)


def test_a_decorator_with_empty_parentheses_is_a_bare_one(declare):
    @declare()
    def send():
        pass

    assert send.name.endswith(".send")


def test_the_options_of_a_decorator_may_be_used_again(declare):
    urgent = declare(priority=9)

    @urgent
    def first():
        pass

    @urgent
    def second():
        pass

    assert [first.definition.priority, second.definition.priority] == [9, 9]
    assert first.name != second.name


@pytest.mark.parametrize(
    ("option", "answer"),
    [
        ("max_atempts", "Did you mean 'max_attempts'?"),
        ("zzz", "Known: name, "),
    ],
)
def test_an_unknown_option_gets_a_suggestion(declare, option, answer):
    with pytest.raises(InvalidHandler) as caught:
        declare(**{option: 3})(lambda: None)

    assert str(caught.value).startswith(f"@job has no option {option!r}. {answer}")


def test_an_empty_name_is_rejected(declare):
    def send():
        pass

    with pytest.raises(InvalidHandler, match=r"''.*\bname\b.*\b255\b"):
        declare(name="")(send)


def test_two_jobs_with_the_same_name_are_rejected(declare):
    def another():
        pass

    with pytest.raises(DuplicateJobName) as caught:
        declare(name="tests.noop")(another)

    assert str(caught.value).startswith(
        "Two functions are declared as job 'tests.noop': tests.app.jobs.noop (line "
    )


def test_a_job_cannot_be_decorated_twice(declare):
    with pytest.raises(InvalidHandler, match="a handler must be a function defined with def"):
        declare(name="twice")(jobs.noop)


# A declared job


def test_calling_a_job_calls_the_function():
    assert jobs.add(2, right=3) == 5
    assert async_to_sync(jobs.echo_async)(7) == 7
    assert not iscoroutinefunction(jobs.add)


def test_a_job_looks_like_its_function():
    assert repr(jobs.add) == "<Job tests.add>"
    assert jobs.add.__doc__ == "Return a sum."
    assert jobs.add.__module__ == "tests.app.jobs"
    assert list(inspect.signature(jobs.add).parameters) == ["left", "right"]


def test_attributes_of_a_function_do_not_hide_those_of_the_job(declare):
    def send():
        pass

    send.enqueue = send.options = send.definition = "mine"

    assert declare(send).definition.function is send
    assert callable(declare(send).enqueue)
    assert declare(send).options.tenant is None


# Enqueueing


@pytest.mark.django_db
def test_a_job_is_written_as_declared():
    enqueued = jobs.send.enqueue("ada@example.org", subject="Hello")

    row = ActiveJob.objects.get()
    assert enqueued == EnqueuedJob(row.id, "tests.send", created=True)
    assert (row.job_name, row.queue_name, row.priority) == ("tests.send", "mail", 5)
    assert (row.max_attempts, row.payload_version, row.tenant_id) == (7, 2, 0)
    assert (row.status, row.attempt, row.claims) == (JobStatus.PENDING, 0, 0)
    assert row.payload == {"address": "ada@example.org", "subject": "Hello"}
    assert row.scheduled_at == row.created_at
    assert (row.idempotency_key, row.expires_at, row.meta) == (None, None, None)


@pytest.mark.django_db
def test_undeclared_options_default_to_the_settings(settings):
    settings.PGJOBS = {"DEFAULT_QUEUE": "general", "DEFAULT_MAX_ATTEMPTS": 9}

    jobs.noop.enqueue()

    row = ActiveJob.objects.get()
    assert (row.queue_name, row.max_attempts) == ("general", 9)


@pytest.mark.django_db
def test_enqueue_options_override_the_declaration():
    jobs.send.using(queue="slow", priority=0, max_attempts=1, tenant=12).using(
        tags=["welcome"], unique_key="k"
    ).enqueue("ada@example.org")

    row = ActiveJob.objects.get()
    assert (row.queue_name, row.priority, row.max_attempts) == ("slow", 0, 1)
    assert (row.tenant_id, row.idempotency_key) == (12, "k")
    assert row.meta == {"tags": ["welcome"]}


@pytest.mark.django_db
def test_options_leave_the_job_as_it_was():
    jobs.noop.using(priority=9)

    jobs.noop.enqueue()

    assert ActiveJob.objects.get().priority == 0


@pytest.mark.django_db
def test_a_delay_counts_from_the_clock_of_the_server():
    jobs.noop.using(delay=timedelta(hours=2), expires=timedelta(hours=1)).enqueue()

    row = ActiveJob.objects.get()
    assert row.status == JobStatus.SCHEDULED
    assert row.scheduled_at - row.created_at == timedelta(hours=2)
    assert row.expires_at - row.created_at == timedelta(hours=3)


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("offset", "status"),
    [(timedelta(hours=1), JobStatus.SCHEDULED), (timedelta(hours=-1), JobStatus.PENDING)],
    ids=["future", "past"],
)
def test_the_at_option_decides_whether_a_job_is_scheduled(offset, status):
    from tests.factories import server_now

    at = server_now() + offset

    jobs.noop.using(at=at, expires=at + timedelta(days=1)).enqueue()

    row = ActiveJob.objects.get()
    assert (row.status, row.scheduled_at) == (status, at)
    assert row.expires_at == at + timedelta(days=1)


@pytest.mark.django_db
def test_a_job_is_enqueued_by_its_name():
    enqueued = enqueue("tests.add", {"left": 4}, queue="sums", tenant=3)

    row = ActiveJob.objects.get(pk=enqueued.id)
    assert (row.job_name, row.queue_name, row.tenant_id) == ("tests.add", "sums", 3)
    assert row.payload == {"left": 4}


@pytest.mark.django_db
def test_arguments_may_share_names_with_our_parameters():
    arguments = {"self": 1, "name": 2, "arguments": 3, "options": 4, "args": 5, "kwargs": 6}

    jobs.collect.enqueue(**arguments)
    enqueue("tests.collect", arguments)

    assert [row.payload for row in ActiveJob.objects.all()] == [arguments, arguments]


@pytest.mark.parametrize(
    ("call", "error", "pattern"),
    [
        (lambda: enqueue("tests.nop"), UnknownJob, r"'tests\.nop'.*'tests\.noop'"),
        (lambda: enqueue("tests.noop", dealy=1), InvalidOption, r"using\(\).*'dealy'"),
        (lambda: enqueue("tests.collect", {1: 2}), InvalidPayload, r"tests\.collect.*other keys"),
        (lambda: enqueue("tests.collect", [1]), InvalidPayload, r"tests\.collect.*dict.*list"),
        (jobs.add.enqueue, InvalidPayload, r"tests\.add\(left: .*missing.*'left'"),
        (
            lambda: enqueue_many([jobs.noop.prepare(), jobs.noop]),
            TypeError,
            r"prepare\(.*<Job tests\.noop>",
        ),
    ],
    ids=["name", "option", "keys", "list", "arguments", "prepared"],
)
def test_an_invalid_call_raises_without_a_query(call, error, pattern):
    """Without pytest-django's database mark, any query would fail."""
    with pytest.raises(error, match=pattern):
        call()


@pytest.mark.django_db(transaction=True)
def test_async_code_enqueues_in_the_transaction_of_the_thread_of_the_orm():
    async def place_order():
        return await jobs.echo.aenqueue(7)

    with transaction.atomic():
        enqueued = async_to_sync(place_order)()
        seen = ActiveJob.objects.get()
        transaction.set_rollback(True)

    assert seen.id == enqueued.id
    assert not ActiveJob.objects.exists()


def test_a_job_is_pickled_by_name():
    assert pickle.loads(pickle.dumps(jobs.add)) is jobs.add  # noqa: S301 - our own


def test_a_callback_keeps_its_inherited_tenant_if_the_members_have_none(db, declare):
    @declare
    def start():
        enqueue_batch(
            [jobs.noop.using(tenant=0, delay="1h").prepare()], always=jobs.echo.prepare()
        )

    start.using(tenant=7).enqueue()
    run_jobs()

    assert ActiveJob.objects.get(job_name=jobs.echo.name).tenant_id == 7


def test_the_callback_of_an_empty_batch_gets_its_tenant_like_any_job(db, declare):
    @declare(tenant_by="org_id")
    def report(org_id: int): ...

    @declare
    def start():
        enqueue_batch([], on_success=jobs.noop.using(delay="1h").prepare())
        enqueue_batch([], on_success=report.using(delay="1h").prepare(org_id=8))

    start.using(tenant=7).enqueue()
    run_jobs()

    assert [job.tenant_id for job in ActiveJob.objects.order_by("id")] == [7, 8]


def test_a_batch_keeps_its_name_which_must_be_text(db):
    enqueue_batch([], name="March")
    with pytest.raises(InvalidOption, match="name"):
        enqueue_batch([], name=None)

    assert JobBatch.objects.get().name == "March"


def test_a_concurrency_of_zero_is_a_limit(declare):
    @declare(concurrency=0)
    def export(): ...

    assert [limit.concurrency for limit in export.definition.limits] == [0]


def test_an_async_job_is_a_coroutine_function():
    assert iscoroutinefunction(jobs.echo_async)


def test_equal_prepared_jobs_are_one_member_of_a_set():
    assert (
        len({jobs.add.prepare(1), jobs.add.using(tenant=0).prepare(1), jobs.add.prepare(2)}) == 2
    )


def test_an_async_enqueue_passes_all_arguments_and_options(db):
    async_to_sync(jobs.add.using(priority=3).aenqueue)(1, right=2)

    row = ActiveJob.objects.get()
    assert (row.payload, row.priority) == ({"left": 1, "right": 2}, 3)


def test_an_explicit_group_overrides_the_declared_one(declare):
    @declare(group_by="account")
    def book(account: int): ...

    assert book.using(group="audit").prepare(7).row.group_key == "audit"
