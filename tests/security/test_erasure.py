"""Right to erasure: afterward, no table contains the person's data."""

from __future__ import annotations

import json
import logging
from datetime import timedelta
from uuid import UUID

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from django_pgjobs import Breaker, JobContext, Limit, enqueue_batch, get_job
from django_pgjobs.admin.jobs.actions import redrive_result
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import OperationError
from django_pgjobs.handler.encryption import RESULT, encrypt_bytes
from django_pgjobs.management.interaction import shell_user
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob, JobAttempt
from django_pgjobs.models.steps import JobCursor
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.operations.access.audit import record
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import erasure, pause, purge, redrive
from django_pgjobs.operations.actions.erasure import Person, erase
from django_pgjobs.operations.actions.schedules import put_schedule
from django_pgjobs.operations.bulk import ask
from django_pgjobs.operations.filters import ChosenJobs
from django_pgjobs.operations.privacy import erasure_search
from django_pgjobs.states import EVENT_JOBS
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import collect, echo, fail, noop, pay
from tests.security.steps import dump
from tests.store import rows
from tests.worker.resuming import begin, lose
from tests.worker.turns import Turns, registry_of

pytestmark = pytest.mark.quick

CANARY = "jane@example.com"


@pytest.mark.slow
def test_after_an_erasure_no_dump_has_a_trace_of_the_person(tables, conninfo, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    echo.enqueue(CANARY)
    fail.using(max_attempts=1).enqueue(f"No account for {CANARY}")
    pay.using(max_attempts=1).enqueue(-1, iban=CANARY)
    run_jobs(raise_errors=False)
    collect.using(unique_key=CANARY, tags=[CANARY], meta={"note": CANARY}).enqueue(note=1)
    collect.using(delay=timedelta(days=1), group=CANARY).enqueue(deep=[{"to": f'"{CANARY}"'}])
    pay.using(delay=timedelta(days=1)).enqueue(7, iban=CANARY)
    enqueue_batch([noop.prepare()], name=f"Import for {CANARY}")
    put_schedule(None, echo, name="m", cron="@monthly", arguments={"value": CANARY})
    echo.enqueue("john@example.com")
    record(None, "pause queue", "email", reason=f"{CANARY} has called.")
    assert dump(conninfo).count(CANARY) > 10

    done = erase(None, Person(text=CANARY), reason="Request 12")

    assert CANARY not in dump(conninfo)
    # All jobs except noop and John's. Two of them are the on_failure jobs of pay.
    assert (done.jobs, done.schedules, done.running) == (8, 1, [])
    assert CompletedJob.objects.filter(payload={"$erased": True}).count() == 8
    assert "john@example.com" in dump(conninfo)
    assert AuditEntry.objects.filter(act="erase jobs", reason="Request 12", jobs=8).exists()


@pytest.mark.slow
def test_data_outside_of_jobs_is_erased_too(tables, conninfo, declare):
    person = 'Jane "J" Doe'

    @declare(
        breaker=Breaker("webhooks", by="host", minimum=1),
        limits=Limit("calls", by="host", per_minute=100),
        keep_logs="all",
        max_attempts=1,
    )
    def post(*, host: str, is_down: bool = False) -> None:
        logging.getLogger("shop").warning("Calls %s.", host)
        if is_down:
            raise ConnectionError

    enqueued = [post.using(tags=["jane"]).enqueue(host=person, is_down=True) for _ in range(2)]
    run_jobs(raise_errors=False)
    post.using(tags=["jane"]).enqueue(host="a.example")
    logged = post.enqueue(host=person).id
    pause(None, "email", reason=f"{person} has called.")
    ask(None, "cancel", ChosenJobs((1,)), reason=f"For {person}.", total=1)
    run_jobs(raise_errors=False)
    assert dump(conninfo).count("Jane") > 10

    erase(None, Person(tag="jane"))
    # A tag matches jobs and their related rows, and nothing else.
    erased = CompletedJob.objects.filter(payload={"$erased": True})
    assert set(erased.values_list("log", flat=True)) == {None}
    assert not JobAttempt.objects.filter(job_id=enqueued[0].id).exclude(log=None).exists()
    erase(None, Person(text=person))

    assert "Jane" not in dump(conninfo)
    assert get_job(logged).status == "cancelled"


@pytest.mark.slow
def test_a_person_is_found_by_a_tag_or_an_argument(tables, capsys):
    echo.using(tags=["customer:42"]).enqueue("order 17")
    collect.enqueue(customer_id=42)
    collect.enqueue(customer_id=421)

    call_command("pgjobs_erase", tag="customer:42", argument=[("customer_id", 42)], dry_run=True)
    call_command("pgjobs_erase", tag="customer:42", argument=[("customer_id", 42)])

    lines = [line for line in capsys.readouterr().out.splitlines() if "would cancel" not in line]
    assert lines[:2] == ["would erase: 2", "jobs erased: 2"]
    assert ActiveJob.objects.get().payload == {"customer_id": 421}
    wanted = {"argument": [("customer_id", 421)], "json": True}
    call_command("pgjobs_erase", **wanted, dry_run=True)
    cancelled = [f"#{ActiveJob.objects.get().pk} tests.collect"]
    assert json.loads(capsys.readouterr().out) == {"matching": 1, "cancelled": cancelled}
    call_command("pgjobs_erase", **wanted)
    assert json.loads(capsys.readouterr().out)["jobs"] == 1


def test_a_running_job_is_asked_to_stop_and_erased_the_next_time(tables):
    running = factories.running_job(payload={"customer_id": 42})

    with pytest.raises(CommandError, match=f": {running.id}.*running"):
        call_command("pgjobs_erase", argument=[("customer_id", 42)])

    assert ActiveJob.objects.get().cancel_requested


@pytest.mark.slow
@pytest.mark.parametrize("hook", ["waits", "runs", "finishes"])
def test_no_data_stays_in_the_hook_that_the_cancellation_enqueues(
    connection, conninfo, declare, tables, hook
):
    @declare(on_failure=collect)
    def write(address: str) -> None: ...

    worker = Turns(connection, registry_of())
    moves = {"waits": [], "runs": [lambda: begin(worker)], "finishes": [run_jobs]}[hook]

    def let_a_worker_be_quicker(execute, sql, *args):
        if "find_hook_jobs" in sql and moves:
            moves.pop()()
        return execute(sql, *args)

    run_jobs()
    write.using(tags=["jane"]).enqueue(CANARY)

    with connections["default"].execute_wrapper(let_a_worker_be_quicker):
        done = erase(None, Person(tag="jane"))
    if hook == "runs":
        assert done.running == [ActiveJob.objects.get().pk]
        lose(connection)
        done = erase(None, Person(tag="jane"))

    assert CANARY not in dump(conninfo)
    assert (done.jobs, done.running) == (2, [])


def test_nothing_personal_is_left_in_a_job_or_its_related_rows(db):
    columns = dict.fromkeys(("group_key", "idempotency_key", "error_message", "log"), CANARY)
    job = factories.dead_job(attempt=1, meta={"tags": ["jane"]}, **columns)
    JobAttempt.objects.update(error_message=CANARY, traceback=CANARY, log=CANARY)
    rows.add_key(job.id, idempotency_key=CANARY)
    rows.add_position(f"group 0/{CANARY}", job.id, 1)
    rows.add_reservation(job.id, waits_for=f"limit mail/{CANARY}")

    erase(None, Person(tag="jane"))

    assert CANARY not in str([*CompletedJob.objects.values(), *JobAttempt.objects.values()])
    for table in ("job_keys", "job_places", "pgjobs_reservations"):
        assert rows.select("job_id", table) == []


def test_a_text_is_erased_from_bulk_actions_saved_results_and_alerts(db):
    mention = json.dumps({"to": CANARY})
    ask(None, "cancel", ChosenJobs((1,)), reason=CANARY, total=1)
    rows.add_outcome(rows.OTHER, rows.OTHER, result=mention)
    rows.insert("pgjobs_alerts", watcher_id="watcher", expires_at=rows.FUTURE, state=mention)
    rows.insert("database_state", read_at=rows.PAST, facts=mention)

    erase(None, Person(text=CANARY))

    for table in ("bulk_acts", "pgjobs_batch_outcomes", "pgjobs_alerts", "database_state"):
        assert CANARY not in str(rows.select(f"{table}::text", table))
    assert rows.select("watcher_id", "pgjobs_alerts") == [""]


def test_several_people_are_erased_across_pages_and_batches(db, monkeypatch):
    monkeypatch.setattr(erasure, "BATCH", 1)
    monkeypatch.setattr(erasure_search, "_WINDOW", 1)
    for tag in ("jane", UUID(int=7).hex):
        factories.dead_job(attempt=1, meta={"tags": [tag]})

    done = erase(None, Person(tag="jane"), Person(tag=str(UUID(int=7))))

    assert (done.jobs, done.attempts) == (2, 2)


def test_the_arguments_and_texts_of_all_people_are_searched(db):
    for number, name in enumerate(("jane", "john")):
        factories.completed_job(payload={"customer": number})
        factories.completed_job(error_message=name)
        record(None, "pause queue", reason=name)

    done = erase(
        None,
        Person(arguments={"customer": 0}, text="jane"),
        Person(arguments={"customer": 1}, text="john"),
    )

    assert (done.jobs, done.entries) == (4, 2)
    assert AuditEntry.objects.latest("pk").details == {"schedules": 0, "entries": 2}


def test_a_job_is_found_by_any_of_its_labels(db):
    factories.pending_job(group_key=CANARY)
    factories.pending_job(idempotency_key=CANARY)
    factories.pending_job(meta={"data": {"to": CANARY}})
    factories.completed_job(log=CANARY)
    other = rows.blocked_job(f"limit mail/{CANARY}")

    assert erase(None, Person(text=CANARY)).jobs == 4
    assert ActiveJob.objects.get() == other


def test_the_hooks_of_hooks_are_erased(db):
    job = factories.cancelled_job(meta={"tags": ["jane"]})
    for _ in range(2):
        parent, job = job, factories.cancelled_job()
        rows.add_dependency(job.id, parent.id, "failure", status="cancelled")

    assert erase(None, Person(tag="jane")).jobs == 3


def test_an_encrypted_keyword_argument_of_a_tenants_task_is_found(db, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}
    collect.using(tenant=7).enqueue(args=[], kwargs={"employee": 7})

    assert erase(None, Person(arguments={"employee": 7})).jobs == 1


def test_each_kind_of_value_without_its_key_is_reported(db, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    encrypted = RESULT.encrypt(rows.OTHER, CANARY)
    returned, wrote = factories.completed_job(result=encrypted), factories.completed_job()
    piece = {"tenant_id": 0, "claim": 1, "number": 1, "step": 0, "plain_length": 1}
    piece |= dict.fromkeys(("in_step", "is_closed", "is_cut"), False)
    rows.insert("pgjobs_output", job_id=wrote.id, text=json.dumps(encrypted), **piece)
    rows.add_outcome(rows.OTHER, rows.OTHER, result=json.dumps(encrypted))
    rows.insert(
        "pgjobs_celery_results",
        key="celery-task-meta-7",
        is_success=True,
        result=encrypt_bytes(b"1"),
    )
    settings.PGJOBS = {}

    assert set(erase(None, Person(text=CANARY)).unreadable) == {
        f"job {returned.id}",
        f"job {wrote.id}",
        "the result of a deleted job",
        "Celery result celery-task-meta-7",
    }


def test_a_job_is_found_by_its_result_cursor_or_output(db, declare):
    @declare
    def greet(context: JobContext) -> None:
        context.write(CANARY)

    greet.enqueue()
    run_jobs()
    factories.completed_job(result=CANARY.upper())
    JobCursor.objects.create(pk=factories.cancelled_job().pk, fence_token=1, cursor=CANARY)

    assert erase(None, Person(text=CANARY)).jobs == 3


def test_a_job_is_erased_only_together_with_its_hook(connection, declare):
    @declare(on_failure=collect)
    def write(address: str) -> None: ...

    run_jobs()
    write.using(tags=["jane"]).enqueue(CANARY).cancel()
    begin(Turns(connection, registry_of()))
    assert erasure.preview(Person(tag="jane")).jobs == 2

    done = erase(None, Person(tag="jane"))

    assert (done.jobs, done.running) == (0, [ActiveJob.objects.get().pk])


def test_a_step_result_without_its_key_is_reported(db, settings, declare):
    @declare(encrypt=True)
    def look_up(context: JobContext) -> None:
        context.step("address", lambda: CANARY)

    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    job = look_up.enqueue()
    run_jobs()
    settings.PGJOBS = {}

    assert erase(None, Person(text=CANARY)).unreadable == [f"job {job.id}"]


def test_an_erased_job_is_not_redriven(db, capsys):
    erased, other = factories.dead_job(meta={"tags": ["jane"]}), factories.dead_job()
    erase(None, Person(tag="jane"))

    assert "pgjobs_redrive" not in str(diagnose(erased.id).reasons)
    assert "pgjobs_redrive" in str(diagnose(other.id).reasons)
    call_command("pgjobs_redrive", erased.id)
    assert "erased" in capsys.readouterr().out
    done = redrive(None, [erased.id, other.id])
    assert (done.redriven, done.skipped) == ([other.id], [erased.id])
    with pytest.raises(OperationError, match="erased"):
        redrive_result(CompletedJob.objects.get(), done)


@pytest.mark.django_db
def test_an_erased_job_that_an_older_release_has_redriven_does_not_run():
    noop.enqueue()
    ActiveJob.objects.update(payload={"$erased": True})

    (run,) = run_jobs(raise_errors=False)

    assert "erased" in str(run.error)
    assert CompletedJob.objects.get().status == "dead"


@pytest.mark.django_db
@pytest.mark.parametrize(
    "person",
    [{}, {"text": "421"}, {"text": "jane\x00"}, {"tag": "\udcff"}, {"arguments": {"a": object}}],
)
def test_a_search_that_identifies_no_one_is_rejected(person):
    with pytest.raises(OperationError):
        Person(**person)


def test_without_a_key_the_erasure_is_reported_as_incomplete(db, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    enqueued = pay.enqueue(7, iban=CANARY)
    settings.PGJOBS = {}

    with pytest.raises(CommandError, match=f"job {enqueued.id}.*decrypted"):
        call_command("pgjobs_erase", text=CANARY)

    assert erase(None, Person(tag="jane")).unreadable == []


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.parametrize("value", [4711, "4711", "0815", "1e3", UUID(int=7)], ids=repr)
def test_an_argument_is_found_whatever_its_type(db, settings, value, is_encrypted):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": is_encrypted}
    other = collect.enqueue(employee=47110)
    collect.enqueue(employee=value)

    call_command("pgjobs_erase", f"--argument=employee={value}")
    collect.enqueue(employee=value)

    assert erase(None, Person(arguments={"employee": value})).jobs == 1
    assert ActiveJob.objects.get().pk == other.id


def test_a_keyword_argument_of_a_task_or_a_field_of_an_event_is_found(db):
    factories.pending_job(payload={"args": [], "kwargs": {"employee": 7}})
    factories.pending_job(payload={"args": [], "kwargs": {"employee": "7"}})
    factories.pending_job(job_name=EVENT_JOBS[0], payload={"data": {"employee": 7}})
    other = factories.pending_job(payload={"data": {"employee": 8}})

    assert erase(None, Person(arguments={"employee": 7})).jobs == 3
    assert ActiveJob.objects.get() == other


def test_text_that_occurs_in_a_ciphertext_by_chance_does_not_match(db, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    pay.enqueue(7, iban=CANARY)
    _, token = ActiveJob.objects.get().payload["iban"]["$encrypted"]

    assert erase(None, Person(text=token[40:50])).jobs == 0


@pytest.mark.slow
def test_a_text_is_found_in_any_case_and_in_what_jobs_leave_behind(tables, conninfo, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    parent = echo.enqueue(CANARY.title())
    noop.using(after=parent).enqueue()
    pay.enqueue(7, iban=CANARY.upper())
    run_jobs()
    purge(None, [parent.id])
    echo.enqueue(CANARY.title())
    JobCursor.objects.create(pk=factories.dead_job().pk, fence_token=1, cursor=CANARY)
    record(None, "pause queue", "email", reason=CANARY.upper())

    assert erase(None, Person(text=CANARY)).jobs == 3
    assert CANARY not in dump(conninfo).lower()


@pytest.mark.slow
def test_a_tag_also_finds_the_jobs_that_got_the_arguments_of_failed_ones(
    tables, conninfo, declare
):
    @declare(on_failure=collect, max_attempts=1)
    def apologize(address: str) -> None:
        raise ConnectionError

    @declare(on_failure=apologize, max_attempts=1)
    def write(address: str) -> None:
        raise ConnectionError

    failed = write.using(tags=["jane"]).enqueue(CANARY)
    alarm = echo.using(after_failed=failed).enqueue("Something has failed.")
    run_jobs(raise_errors=False)
    write.using(tags=["jane"]).enqueue(CANARY)

    assert erase(None, Person(tag="jane")).jobs == 6
    assert CANARY not in dump(conninfo)
    assert alarm.result == "Something has failed."


def test_the_audit_log_records_who_erased_for_which_tenant(db):
    factories.dead_job(tenant_id=7, meta={"tags": ["jane"]})

    call_command("pgjobs_erase", tag="jane")

    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.tenants) == (shell_user().name, [7])


def test_a_limited_operator_erases_data_found_only_in_an_earlier_attempt(db):
    for tenant in (7, 8):
        factories.dead_job(tenant_id=tenant)
    JobAttempt.objects.update(traceback=CANARY)

    erase(SystemActor(name="anna", tenants=frozenset({7})), Person(text=CANARY))

    assert {row.tenant_id for row in JobAttempt.objects.filter(traceback=CANARY)} == {8}
