"""Send an email, and attempt its delivery."""

from __future__ import annotations

from datetime import timedelta

import django
from django.core import mail

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import advance, run_jobs

QUEUE = "django_pgjobs.mail.EmailBackend"
LOCMEM = "django.core.mail.backends.locmem.EmailBackend"

ANN, BOB, CAT = "ann@example.com", "bob@example.com", "cat@example.com"


def use_backend(settings, path):
    if django.VERSION >= (6, 1):
        settings.MAILERS = {"default": {"BACKEND": path}, "real": {"BACKEND": LOCMEM}}
    else:
        settings.EMAIL_BACKEND = path


def send(*to, **options):
    return mail.send_mail("Hi", "Private", None, to or [ANN], **options)


def attempt():
    advance(timedelta(hours=1))
    run_jobs(raise_errors=False)
    return (ActiveJob.objects.first() or CompletedJob.objects.get()).status


def recipients(server):
    return [envelope.rcpt_tos for envelope in server.received]


def fail(context, times=1):
    if context.claims <= times:
        raise ConnectionError("The CRM is down.")


def finish(job, pause=timedelta(hours=1)):
    for _ in range(6):
        run_jobs(raise_errors=False)
        advance(pause)
    assert not ActiveJob.objects.exists()
    assert job.status == "completed"


def sends_and_fails(context):
    send()
    fail(context)
