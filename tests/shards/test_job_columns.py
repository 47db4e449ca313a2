"""Every job column survives every path.

Each test names the columns that its path changes, and doesn't ask the list. A new column gets a
value from its type and has to survive, so a path that is missing from its entry fails here.
"""

from __future__ import annotations

import json
from dataclasses import asdict, fields
from datetime import UTC, datetime, timedelta
from threading import Event

import pytest
from django.db import connections
from django.urls import reverse

from django_pgjobs import JobContext, enqueue_batch, enqueue_many
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule
from django_pgjobs.operations import clone, run_schedule
from django_pgjobs.operations.actions.tenant_moves import TenantMove
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.producer.inserting import MIN_JOBS_FOR_COPY
from django_pgjobs.producer.options import EnqueueOptions
from django_pgjobs.schema.job_columns import CLAIMED, COLUMNS, INHERITED, carried_columns
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.store.maintenance.upkeep import expire_jobs
from django_pgjobs.store.operations.administer import cancel_jobs
from django_pgjobs.store.operations.redrives import redrive_jobs
from django_pgjobs.testing import assert_enqueued, run_jobs
from django_pgjobs.worker.attempts import build_context
from django_pgjobs.worker.pools.messages import decode, encode
from tests.app.jobs import echo
from tests.store import calls

from .conftest import layout

pytestmark = pytest.mark.django_db

PAST = datetime(2021, 1, 1, tzinfo=UTC)


def sample(column, variant=0):
    """Return a value that is no default, and that no other column has."""
    number = COLUMNS.index(column) + 10 + variant
    return {
        **dict.fromkeys(["smallint", "integer", "bigint", "double precision"], number),
        "text": f"{column.name}-{number}",
        "jsonb": {"value": number},
        "timestamptz": PAST + timedelta(days=number),
        "interval": timedelta(days=number),
        "boolean": not variant,
    }[column.type]


def names(dataclass):
    return {field.name for field in fields(dataclass)}


def as_options(columns, variant=0):
    return {column.option: sample(column, variant) for column in columns}


def as_row(columns):
    return {column.name: sample(column) for column in columns}


def changed(before, after):
    """Return the columns that both have, with different values."""
    return {name for name in before.keys() & after.keys() if before[name] != after[name]}


def row_of(job_id):
    return ActiveJob.objects.values().get(pk=job_id)


# A batch has to exist, so it can't have a sample.
OPTIONS = [column for column in COLUMNS if column.option not in {"", "batch"}]
KEYLESS = [column for column in OPTIONS if column.name != "idempotency_key"]
DECLARABLE = [column for column in OPTIONS if column.option in names(JobDefinition)]
QUEUE, TENANT = (as_options(OPTIONS)[name] for name in ("queue", "tenant"))
CONTENT = {"job_name": "columns.work", "payload": {"value": 1}, "payload_version": 2}
OF_EACH_ENQUEUE = {"id", "created_at", "scheduled_at", "claim_order"}

each_option = pytest.mark.parametrize("column", OPTIONS, ids=lambda column: column.name)


def handler(value=0):
    raise RuntimeError


def clean_up(value=0):
    pass


@pytest.fixture
def work(declare):
    """Return a function that declares the job."""
    return lambda **options: declare(name="columns.work", payload_version=2, **options)(handler)


@pytest.fixture
def connection():
    return connections["default"]


def fill(jobs):
    """Give a pending job a value in each column that can have one, and return its row."""
    fixed = {"id", "status", "epoch", "claim_order", "expires_at", "held_by", "progress"}
    of_attempts = {"fence_token", "locked_by", "locked_at", "lease_expires", "cancel_requested"}
    free = jobs.values().get().keys() - fixed - of_attempts
    values = as_row(column for column in COLUMNS if column.name in free)
    jobs.update(**values, expires_at=PAST.replace(year=2200))
    return jobs.values().get()


@pytest.fixture
def filled(work):
    work().enqueue()
    return fill(ActiveJob.objects.all())


def test_the_list_has_the_columns_of_both_tables(connection):
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT DISTINCT attname, "
            "replace(atttypid::regtype::text, ' with time zone', 'tz') FROM pg_attribute "
            "WHERE attrelid IN ('jobs_active'::regclass, 'jobs_completed'::regclass) "
            "AND attnum > 0 AND NOT attisdropped"
        )
        assert sorted(cursor) == sorted((column.name, column.type) for column in COLUMNS)


def test_the_list_has_each_option_that_is_stored_as_it_is():
    converted = {"at", "delay", "expires", "tags", "meta", "allow_rerun", "idempotency_key"}
    elsewhere = {"replace", "if_started", "if_missing", "after", "after_ended", "after_failed"}

    assert names(EnqueueOptions) - {column.option for column in COLUMNS} == converted | elsewhere


ENQUEUES = {
    "single": lambda job: job.enqueue(1),
    "bulk": lambda job: enqueue_many([job.prepare(1), job.prepare(1)]),
    "copy": lambda job: enqueue_many([job.prepare(1) for _ in range(MIN_JOBS_FOR_COPY)]),
    "batch": lambda job: enqueue_batch([job.prepare(1)]),
}


@pytest.mark.parametrize("columns", [OPTIONS, KEYLESS], ids=["key", "no key"])
@pytest.mark.parametrize("way", ENQUEUES)
def test_an_enqueue_stores_every_option(work, way, columns):
    job = work(**as_options(DECLARABLE, variant=1))
    ENQUEUES[way](job.using(**as_options(columns), tags=["a"]))

    row = ActiveJob.objects.values().last()

    assert changed(as_row(columns) | CONTENT, row) == set()
    assert row["meta"]["tags"] == ["a"]


@each_option
def test_an_option_is_stored_when_it_is_the_only_one(work, column):
    job = work()
    # The first enqueue looks for a worker to notify. The next can take the plain insert.
    job.enqueue()

    enqueued = job.using(**as_options([column])).enqueue(1)

    assert changed(as_row([column]) | CONTENT, row_of(enqueued.id)) == set()


@each_option
def test_a_copy_tells_apart_jobs_that_differ_in_one_option(work, column):
    job = work()
    others = [job.prepare() for _ in range(MIN_JOBS_FOR_COPY)]

    *_, last = enqueue_many([*others, job.using(**as_options([column])).prepare()])

    assert changed(as_row([column]), row_of(last.id)) == set()


@pytest.mark.parametrize("policy", [{}, {"unique_for": 60}, {"debounce": 60}], ids=str)
def test_a_unique_job_stores_every_option(work, policy):
    enqueued = work(unique_by="value", **policy).using(**as_options(KEYLESS)).enqueue(1)

    assert changed(as_row(KEYLESS) | CONTENT, row_of(enqueued.id)) == set()


@pytest.mark.parametrize("is_one_call", [False, True])
def test_a_replacement_changes_only_the_arguments_and_the_group(work, is_one_call):
    first = work().using(**as_options(OPTIONS), replace=True)
    second = first.using(**as_options(KEYLESS, variant=1) | {"tenant": TENANT})

    if is_one_call:
        enqueue_many([first.prepare(1), second.prepare(2)])
    else:
        first.enqueue(1)
        second.enqueue(2)

    row = ActiveJob.objects.values().get()
    assert changed(as_row(OPTIONS) | CONTENT, row) == {"payload", "group_key"}


def test_an_enqueue_and_a_schedule_store_every_declared_option(work):
    job = work(cron="@daily", group_by="value", unique_by="value", **as_options(DECLARABLE))
    synchronize(registry)
    enqueued = row_of(job.enqueue().id)
    ActiveJob.objects.all().delete()

    fired = row_of(run_schedule(CronSchedule.objects.get(job_name=job.name).pk))

    assert changed(as_row(DECLARABLE), enqueued) == set()
    assert changed(enqueued, fired) <= {*OF_EACH_ENQUEUE, "meta"}


@pytest.mark.parametrize("claim", [calls.claim_jobs, calls.claim_jobs_of_tenant])
def test_a_claim_reaches_the_context_in_a_child_process(filled, connection, claim):
    more = {} if claim is calls.claim_jobs else {"tenant_id": TENANT}
    (claimed,) = claim(connection, queue=QUEUE, **more).jobs
    row = row_of(claimed.id)

    received = decode(encode(claimed))
    context = build_context(received, calls.WORKER, Event())

    assert changed(row, asdict(received)) == {"payload", "meta"}
    assert json.loads(received.payload) == row["payload"]
    assert json.loads(received.meta).items() >= row["meta"].items()
    assert changed(row, {name: getattr(context, name) for name in names(JobContext)}) == set()
    assert (context.name, context.queue) == (row["job_name"], QUEUE)


def test_a_claimed_job_has_its_fields_in_the_order_of_the_list():
    listed = [column.name for column in carried_columns(CLAIMED)]

    assert ClaimedJob.__match_args__ == (
        *listed,
        "refused_by",
        "waited_ms",
        "created_us",
        "expires_in",
        "has_key",
    )


ENDINGS = {
    "success": calls.complete,
    "failure": calls.end,
    "lost lease": lambda connection, _: calls.reap(connection),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_last_attempt_keeps_every_column(filled, connection, ending):
    (claimed,) = calls.claim_jobs(connection, queue=QUEUE).jobs
    ActiveJob.objects.update(lease_expires=PAST, attempt=claimed.max_attempts)
    running = row_of(claimed.id)

    ENDINGS[ending](connection, claimed)

    assert changed(running, CompletedJob.objects.values().get()) == {"status"}


def test_a_cancellation_keeps_every_column(filled, connection):
    cancel_jobs(connection, [filled["id"]], reason="Not needed.")

    assert changed(filled, CompletedJob.objects.values().get()) == {"status"}


def test_an_expiry_keeps_every_column(filled, connection):
    ActiveJob.objects.update(expires_at=PAST, started_at=None)
    expired = row_of(filled["id"])

    expire_jobs(connection, limit=1)

    assert changed(expired, CompletedJob.objects.values().get()) == {"status"}


def test_a_redrive_resets_only_the_times_and_attempts(filled, connection):
    cancel_jobs(connection, [filled["id"]], reason="Not needed.")
    finished = CompletedJob.objects.values().get()

    redrive_jobs(connection, [filled["id"]])

    times = {"scheduled_at", "expires_at", "started_at"}
    assert changed(finished, row_of(filled["id"])) == {"status", "attempt", "generation", *times}


@pytest.mark.slow
def test_a_tenant_move_drops_only_what_belongs_to_an_attempt(shards, settings, work):
    settings.PGJOBS = layout(TENANT)
    work().using(tenant=TENANT).enqueue()
    before = fill(ActiveJob.objects.using("eu"))
    settings.PGJOBS = layout()

    TenantMove(None, TENANT, source="eu", target="home", patience=timedelta(0)).run()

    after = ActiveJob.objects.using("home").values().get()
    requests = {"cancel_end_reason", "cancel_cause_id", "inspect_until", "inspection"}
    assert changed(before, after) == {"is_probe", "baseline", "baseline_at", *requests}


def test_a_clone_has_every_option_but_the_key_and_the_attempts(work):
    original = work().using(**as_options(OPTIONS), tags=["a"], meta={"b": 1}).enqueue(1)

    different = changed(row_of(original.id), row_of(clone(original.id).id))

    assert different - OF_EACH_ENQUEUE == {"idempotency_key", "max_attempts"}


def page_of(client, job):
    return client.get(reverse("admin:django_pgjobs_activejob_change", args=[job.id])).context


def test_copy_as_code_enqueues_the_same_job_as_a_clone(admin_client):
    original = echo.using(**as_options(OPTIONS), tags=["a"], meta={"b": PAST}).enqueue(1)
    cloned = row_of(clone(original.id).id)

    exec(page_of(admin_client, original)["code"], {})  # noqa: S102

    assert changed(cloned, ActiveJob.objects.values().last()) == OF_EACH_ENQUEUE


def test_a_job_with_unreadable_meta_has_a_page_without_code(admin_client):
    job = echo.enqueue(1)
    ActiveJob.objects.update(meta={"data": {"b": {"$uuid": "x"}}})

    assert page_of(admin_client, job)["code"] is None


def test_a_hook_inherits_every_option_that_it_does_not_declare(work, declare):
    hook = declare(name="columns.hook", payload_version=2)(clean_up)
    job = work(on_failure=hook, discard_on=RuntimeError)
    job.using(**as_options(OPTIONS), meta={"b": 1}).enqueue(1)

    run_jobs(raise_errors=False)

    row = CompletedJob.objects.values().get(job_name=hook.name)
    own = {"job_name", "queue_name", "priority", "max_attempts", "group_key", "idempotency_key"}
    assert changed(as_row(OPTIONS) | CONTENT, row) == own
    assert as_row(OPTIONS).keys() - own == {column.name for column in carried_columns(INHERITED)}
    assert row["meta"]["data"] == {"b": 1}


@each_option
def test_assert_enqueued_compares_an_option_and_shows_the_stored_value(work, column):
    job = work().using(**as_options(OPTIONS))
    job.enqueue()

    assert_enqueued(job)
    with pytest.raises(AssertionError, match=f"{column.option}={sample(column)!r}"):
        assert_enqueued(job.using(**as_options([column], variant=1)))
