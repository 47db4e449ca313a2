"""A retry doesn't queue the mail of its failed attempts again, and loses no other mail."""

from __future__ import annotations

import json
import logging
import time
from collections import Counter
from contextlib import suppress
from datetime import timedelta

import pytest
from django.core.mail import EmailMessage, send_mail, send_mass_mail
from django.db import transaction

from django_pgjobs import LimitExhausted, Retry, Snooze, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.mail import email_options
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.schema.job_meta import QUEUED_MAIL
from django_pgjobs.testing import advance, run_jobs
from tests.mail import retried_jobs
from tests.mail.sending import ANN, BOB, CAT, fail, finish, recipients, send, sends_and_fails


@pytest.mark.parametrize("extra", [{}, {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}])
def test_retries_send_a_mail_once_but_repeat_a_child_job(declare, server, settings, caplog, extra):
    settings.PGJOBS = settings.PGJOBS | extra
    children, counts = [], []

    @declare
    def child():
        children.append(1)

    @declare
    def welcome(context):
        counts.append(send())
        with transaction.atomic():
            send(BOB)
        child.enqueue()
        fail(context, 3)

    with caplog.at_level(logging.INFO, "django_pgjobs"):
        finish(welcome.enqueue())

    assert sorted(recipients(server)) == [[ANN], [BOB]]
    assert counts == children == [1] * 4
    assert caplog.text.count("Skipped 1 email") == 6


def test_an_attempt_that_fails_before_its_mail_still_remembers(declare, server):
    @declare
    def welcome(context):
        if context.claims != 2:
            send()
        fail(context, 2)

    finish(welcome.enqueue())

    assert recipients(server) == [[ANN]]


@pytest.mark.quick
def test_a_retry_sends_the_rest_of_a_list_with_its_equal_mails(declare, server):
    @declare
    def announce(context):
        addresses = [ANN, ANN] if context.claims == 1 else [ANN, ANN, ANN, BOB]
        sent = send_mass_mail([("Hi", "News", None, [address]) for address in addresses])
        fail(context, 2)
        return sent

    finish(job := announce.enqueue())

    assert sorted(recipients(server)) == [[ANN]] * 3 + [[BOB]]
    assert job.result == 4


@pytest.mark.parametrize("options", [{}, {"max_attempts": 3}])
def test_a_retried_step_sends_once_and_an_equal_step_sends_too(declare, server, options):
    @declare
    def remind(context):
        def send_and_fail():
            send()
            fail(context, 2)

        context.step("first", send_and_fail, **options)
        context.step("second", send)

    finish(remind.enqueue())

    assert recipients(server) == [[ANN]] * 2


def test_an_exhausted_limit_is_retried_like_an_error(declare, server):
    @declare
    def welcome(context):
        send()
        if context.claims == 1:
            raise LimitExhausted("crm", 1)

    finish(welcome.enqueue())

    assert recipients(server) == [[ANN]]


def rolls_back(context):
    with transaction.atomic():
        send()
        fail(context)


def rolls_back_a_savepoint(context):
    with transaction.atomic(), suppress(ConnectionError), transaction.atomic():
        send()
        fail(context)
    fail(context)


def snoozes(context):
    send()
    if context.claims < 3:
        raise Snooze(1)


def pages_until_answered(context):
    send()
    if context.claims < 3:
        raise Retry("Nobody has answered.")


def pages_in_a_step(context):
    context.step("page", lambda: pages_until_answered(context), max_attempts=3)


def snoozes_after_an_error(context):
    send()
    fail(context)
    if context.claims == 2:
        raise Snooze(1)


def fails_between_equal_steps(context):
    context.step("first", send)
    context.step("second", lambda: fail(context) or send())


def resumes_from_a_cursor(context):
    for number in range(context.cursor or 0, 3):
        if number == 2:
            fail(context)
        with transaction.atomic():
            send()
            context.save_cursor(number + 1)


def fills_a_providers_template(context):
    message = EmailMessage("Shipped", "", to=[ANN])
    message.merge_global_data = {"order": context.claims}
    message.send()
    fail(context)


def changes_an_option(context):
    with email_options(priority=context.claims):
        send()
    fail(context)


def changes_the_blind_copy(context):
    EmailMessage("Hi", "", bcc=[BOB if context.claims == 1 else CAT]).send()
    fail(context)


def renders_its_own_message(context):
    class Numbered(EmailMessage):
        def message(self, **options):
            rendered = super().message(**options)
            rendered["X-Number"] = str(context.claims)
            return rendered

    Numbered("Hi", "", to=[ANN]).send()
    fail(context)


@pytest.mark.parametrize(
    ("handler", "wanted"),
    [
        (rolls_back, 1),
        (rolls_back_a_savepoint, 1),
        (snoozes, 3),
        (pages_until_answered, 3),
        (pages_in_a_step, 3),
        (snoozes_after_an_error, 2),
        (fails_between_equal_steps, 2),
        (resumes_from_a_cursor, 3),
        (fills_a_providers_template, 2),
        (changes_an_option, 2),
        (changes_the_blind_copy, 2),
        (renders_its_own_message, 2),
    ],
)
def test_mail_that_only_looks_like_a_repeat_is_sent(declare, server, handler, wanted):
    finish(declare(handler).enqueue())

    assert len(server.received) == wanted


def test_an_atomic_job_sends_the_mail_of_its_last_attempt(declare, server):
    finish(declare(atomic=True)(sends_and_fails).enqueue())

    assert len(server.received) == 1


def test_each_job_sends_its_own_mail(declare, server):
    welcome = declare(sends_and_fails)
    welcome.enqueue()
    finish(welcome.enqueue())

    assert len(server.received) == 2


def test_a_retry_after_a_long_backoff_sends_a_new_notice(declare, server):
    dun = declare(backoff=lambda attempt, error: timedelta(days=1))(sends_and_fails)
    finish(dun.enqueue(), pause=timedelta(days=1))

    assert len(server.received) == 2


def test_a_retry_that_starts_late_sends_a_new_notice(declare, server, monkeypatch):
    job = declare(sends_and_fails).enqueue()
    run_jobs(raise_errors=False)
    now = time.time
    monkeypatch.setattr(time, "time", lambda: now() + 6 * 3600)
    finish(job)

    assert len(server.received) == 2


@pytest.mark.parametrize("max_attempts", [1, 2], ids=["dead", "cancelled"])
def test_a_redrive_starts_over(declare, server, max_attempts):
    job = declare(max_attempts=max_attempts)(sends_and_fails).enqueue()
    run_jobs(raise_errors=False)
    job.cancel()
    operations.redrive([job.id])
    finish(job)

    assert len(server.received) == 2


def test_an_attempt_that_crashed_may_have_moved_on_so_the_next_starts_over(declare, server):
    @declare
    def notify(context):
        if context.claims == 2:
            context.save_cursor("next order")
        else:
            sends_and_fails(context)

    job = notify.enqueue()
    run_jobs(raise_errors=False)
    advance(timedelta(hours=1))
    run_jobs(crash_after="handler")
    finish(job)

    assert len(server.received) == 2


def test_a_worker_with_only_an_encryption_key_sends_once(declare, server, settings):
    settings.SECRET_KEY = ""
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPTION_KEYS": [new_key()]}
    finish(declare(sends_and_fails).enqueue())

    assert len(server.received) == 1


def test_a_digest_depends_on_a_secret_and_has_no_number_to_erase(declare, server, settings):
    @declare
    def send_code(context):
        send_mail("Your code", "123456", None, [ANN])
        fail(context, 2)

    job = send_code.enqueue()
    run_jobs(raise_errors=False)
    settings.SECRET_KEY = "rotated"
    finish(job)

    first, second = CompletedJob.objects.get(pk=job.id).meta[QUEUED_MAIL]["digests"].split()
    assert first != second
    assert (first + second).isalpha()


@pytest.mark.exhaustive
def test_the_event_loop_and_a_child_process_follow_the_same_rules(processes, server):
    processes.environment |= {
        "DJANGO_SETTINGS_MODULE": "tests.mail.worker_settings",
        "PGJOBS_TEST_SETTINGS": json.dumps({"JOB_MODULES": [retried_jobs.__name__]}),
        "PGJOBS_TEST_SMTP_PORT": str(server.port),
    }
    jobs = [retried_jobs.in_child.enqueue(then) for then in ("return", "snooze", "crash")]
    jobs.append(retried_jobs.in_loop.enqueue())

    processes.worker("--maintain")
    for job in jobs:
        processes.wait_for_status(job.id, "completed")

    names = Counter(row.payload["recipients"][0].split("@")[0] for row in ActiveJob.objects.all())
    assert names == {"loop": 1, "return": 1, "snooze": 2, "crash": 2}
