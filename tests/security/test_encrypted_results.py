"""The results, output, cursors and logs of encrypted jobs are unreadable at rest."""

from __future__ import annotations

import json
import logging
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connection
from django.urls import reverse

from django_pgjobs import enqueue_batch, get_job, operations
from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import EncryptionKeyMissing, UndecodablePayload
from django_pgjobs.handler.encryption import RESULT, show_log
from django_pgjobs.handler.output import MAX_OUTPUT
from django_pgjobs.models import ActiveJob, CompletedJob, JobCursor
from django_pgjobs.models.internal import JobDependency
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.producer.handles.following import _answer
from django_pgjobs.producer.handles.output import Position
from django_pgjobs.schema.job_data import ERASED_RESULT
from django_pgjobs.store.run.handlers import read_receipt
from django_pgjobs.testing import advance, run_jobs
from tests.app import tasks
from tests.app.jobs import noop

from .markers import HOUR, SETTINGS, plant, plant_in_celery, tables_with

SECRET = "marker@example.com"
OLD, NEW = new_key(), new_key()


@pytest.fixture(autouse=True)
def keys(tables, settings):
    def use(*keys, **others):
        settings.PGJOBS = {
            **SETTINGS,
            "CELERY_APP": "tests.celery.transport.tasks.app",
            "ENCRYPTION_KEYS": list(keys),
            **others,
        }

    use(OLD)
    return use


@pytest.fixture
def rotate(keys):
    def rotate(**others):
        keys(NEW, OLD, **others)
        done = reencrypt()
        assert (done.unreadable, done.busy) == (0, 0)
        keys(NEW)

    return rotate


@pytest.fixture
def letter(declare):
    @declare(name="letter", encrypt=True, keep_logs="all")
    def letter(context, to=SECRET):
        logging.getLogger("shop").warning("log for %s", to)
        context.write(f"output for {to}")
        context.save_cursor(f"cursor for {to}")
        return (f"result for {to}",)

    return letter


RETURNED = (f"result for {SECRET}",)


@contextmanager
def plain_results():
    """Store plain results beside encrypted arguments, as earlier releases could."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("django_pgjobs.handler.encryption.should_encrypt_values", lambda *_: False)
        patch.setattr("django_pgjobs.celery.results.encrypt_bytes", lambda data: data)
        yield


def shown(job, client):
    """Return the output of pgjobs_show, and the job's page."""
    call_command("pgjobs_show", job.id, stdout=(out := StringIO()))
    url = reverse("admin:django_pgjobs_completedjob_change", args=[job.id])
    return out.getvalue(), client.get(url).content.decode()


@pytest.mark.slow
def test_a_dump_has_no_marker_and_after_a_rotation_no_old_key(declare, conninfo, keys, rotate):
    keys(OLD, ENCRYPT=True)
    old_id, _ = RESULT.encrypt(1, 1)["$encrypted"]
    plant(declare, SECRET, "label")
    plant_in_celery(SECRET)
    assert tables_with(conninfo, SECRET) == set()

    rotate(ENCRYPT=True)

    assert tables_with(conninfo, old_id) == set()
    assert reencrypt().unreadable == 0


@pytest.mark.slow
def test_plain_values_are_encrypted_later(declare, conninfo, keys, rotate):
    keys(OLD, ENCRYPT=True)
    with plain_results():
        plant(declare, SECRET, "label")
        plant_in_celery(SECRET)
    assert {"jobs_completed", "pgjobs_output"} < tables_with(conninfo, SECRET)

    rotate(ENCRYPT=True)

    # This copy doesn't name its job, which was purged.
    assert tables_with(conninfo, SECRET) == {"job_dependencies"}


@pytest.mark.parametrize("storage", [nullcontext, plain_results])
def test_every_reader_works_without_the_old_key(letter, keys, rotate, admin_client, storage):
    keys(OLD, ENCRYPT=True)
    job, task = letter.enqueue(), tasks.echo.enqueue(SECRET)
    with storage():
        (run,) = [one for one in run_jobs() if one.id == job.id]

    rotate(ENCRYPT=True)

    assert SECRET not in str([*CompletedJob.objects.values()])
    assert job.result == run.result == RETURNED
    assert run.output == "".join(map(str, job.follow_output())) == f"output for {SECRET}"
    task.refresh()
    assert SECRET in str(task.return_value)
    text, page = shown(job, admin_client)
    assert all(f"{kind} for {SECRET}" in text for kind in ("result", "log"))
    assert all(f"{kind} for {SECRET}" in page for kind in ("result", "log", "output", "cursor"))


@pytest.mark.parametrize("encrypt", [True, False])
def test_saved_copies_are_rotated(declare, letter, rotate, admin_client, encrypt):
    @declare(name="follow")
    def follow(context):
        return [one.result for one in context.parents]

    @declare(name="flow", encrypt=encrypt)
    def flow(context, awaited):
        outcome = context.wait_for_job("letter", awaited)
        context.sleep("rest", HOUR)
        return [outcome.result]

    batch = enqueue_batch([noop.prepare()])
    parent = letter.using(batch=batch).enqueue()
    readers = [follow.using(after=one, delay=HOUR).enqueue() for one in (parent, batch)]
    readers.append(flow.enqueue(parent.id))
    run_jobs()
    operations.purge([parent.id])

    rotate()
    advance(2 * HOUR)
    run_jobs()

    assert [one.result[-1] for one in readers] == [RETURNED] * 3
    assert "cannot be decoded" not in shown(readers[-1], admin_client)[1]


def test_a_receipt_is_rotated(letter, rotate):
    job = letter.enqueue()
    run_jobs()
    row = CompletedJob.objects.get()
    JobCursor.objects.update(cursor={"$receipt": [json.dumps(row.result), row.log]})

    rotate()

    receipt = read_receipt(connection, job.id, 1)
    assert SECRET in str(RESULT.decrypt(job.id, json.loads(receipt.result)))
    assert SECRET in show_log(job.id, receipt.log)


def test_a_chord_continues_after_a_rotation(keys, rotate):
    from celery import chord

    from tests.celery.transport.tasks import add, app

    register(app, registry, list(app.tasks))
    header = [add.s(SECRET, ""), add.s("a", "b").set(countdown=60)]
    result = chord(header, add.s([]), app=app).delay()
    run_jobs()

    rotate()
    advance(HOUR)
    run_jobs()

    assert result.get(timeout=5) == [SECRET, "ab"]
    keys(OLD)
    with pytest.raises(EncryptionKeyMissing):
        app.backend.get_task_meta(result.parent.results[0].id, cache=False)


def test_a_missing_key_is_an_error_only_for_the_values(letter, keys, admin_client):
    job, other = letter.enqueue(), noop.enqueue()
    run_jobs()
    keys(NEW)

    assert job.status == "completed"
    for read in (lambda: job.result, job.read_output):
        with pytest.raises(EncryptionKeyMissing, match=f"job {job.id}"):
            read()
    assert all("ENCRYPTION_KEYS" in text for text in shown(job, admin_client))
    assert reencrypt().unreadable == 1
    requests = {Future(): (one.id, Position()) for one in (job, other)}
    _answer("default", requests, tenant=None)
    assert [one.exception() is None for one in requests] == [False, True]


def test_jobs_wait_for_the_key_of_a_parent_or_a_cursor(declare, letter, keys, rotate):
    @declare(name="follow")
    def follow(context):
        return context.parents[0].result

    @declare(name="resume", encrypt=True)
    def resume(context):
        if context.cursor is None:
            context.save_cursor((context.claims, SECRET))
            context.sleep("rest", HOUR)
        return context.cursor

    jobs = follow.using(after=letter.enqueue(), delay=HOUR).enqueue(), resume.enqueue()
    run_jobs()
    keys(NEW)
    advance(2 * HOUR)
    run_jobs(raise_errors=False)
    assert [job.attempt for job in ActiveJob.objects.all()] == [0, 0]

    rotate()
    advance(HOUR)
    run_jobs()

    assert [job.result for job in jobs] == [RETURNED, (1, SECRET)]


def test_only_jobs_with_encrypted_arguments_are_sealed(declare):
    @declare(name="report")
    def report(to):
        return to

    @declare(name="fail", encrypt=True, max_attempts=1, on_failure=report)
    def fail(to):
        raise ValueError

    fail.enqueue(SECRET)
    report.enqueue("plain")
    run_jobs(raise_errors=False)

    plain, hook = CompletedJob.objects.filter(job_name="report").order_by("pk")
    assert (plain.result, get_job(hook.pk).result) == ("plain", SECRET)
    assert hook.result != SECRET
    assert reencrypt().changed == 0


def test_a_result_cannot_be_copied_to_another_job(letter):
    first, second = letter.enqueue(), letter.enqueue()
    run_jobs()
    CompletedJob.objects.update(result=CompletedJob.objects.get(pk=first.id).result)

    with pytest.raises(UndecodablePayload):
        _ = second.result


def test_saving_the_same_cursor_is_no_progress(declare):
    times = []

    @declare(name="stuck", encrypt=True)
    def stuck(context):
        for value in (1, 1, True):
            context.save_cursor(value)
            times.append(JobCursor.objects.get().saved_at)

    stuck.enqueue()
    run_jobs()

    assert times[0] == times[1] < times[2]


def test_the_output_limit_counts_plain_characters(declare):
    @declare(name="long", encrypt=True)
    def long(context):
        context.step("most", lambda: context.write("a" * (MAX_OUTPUT - 1)))
        context.sleep("rest", HOUR)
        context.write("bc")

    job = long.enqueue()
    run_jobs()
    advance(2 * HOUR)
    run_jobs()

    output = job.read_output()
    assert (len(output.text), output.text[-2:], output.is_cut) == (MAX_OUTPUT, "ab", True)


def test_an_erasure_finds_a_text_in_each_kind_of_value(declare):
    @declare(name="look_up", encrypt=True, keep_logs="all")
    def look_up(context, where):
        found = {where: SECRET}
        logging.getLogger("shop").warning("Found %s", found.get("log"))
        context.save_cursor(found.get("cursor"))
        context.step("first", lambda: context.write(found.get("output", "")[:5]))
        context.write(found.get("output", "")[5:])
        return found.get("result", "kept")

    jobs = [look_up.enqueue(where) for where in ("log", "cursor", "output", "result", "nowhere")]
    parent = look_up.enqueue("result")
    noop.using(after=parent, delay=HOUR).enqueue()
    run_jobs()
    operations.purge([parent.id])
    assert JobDependency.objects.get().result

    operations.erase(operations.Person(text=SECRET))

    erased = CompletedJob.objects.filter(payload={"$erased": True})
    assert {*erased.values_list("pk", flat=True)} == {job.id for job in jobs[:4]}
    assert jobs[4].result == "kept"
    assert JobDependency.objects.get().result == ERASED_RESULT
