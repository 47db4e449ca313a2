"""Dicts and **kwargs reach the handler in their order, whichever way they travel."""

from __future__ import annotations

from datetime import date, timedelta

import pytest

from django_pgjobs import JobContext, Snooze, enqueue_many, operations, schedule
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations.actions import cancel, redrive
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.operations.actions.schedules import run_schedule
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.producer.inserting import MIN_JOBS_FOR_COPY
from django_pgjobs.testing import advance, enqueued, run_jobs
from tests.app import tasks

pytestmark = pytest.mark.django_db

PERSON = {"surname": "Doe", "id": 7, "name": "Jo"}
REVERSED = dict(reversed(PERSON.items()))
AS_IN_JSONB = {"id": 7, "name": "Jo", "surname": "Doe"}
ARGUMENTS = {"people": [PERSON, REVERSED], "by": PERSON, "total": 1}


@pytest.fixture
def seen():
    """Return the repr() of the arguments of each run, which shows their order."""
    return []


@pytest.fixture
def make(declare, seen):
    """Return a function that declares a job with these options."""

    def look(**arguments):
        seen.append(repr(arguments))

    return lambda **options: declare(name="tests.look", **options)(look)


def test_the_handler_gets_the_order_and_the_payload_is_unchanged(make, seen):
    look = make()
    look.using(tags=["vip"]).enqueue(**ARGUMENTS)
    row = ActiveJob.objects.get()
    assert (row.payload, row.meta["tags"]) == (ARGUMENTS, ["vip"])
    assert repr(enqueued(look)) == repr([ARGUMENTS])

    (run,) = run_jobs()

    assert seen == [repr(ARGUMENTS)] == [repr(run.arguments)]


def test_named_parameters_need_no_meta(declare):
    @declare(name="tests.greet")
    def greet(surname, name, **others): ...

    greet.enqueue("Doe", "Jo")

    assert ActiveJob.objects.get().meta is None


def test_an_async_handler_and_a_chunk_handler_get_the_order(declare, seen):
    @declare(name="tests.alook")
    async def alook(person):
        seen.append(repr(person))

    @declare(name="tests.chunk", chunk=10)
    def chunk(jobs):
        seen.append(repr([job.arguments for job in jobs]))

    alook.enqueue(PERSON)
    run_jobs()
    enqueue_many([chunk.prepare(**PERSON), chunk.prepare(**REVERSED)])
    run_jobs()

    assert seen == [repr(PERSON), repr([PERSON, REVERSED])]


def test_a_task_gets_the_order():
    result = tasks.echo.enqueue(PERSON, **REVERSED)

    result.refresh()

    assert repr([result.args, result.kwargs]) == repr([[PERSON], REVERSED])


@pytest.mark.parametrize("count", [1, MIN_JOBS_FOR_COPY], ids=["insert", "copy"])
def test_each_job_of_a_bulk_insert_has_its_own_order(make, count):
    look, people = make(), [PERSON, AS_IN_JSONB, REVERSED] * count

    enqueue_many(look.prepare(**person) for person in people)

    assert repr(enqueued(look)) == repr(people)


@pytest.mark.parametrize("is_bulk", [False, True])
@pytest.mark.parametrize(
    ("first", "last"), [(PERSON, REVERSED), (PERSON, AS_IN_JSONB), (AS_IN_JSONB, PERSON)]
)
def test_a_replaced_job_has_the_new_order_and_its_own_meta(make, first, last, is_bulk):
    look = make(unique_by="id")
    jobs = [look.using(tags=["vip"]).prepare(**first), look.using(replace=True).prepare(**last)]

    for some in [jobs] if is_bulk else [jobs[:1], jobs[1:]]:
        enqueue_many(some)

    assert repr(enqueued(look)) == repr([last])
    assert ActiveJob.objects.get().meta["tags"] == ["vip"]


def test_a_debounced_job_has_the_last_order(make, seen):
    look = make(unique_by="id", debounce=timedelta(seconds=5))
    look.enqueue(**PERSON)
    look.enqueue(**REVERSED)
    advance("10s")

    run_jobs()

    assert seen == [repr(REVERSED)]


def test_unique_keys_and_groups_ignore_the_order(make):
    look = make(unique_by="person", group_by="person")

    one, other = (look.prepare(person=[person]).row for person in (PERSON, REVERSED))

    assert (one.idempotency_key, one.group_key) == (other.idempotency_key, other.group_key)


def test_a_redrive_and_a_clone_keep_the_order(make, seen):
    job = make().enqueue(**ARGUMENTS)
    cancel(None, [job.id])

    clone(None, job.id)
    redrive(None, [job.id])
    run_jobs()

    assert seen == [repr(ARGUMENTS)] * 2


def test_meta_does_not_describe_encrypted_arguments_or_files(make, seen, settings, tmp_path):
    files = {
        "BACKEND": "django.core.files.storage.FileSystemStorage",
        "OPTIONS": {"location": tmp_path},
    }
    settings.STORAGES = {**settings.STORAGES, "jobs": files}
    settings.PGJOBS = {
        "ENCRYPTION_KEYS": [new_key()],
        "PAYLOAD_STORAGE": "jobs",
        "MAX_PAYLOAD_BYTES": 1000,
    }
    arguments = {"private": PERSON, "many": [PERSON] * 100, "plain": {"b": 1, "a": 2}}
    make(encrypt="private").enqueue(**arguments)
    assert ActiveJob.objects.get().meta == {"key_order": "2,0,1 1,0"}

    run_jobs()

    assert seen == [repr(arguments)]


def test_encrypting_a_stored_job_keeps_the_order(make, seen, settings):
    make().enqueue(**ARGUMENTS)
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}

    assert reencrypt().changed == 1
    run_jobs()

    assert seen == [repr(ARGUMENTS)]


@pytest.mark.parametrize("encrypt", [False, "by"])
def test_a_declared_schedule_keeps_the_order_for_each_tenant(make, settings, encrypt):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    registry._schedules.clear()
    look, other = make(encrypt=encrypt), {"total": 2, "people": [REVERSED, PERSON], "by": PERSON}
    schedule(look, cron="@daily", timezone="UTC", tenant=1, arguments=other)
    # Half a year away, so that it never fires by itself.
    month = (date.today().month + 5) % 12 + 1
    schedule(look, cron=f"0 0 1 {month} *", tenant=2, arguments=ARGUMENTS)
    synchronize(registry)

    run_schedule(None, CronSchedule.objects.get(tenant_id=2).pk)
    advance("1d", schedules=[look])

    assert repr(enqueued(look)) == repr([ARGUMENTS, other])


@pytest.mark.parametrize(
    "names", [("people", "by", "total"), ("by",), ("total", "by"), ("total",)]
)
def test_a_hook_gets_the_order_of_the_arguments_that_it_takes(declare, names):
    seen = {}
    source = f"def undo({', '.join(names)}): seen.update(locals())"
    exec(source, scope := {"seen": seen, "__name__": __name__})  # noqa: S102

    @declare(max_attempts=1, on_failure=declare(name="tests.undo")(scope["undo"]))
    def fail(people, by, total):
        raise ValueError

    fail.enqueue(**ARGUMENTS)
    run_jobs(raise_errors=False)

    assert [repr(seen[name]) for name in names] == [repr(ARGUMENTS[name]) for name in names]


def test_a_cursor_keeps_its_order(declare, seen):
    @declare
    def export(context: JobContext):
        seen.append(repr(context.cursor))
        context.save_cursor([PERSON, AS_IN_JSONB, None][context.claims - 1])
        raise Snooze(1)

    export.enqueue()
    for _ in range(3):
        run_jobs()
        advance(2)

    assert seen == ["None", repr(PERSON), repr(AS_IN_JSONB)]


def test_a_stored_schedule_keeps_its_latest_order(make, seen):
    look = make()
    for person in (PERSON, REVERSED, AS_IN_JSONB):
        row = operations.put_schedule(
            look, name="daily", cron="0 3 * * *", arguments={"by": person}
        )
        run_schedule(None, row.pk)
        run_jobs()

    assert seen == [repr({"by": person}) for person in (PERSON, REVERSED, AS_IN_JSONB)]
