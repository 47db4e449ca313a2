"""An error doesn't quote an encrypted argument, and still explains itself."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from itertools import count
from urllib.parse import quote, quote_plus

import pytest
from django.contrib.auth.models import Group

from django_pgjobs import Cancel, JobContext, signals
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.handler.error_masks import ErrorMask
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.testing import run_jobs
from tests.app.tasks import task
from tests.backend.options import set_options

pytestmark = pytest.mark.django_db

IBAN = "DE02120300000000202051"


@dataclass
class Account:
    iban: str


@task
def check(iban):
    int(iban)


@pytest.fixture(autouse=True)
def _encrypting(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}


@pytest.fixture
def written(caplog):
    """Run the jobs, and return all that is in their rows and in the log."""

    def written():
        run_jobs(raise_errors=False)
        rows = [list(model.objects.values()) for model in (ActiveJob, CompletedJob, JobAttempt)]
        return f"{rows} {caplog.text}"

    return written


def test_a_unique_violation_names_the_argument(declare, written, caplog):
    @declare(max_attempts=1, atomic=True)
    def register(iban):
        Group.objects.create(name=iban)

    Group.objects.create(name=IBAN)
    handle = register.enqueue(IBAN)

    assert IBAN not in written()
    for text in (handle.error, JobAttempt.objects.get().traceback, caplog.text):
        assert "Key (name)=([iban])" in text


def test_an_unencrypted_argument_is_quoted_and_the_log_has_the_exception(declare, written, caplog):
    @declare(max_attempts=1, encrypt=["iban"])
    def pay(iban, order):
        raise LookupError(order)

    handle = pay.enqueue(IBAN, "order-7")
    written()

    assert "order-7" in handle.error
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [LookupError]


def test_an_error_keeps_its_words_and_its_location(declare, written):
    @declare(max_attempts=1)
    def charge(folder, word, status):
        raise ValueError("The card was declined: HTTP 402")

    handle = charge.enqueue("security", "decline", 402)
    written()

    assert "The card was declined: HTTP 402" in handle.error
    assert __file__ in JobAttempt.objects.get().traceback


def test_causes_objects_and_values_that_the_handler_has_removed_are_masked(declare, written):
    @declare(max_attempts=1)
    async def pay(accounts: list[Account]):
        raise RuntimeError("Unknown account.") from KeyError(accounts.pop())

    pay.enqueue([Account(IBAN)])

    text = written()
    assert IBAN not in text
    assert "KeyError: Account(iban='[accounts]')" in text


def test_a_steps_error_and_a_cancellation_are_masked(declare, written):
    @declare
    def in_step(context: JobContext, iban):
        context.step("check", lambda: int(iban))

    @declare
    def cancelled(iban):
        raise Cancel(f"Closed: {iban}")

    in_step.enqueue(IBAN)
    cancelled.enqueue(IBAN)

    text = written()
    assert IBAN not in text
    assert "base 10: '[iban]'" in text
    assert "Closed: [iban]" in text


def test_no_job_of_a_chunk_quotes_another(declare, written):
    @declare(chunk=2, max_attempts=1)
    def pay(jobs):
        raise ValueError([job.arguments["iban"] for job in jobs])

    handles = [pay.enqueue(iban=f"{IBAN}{number}") for number in range(2)]

    assert IBAN not in written()
    assert all("['[iban]', '[iban]']" in handle.error for handle in handles)


def test_an_argument_in_a_file_is_masked(declare, written, settings):
    storage = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": storage}
    settings.PGJOBS = settings.PGJOBS | {"PAYLOAD_STORAGE": "jobs", "MAX_PAYLOAD_BYTES": 1024}

    @declare(max_attempts=1)
    def pay(accounts: list[Account]):
        raise LookupError(accounts[0].iban)

    handle = pay.enqueue([Account(IBAN)] * 100)

    assert IBAN not in written()
    assert "$file" in CompletedJob.objects.get().payload["accounts"]
    assert "[accounts]" in handle.error


@pytest.mark.parametrize("is_async", [False, True])
def test_errors_of_a_backoff_function_and_of_receivers_are_masked(declare, written, is_async):
    def pay(iban, order):
        raise LookupError(iban)

    async def apay(iban, order):
        pay(iban, order)

    errors = []

    def receiver(context, error=None, **named):
        errors.append(error)
        raise ValueError(f"No {context.arguments['iban']} for {context.arguments['order']}")

    declare(encrypt=["iban"], backoff=lambda attempt, error: int(str(error)))(
        apay if is_async else pay
    ).enqueue(IBAN, "order-7")
    for signal in (signals.job_started, signals.job_failed):
        signal.connect(receiver)
    try:
        text = written()
    finally:
        for signal in (signals.job_started, signals.job_failed):
            signal.disconnect(receiver)

    assert IBAN not in text
    assert "base 10: '[iban]'" in text
    assert text.count("ValueError: No [iban] for order-7") == 2
    assert errors[1].args == (IBAN,)


def test_djangos_log_line_for_a_task_is_masked(written, settings, caplog):
    set_options(settings, {}, max_attempts=1)
    check.enqueue(IBAN)

    assert IBAN not in written()
    (record,) = [
        record for record in caplog.records if record.name.endswith("tasks") and record.exc_info
    ]
    assert "base 10: '[iban]'" in str(record.exc_info[1])


@pytest.mark.parametrize(
    ("value", "spell"),
    [
        ("ann+1@example.com", quote),
        ("Ann O'Neil", quote_plus),
        ("Zoë\nMüller", repr),
        ("Zoë Müller", json.dumps),
        ("Zoë Müller", lambda text: str(text.encode())),
        ("de89-x", str.upper),
        (IBAN, "IBAN{}X".format),
        (987654, str),
        (Decimal("12.50"), repr),
        (date(1990, 1, 2), str),
        (date(1990, 1, 2), repr),
    ],
    ids=count(),
)
def test_the_usual_spellings_of_a_value_are_masked(value, spell):
    mask = ErrorMask()
    mask.add({"person": {"detail": [value]}})

    assert "[person]" in mask.apply(f"Not found: {spell(value)}.", 100)
