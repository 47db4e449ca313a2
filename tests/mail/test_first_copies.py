"""A retry skips a mail unless its first copy was rolled back, was cancelled or expired unsent."""

from __future__ import annotations

from contextlib import suppress
from email.message import MIMEPart
from email.mime.image import MIMEImage
from email.utils import make_msgid

import django
import pytest
from django.core.mail import EmailMultiAlternatives
from django.db import DataError, connection, transaction

from django_pgjobs import operations
from django_pgjobs.conf import get_settings
from django_pgjobs.mail import email_options
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.operations import Person
from django_pgjobs.schema.job_meta import QUEUED_MAIL
from django_pgjobs.schema.mail_names import EMAIL_JOB
from django_pgjobs.store.execute import WorkerId
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.claim.chores import OrphanedClaims
from tests.mail.sending import ANN, BOB, fail, finish, send, sends_and_fails


def rolls_back_by_hand(context):
    with transaction.atomic():
        savepoint = transaction.savepoint()
        send()
        if context.claims == 1:
            transaction.savepoint_rollback(savepoint)
    fail(context)


def swallows_an_error_of_a_read(context):
    with transaction.atomic(), connection.cursor() as cursor, suppress(DataError):
        send()
        cursor.execute("SELECT 1 / %s", [context.claims - 1])
    fail(context)


def moves_a_reminder(context):
    for reminder in ActiveJob.objects.filter(job_name=EMAIL_JOB):
        operations.cancel([reminder.id])
    with email_options(delay="150 min"):
        send()
    fail(context, 2)


def lets_its_mail_expire(context):
    with email_options(queue="email", expires="30 min"):
        send()
    fail(context)


@pytest.mark.parametrize("handler", [rolls_back_by_hand, moves_a_reminder])
def test_a_mail_that_was_undone_is_sent_by_the_retry(declare, server, handler):
    finish(declare(handler).enqueue())

    assert len(server.received) == 1


@pytest.mark.django_db(transaction=True)
def test_a_mail_whose_commit_was_a_rollback_is_sent_by_the_retry(declare, server):
    finish(declare(swallows_an_error_of_a_read).enqueue())

    assert len(server.received) == 1


@pytest.mark.parametrize("has_ended", [False, True], ids=["still waiting", "ended"])
def test_a_mail_that_expired_unsent_is_sent_by_the_retry(declare, server, has_ended):
    job = declare(lets_its_mail_expire).enqueue()
    run_jobs(queue="default", raise_errors=False)
    advance("1h")
    if has_ended:
        run_jobs(queue="email")
    run_jobs(queue="default")
    finish(job)

    assert len(server.received) == 1


def count_mail():
    return sum(
        model.objects.filter(job_name=EMAIL_JOB).count() for model in (ActiveJob, CompletedJob)
    )


@pytest.mark.parametrize("fate", ["reached one", "unanswered"])
def test_a_mail_that_may_have_arrived_before_it_expired_is_not_repeated(declare, server, fate):
    @declare
    def notify(context):
        with email_options(expires="30 min"):
            send(ANN, BOB)
        fail(context)

    server.replies = {BOB: "451 Later"} if fate == "reached one" else {"DATA": "451 Later"}
    job = notify.enqueue()
    run_jobs(raise_errors=False)
    if fate == "unanswered":
        attempts = JobAttempt.objects.filter(job_name=EMAIL_JOB)
        assert attempts.update(error_class="django_pgjobs.mail.delivery.Unanswered")
    advance("1h")
    server.replies = {}
    finish(job)

    assert count_mail() == 1


@pytest.mark.parametrize("fate", ["dead", "erased", "cancelled and erased", "pruned", "no id"])
def test_any_other_first_copy_is_not_repeated(declare, server, fate):
    server.replies = {ANN: "451 Later" if "erased" in fate else "550 Unknown"}
    job = declare(sends_and_fails).enqueue()
    run_jobs(raise_errors=False)
    if fate == "cancelled and erased":
        operations.cancel([ActiveJob.objects.get(job_name=EMAIL_JOB).id])
    if "erased" in fate:
        operations.erase(Person(text=ANN), reason="Request 12")
    if fate == "pruned":
        CompletedJob.objects.all().delete()
    if fate == "no id":
        meta = ActiveJob.objects.get().meta
        del meta[QUEUED_MAIL]["jobs"]
        ActiveJob.objects.update(meta=meta)
    finish(job)

    assert count_mail() == (fate != "pruned")


def test_a_claim_that_is_handed_back_keeps_the_record(declare, server):
    job = declare(sends_and_fails).enqueue()
    run_jobs(raise_errors=False)
    with connection.cursor() as cursor:
        cursor.execute(
            "UPDATE jobs_active SET status = 'running', claims = 2, attempt = 2, "
            "locked_by = 'worker', locked_at = now(), lease_expires = now() + '1h', "
            "fence_token = nextval('jobs_fence') << 16"
        )
    assert OrphanedClaims(WorkerId("worker"), get_settings()).requeue(connection, []) == [job.id]
    finish(job)

    assert len(server.received) == 1


def image_of(data):
    if django.VERSION < (6, 0):
        return MIMEImage(data, "gif")
    part = MIMEPart()
    part.set_content(data, "image", "gif")
    return part


@pytest.mark.parametrize(("logos", "wanted"), [([b"GIF89a"] * 2, 1), ([b"GIF89a", b"GIF87a"], 2)])
def test_generated_ids_and_the_order_of_recipients_do_not_count(declare, server, logos, wanted):
    @declare
    def welcome(context):
        content_id = make_msgid(domain="inline")
        logo = image_of(logos[context.claims - 1])
        logo["Content-ID"] = content_id
        logo.add_header("Content-Disposition", "inline", filename=content_id[1:-1])
        message = EmailMultiAlternatives("Hi", to=[ANN, BOB][:: 1 if context.claims == 1 else -1])
        message.attach_alternative(f'<img src="cid:{content_id[1:-1]}">', "text/html")
        message.attach(logo)
        message.send()
        fail(context)

    finish(welcome.enqueue())

    assert len(server.received) == wanted
