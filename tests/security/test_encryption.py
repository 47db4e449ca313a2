"""Encrypted arguments are unreadable at rest, and plaintext for the handler."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from datetime import timedelta

import pytest
from django.contrib.auth.models import Permission, User
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import connection
from django.urls import reverse

from django_pgjobs import Breaker, ChunkedJob, enqueue_many, get_job
from django_pgjobs.definitions.privacy.encryption import decrypt_arguments, new_key
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule, JobAttempt
from django_pgjobs.operations.actions import cancel, redrive
from django_pgjobs.operations.actions.schedules import put_schedule, run_schedule
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.producer.decorator import job
from django_pgjobs.testing import advance, assert_enqueued, run_jobs
from tests import factories
from tests.admin.conftest import change_schedule
from tests.app.jobs import echo, pay

CANARY = "DE89370400440532013000"
OLD, NEW = new_key(), new_key()

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


@dataclass
class Payment:
    """The arguments of jobs that run in chunks."""

    amount: int
    iban: str


@pytest.fixture(autouse=True)
def keys(settings):
    """Return a function that changes the keys."""

    def use(*keys):
        settings.PGJOBS = {"ENCRYPTION_KEYS": list(keys)}

    use(OLD)
    return use


def stored():
    """Return all stored payloads as text."""
    rows = [
        *ActiveJob.objects.values_list("payload", flat=True),
        *CompletedJob.objects.values_list("payload", flat=True),
        *CronSchedule.objects.values_list("payload", flat=True),
    ]
    return json.dumps(rows)


def test_an_argument_is_encrypted_at_rest_and_plain_to_the_handler():
    pay.enqueue(7, iban=CANARY)
    enqueue_many([pay.prepare(8, iban=CANARY)])
    schedule = put_schedule(
        None, pay, name="m", cron="@monthly", arguments={"employee": 9, "iban": CANARY}
    )
    run_schedule(None, schedule.pk)
    assert_enqueued(pay, employee=8, iban=CANARY)
    assert CANARY not in stored()

    runs = run_jobs()

    assert [(run.arguments["employee"], run.result) for run in runs] == [
        (7, "22 characters"),
        (8, "22 characters"),
        (9, "22 characters"),
    ]
    assert CANARY not in stored()


def test_a_schedule_that_has_not_changed_is_not_written_again():
    arguments = {"employee": 9, "iban": CANARY}
    first = put_schedule(None, pay, name="m", cron="@monthly", arguments=arguments)
    again = put_schedule(None, pay, name="m", cron="@monthly", arguments=arguments)
    changed = put_schedule(
        None, pay, name="m", cron="@monthly", arguments=arguments | {"iban": "x"}
    )

    assert first.payload == again.payload != changed.payload


def test_an_on_failure_job_can_read_the_argument():
    pay.using(max_attempts=1).enqueue(-1, iban=CANARY)

    _, hook = run_jobs(raise_errors=False)

    assert (hook.name, hook.arguments) == ("tests.collect", {"employee": -1, "iban": CANARY})


def test_a_worker_without_the_key_requeues_the_job_without_counting_the_attempt(keys):
    enqueued = pay.enqueue(7, iban=CANARY)
    keys(NEW)
    with pytest.raises(Exception, match="ENCRYPTION_KEYS"):
        run_jobs()

    job = ActiveJob.objects.get()
    assert (job.status, job.attempt) == ("retryable", 0)
    assert JobAttempt.objects.get().outcome == "released"

    keys(NEW, OLD)
    advance(timedelta(minutes=1))
    run_jobs()
    assert enqueued.result == "22 characters"


def test_in_a_chunk_only_the_job_with_a_forged_argument_fails(declare):
    @declare(chunk=10, encrypt="iban", schema=Payment, max_attempts=1)
    def transfer(jobs: list[ChunkedJob]) -> int:
        return sum(one.arguments["iban"] == CANARY for one in jobs)

    for tenant in (7, 8):
        for amount in range(3):
            transfer.using(tenant=tenant).enqueue(amount, iban=CANARY)
    assert CANARY not in stored()
    # One tenant's ciphertext can't be read by another tenant's job.
    (token,) = ActiveJob.objects.filter(tenant_id=7, payload__amount=0).values("payload")
    ActiveJob.objects.filter(tenant_id=8, payload__amount=0).update(**token)

    runs = run_jobs(raise_errors=False)

    assert sorted(str(run.result) for run in runs) == ["2", "2", "3", "3", "3", "None"]
    (refused,) = [run.error for run in runs if run.error]
    assert "tenant 7" in str(refused)


def test_a_chunk_without_the_key_is_requeued(declare, keys):
    @declare(chunk=10, encrypt="iban", schema=Payment)
    def transfer(jobs: list[ChunkedJob]) -> int:
        return len(jobs)

    transfer.enqueue(1, iban=CANARY)
    keys(NEW)
    transfer.enqueue(2, iban=CANARY)
    with pytest.raises(Exception, match="ENCRYPTION_KEYS"):
        run_jobs()

    (job,) = ActiveJob.objects.all()
    assert (job.status, job.attempt, job.payload["amount"]) == ("retryable", 0, 1)
    assert get_job(CompletedJob.objects.get().id).result == 1


def test_an_argument_that_is_copied_into_another_job_is_rejected():
    pay.enqueue(7, iban=CANARY)
    (token,) = ActiveJob.objects.values_list("payload__iban", flat=True)
    echo.enqueue("mine")
    ActiveJob.objects.filter(job_name=echo.name).update(payload={"value": token})

    runs = {run.name: run for run in run_jobs(raise_errors=False)}

    assert re.search(r"'iban'.*tests\.pay", str(runs[echo.name].error))


@pytest.mark.slow
def test_after_the_command_only_the_newest_key_is_needed(tables, keys, capsys):
    pay.enqueue(7, iban=CANARY)
    run_jobs()
    pay.enqueue(8, iban=CANARY)
    put_schedule(None, pay, name="m", cron="@monthly", arguments={"employee": 9, "iban": CANARY})
    keys(NEW)
    with pytest.raises(CommandError, match=r"3 jobs and schedules.*ENCRYPTION_KEYS"):
        call_command("pgjobs_encrypt")

    keys(NEW, OLD)
    call_command("pgjobs_encrypt")
    keys(NEW)
    call_command("pgjobs_encrypt", "--json")

    people, programs = capsys.readouterr().out.split("{")
    # Three payloads, and the result.
    assert people.splitlines()[-1] == "re-encrypted: 4"
    assert json.loads("{" + programs) == {
        "changed": 0,
        "unreadable": 0,
        "busy": 0,
        "lost_files": [],
    }
    assert [run.result for run in run_jobs()] == ["22 characters"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("count", [2_500, pytest.param(10_000, marks=pytest.mark.exhaustive)])
def test_many_jobs_are_readable_without_the_key_they_were_written_with(tables, keys, count):
    ibans = [f"{CANARY}{number}" for number in range(count)]
    enqueue_many([pay.prepare(7, iban=iban) for iban in ibans[:100]])
    run_jobs()
    enqueue_many([pay.prepare(7, iban=iban) for iban in ibans[100:]])
    keys(NEW, OLD)

    call_command("pgjobs_encrypt")

    keys(NEW)
    columns = ("payload", "job_name", "tenant_id")
    rows = [*ActiveJob.objects.values(*columns), *CompletedJob.objects.values(*columns)]
    found = [decrypt_arguments(row.pop("payload"), **row)["iban"] for row in rows]
    assert sorted(found) == sorted(ibans)


def test_the_command_encrypts_what_was_written_before_the_declaration(tables):
    pay.enqueue(7)
    ActiveJob.objects.update(payload={"employee": 7, "iban": CANARY})

    call_command("pgjobs_encrypt")

    assert CANARY not in stored()
    assert run_jobs()[0].arguments == {"employee": 7, "iban": CANARY}


def test_with_the_setting_every_job_is_encrypted_unless_it_opts_out(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [OLD], "ENCRYPT": True}

    echo.enqueue(CANARY)

    assert CANARY not in stored()
    assert run_jobs()[0].result == CANARY


def test_an_erased_job_is_not_encrypted(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [OLD], "ENCRYPT": True}
    factories.cancelled_job(payload={"$erased": True})

    reencrypt()

    assert CompletedJob.objects.get().payload == {"$erased": True}


def test_without_a_key_nothing_is_enqueued(keys, settings):
    keys()
    settings.SECRET_KEY = ""

    with pytest.raises(ImproperlyConfigured, match="ENCRYPTION_KEYS"):
        pay.enqueue(7, iban=CANARY)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"encrypt": "iban", "unique_by": "iban"}, "'iban'"),
        ({"encrypt": "ibn"}, "'ibn'"),
        ({"encrypt": 7}, "encrypt .*True, False"),
        (
            {"encrypt": True, "debounce": timedelta(1)},
            "encrypt.* (readable|plaintext|unencrypted)",
        ),
    ],
)
def test_an_option_that_would_protect_nothing_is_rejected(options, problem):
    with pytest.raises(InvalidHandler, match=problem):

        @job(name="tests.never", **options)
        def never(iban):
            """Fail to register."""


def test_the_admin_shows_the_plaintext_to_users_who_may_view_payloads(client, django_user_model):
    enqueued = pay.enqueue(7, iban=CANARY)
    address = reverse("admin:django_pgjobs_activejob_change", args=[enqueued.id])
    client.force_login(User.objects.create_superuser("anna"))

    page = client.get(address)

    assert dict(page.context["arguments"])["iban"] == CANARY
    assert CANARY in page.context["code"]
    # A list page is easily seen by passersby.
    assert (
        "iban=…"
        in client.get(reverse("admin:django_pgjobs_activejob_changelist")).content.decode()
    )


def test_the_admin_names_the_missing_key(client, django_user_model, keys):
    enqueued = pay.enqueue(7, iban=CANARY)
    keys()
    client.force_login(User.objects.create_superuser("anna"))

    page = client.get(reverse("admin:django_pgjobs_activejob_change", args=[enqueued.id]))

    assert "ENCRYPTION_KEYS" in page.context["undecodable"]


def test_a_job_that_is_redriven_during_a_rotation_gets_the_new_key_too(keys):
    enqueued = pay.enqueue(7, iban=CANARY)
    ids = cancel(None, [enqueued.id]).cancelled
    keys(NEW, OLD)

    def redrive_before_the_history_is_read(execute, sql, *rest):
        if ids and 'FROM "jobs_completed"' in sql:
            redrive(None, [ids.pop()])
        return execute(sql, *rest)

    with connection.execute_wrapper(redrive_before_the_history_is_read):
        assert reencrypt().busy == 0
    keys(NEW)
    run_jobs()

    assert enqueued.result == "22 characters"


def test_the_key_of_a_breaker_stays_readable(declare):
    """Every ciphertext is different, so each job would get its own breaker."""

    @declare(encrypt=True, breaker=Breaker("banks", by="bank"))
    def transfer(bank: str, iban: str) -> None: ...

    transfer.enqueue("north", CANARY)

    assert ActiveJob.objects.get().payload["bank"] == "north"
    assert CANARY not in stored()


@pytest.mark.parametrize(
    ("job_name", "denied"), [("tests.collect", "view_payload"), ("of.another.site", "")]
)
def test_the_schedule_form_never_saves_plaintext(client, job_name, denied):
    arguments = {"employee": 9, "iban": CANARY}
    schedule = put_schedule(None, pay, name="m", cron="@monthly", arguments=arguments)
    user = User.objects.create_user("anna", is_staff=True)
    user.user_permissions.set(Permission.objects.exclude(codename=denied))
    client.force_login(user)

    response = change_schedule(client, schedule, job_name=job_name)

    assert response.status_code == 302
    assert CANARY not in stored()
