"""A job that queued mail and failed on the previous release is retried by today's code."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key

pytestmark = pytest.mark.slow

JOBS = """
import email.message, email.mime.image
import django
from django.core.mail import EmailMessage
from django_pgjobs import job
from django_pgjobs.mail import EmailBackend

def with_logo(message):
    if django.VERSION < (6, 0):
        logo = email.mime.image.MIMEImage(b"GIF89a", "gif")
    else:
        logo = email.message.MIMEPart()
        logo.set_content(b"GIF89a", "image", "gif")
    logo["Content-ID"] = "<logo>"
    message.attach(logo)
    return message

@job(backoff=60)
def notify(context):
    texts = ["Thanks"] if context.attempt == 1 else ["Thanks", "Sorry for the delay"]
    to = ["bob@example.com", "ann@example.com"]
    messages = [EmailMessage("Hi", text, None, to) for text in texts]
    messages.append(with_logo(EmailMessage("Hi", "cid:logo", None, to[:1])))
    EmailBackend().send_messages(messages)
    if context.attempt == 1:
        raise ConnectionError
"""

IMPORTS = """
from django.core.management import call_command
from django_pgjobs.testing import advance, run_jobs
from mail_jobs import notify
"""

FAIL = """
call_command("migrate")
notify.enqueue()
(run,) = run_jobs(notify, raise_errors=False)
"""

RETRY = """
call_command("migrate")
advance("2 minutes")
(run,) = run_jobs(notify)
"""


@pytest.mark.parametrize("has_key", [False, pytest.param(True, marks=pytest.mark.exhaustive)])
def test_the_retry_queues_only_the_mail_that_is_new(site, previous, tmp_path, has_key):
    (tmp_path / "mail_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = "PGJOBS['JOB_MODULES'] = ['mail_jobs']\n"
    if has_key:
        site.settings += f"PGJOBS['ENCRYPTION_KEYS'] = [{new_key()!r}]\n"
    site.run(IMPORTS + FAIL, code=previous)

    site.run(IMPORTS + RETRY)

    assert len(site.values("SELECT id FROM jobs_active WHERE job_name LIKE '%send_email'")) == 3
