"""A job that queued mail and failed on the previous release is retried by today's code."""

from __future__ import annotations

import pytest

pytestmark = pytest.mark.slow

JOBS = """
from django.core.mail import EmailMessage
from django_pgjobs import job
from django_pgjobs.mail import EmailBackend

@job(backoff=60)
def notify(context):
    texts = ["Thanks"] if context.attempt == 1 else ["Thanks", "Sorry for the delay"]
    to = ["bob@example.com", "ann@example.com"]
    EmailBackend().send_messages([EmailMessage("Hi", text, None, to) for text in texts])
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


def test_the_retry_queues_only_the_mail_that_is_new(site, previous, tmp_path):
    (tmp_path / "mail_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = "PGJOBS['JOB_MODULES'] = ['mail_jobs']\n"
    site.run(IMPORTS + FAIL, code=previous)

    site.run(IMPORTS + RETRY)

    assert site.values("SELECT count(*) FROM jobs_active WHERE job_name LIKE '%%send_email'") == [
        2
    ]
