"""The stderr of a failed program in its job's traceback."""

from __future__ import annotations

from subprocess import CalledProcessError, TimeoutExpired

import pytest
from django.urls import reverse

from django_pgjobs.admin.common.markup import error_location
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import CompletedJob, JobAttempt
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db


def failure(stderr):
    return CalledProcessError(1, "convert", stderr=stderr)


@pytest.fixture
def traceback_of(declare):
    errors = []

    @declare(max_attempts=1)
    def converts(path):
        raise errors.pop()

    def run(error):
        errors.append(error)
        job = converts.enqueue("a.pdf")
        run_jobs(raise_errors=False)
        assert job.error == str(error)
        return JobAttempt.objects.get(job_id=job.id).traceback.rstrip()

    return run


def test_the_end_of_stderr_is_shown_and_splits_no_error_group(traceback_of):
    plain = traceback_of(failure(None))
    for stderr in ("bad page\n", b"\xff\x00 bad page", b"x" * 5_000_000 + b"bad page"):
        error = traceback_of(failure(stderr))
        assert error.startswith(plain)
        assert error.endswith("bad page")
        assert len(error) < len(plain) + 2100

    assert len({job.fingerprint for job in CompletedJob.objects.all()}) == 1


def test_the_page_shows_stderr(traceback_of, admin_client):
    traceback_of(failure("<one>\ntwo"))
    url = reverse("admin:django_pgjobs_completedjob_change", args=[CompletedJob.objects.get().id])

    page = admin_client.get(url, follow=True).content.decode()

    assert "stderr: &lt;one&gt;\nstderr: two</pre>" in page


def test_the_frames_of_a_python_program_are_not_the_jobs(traceback_of):
    frames = '  File "/srv/tool.py", line 3, in main\n    convert()\n' * 100
    plain = traceback_of(failure(None))

    text = traceback_of(failure(f"Traceback (most recent call last):\n{frames}"))

    assert error_location(text) == error_location(plain)


def test_a_cause_counts_unless_it_is_suppressed(traceback_of):
    error = RuntimeError("no preview")
    error.__context__ = TimeoutExpired("convert", 1, stderr=b"bad page")
    assert "bad page" in traceback_of(error)

    error.__cause__ = None
    assert "stderr: " not in traceback_of(error)


@pytest.mark.parametrize(
    "line",
    [
        "postgres://app:hunter2@db/shop",
        "PGPASSWORD=hunter2",
        "dump --password hunter2",
        '{"api_key": "hunter2"}',
        "Authorization: Token hunter2",
        "GET /file?X-Amz-Signature=hunter2",
        pytest.param("sk_live_" + "hunter2" * 500, id="across the cut"),
        "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----",
    ],
)
def test_secrets_are_masked(traceback_of, line):
    error = traceback_of(failure(f"{line}\npassword authentication failed"))

    assert "hunter2" not in error
    assert error.endswith("password authentication failed")


def test_an_encrypted_job_stores_no_stderr(traceback_of, settings):
    settings.PGJOBS = {"ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}

    assert traceback_of(failure("a.pdf")).endswith(str(failure(None)))


def test_a_job_with_redacted_arguments_stores_no_stderr(declare):
    @declare(redact=["text"])
    def sends(text):
        raise failure(text)

    job = sends.enqueue("Dear customer")
    run_jobs(raise_errors=False)

    assert "Dear customer" not in JobAttempt.objects.get(job_id=job.id).traceback


@pytest.mark.parametrize(
    ("error", "start"),
    [
        (CalledProcessError(1, ["dump", "hunter2"]), "Command 'dump' returned non-zero"),
        (CalledProcessError(1, [b"dump", "hunter2" * 2000]), "Command 'dump' returned non-zero"),
        (CalledProcessError(-9, "KEY=hunter2 dump"), "Command '…' died with"),
        (TimeoutExpired("/bin/dump hunter2", 1), "Command '/bin/dump' timed out"),
        (ValueError("Command 'dump hunter2' is unknown"), "Command 'dump hunter2' is unknown"),
    ],
)
def test_only_the_traceback_has_a_programs_arguments(declare, error, start):
    @declare(max_attempts=1)
    def dumps():
        raise error

    job = dumps.enqueue()
    run_jobs(raise_errors=False)

    assert job.error.startswith(start)
    assert str(error) in JobAttempt.objects.get(job_id=job.id).traceback
