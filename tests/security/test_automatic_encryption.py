"""Without any setting, the tables hold no readable mail or password."""

from __future__ import annotations

import json
from io import StringIO

import pytest
from django.core import mail
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import connection

from django_pgjobs import JobContext, enqueue_batch, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.privacy.encryption import encrypted_names, new_key
from django_pgjobs.definitions.privacy.keys import list_derived_keys
from django_pgjobs.definitions.privacy.removal import REMOVED
from django_pgjobs.exceptions import InvalidPayload, OperationError
from django_pgjobs.mail import EmailBackend
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.operations import UnfinishedFilter
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import collect

pytestmark = pytest.mark.django_db

SECRET = "correct horse"
LOCMEM = {"EMAIL_BACKEND": "django.core.mail.backends.locmem.EmailBackend"}


@pytest.fixture(autouse=True)
def _site(settings):
    settings.PGJOBS = LOCMEM
    settings.SECRET_KEY = "first"


def stored():
    rows = [*ActiveJob.objects.values(), *CompletedJob.objects.values()]
    return json.dumps(rows, default=str)


def send_reset():
    EmailBackend().send_messages([mail.EmailMessage("Reset", SECRET, to=["ann@example.com"])])


def output_of(*arguments):
    call_command("pgjobs_encrypt", *arguments, stdout=(out := StringIO()), stderr=StringIO())
    return out.getvalue()


def delivered():
    advance("1h")
    run_jobs(raise_errors=False)
    return [message.body for message in mail.outbox]


def test_the_derived_key_never_changes():
    assert list_derived_keys() == ["ZDPDDsfX_q3mCg9sBo3DkhthXK3L7X6SxJpV2jsVbcA="]


class TestMail:
    def test_only_its_content_is_encrypted(self):
        send_reset()

        assert encrypted_names(ActiveJob.objects.get().payload) == {"content"}
        assert delivered() == [SECRET]

    def test_it_outlives_a_rotation_with_a_fallback(self, settings):
        send_reset()
        settings.SECRET_KEY, settings.SECRET_KEY_FALLBACKS = "second", ["first"]
        assert "re-encrypted: 1" in output_of()
        settings.SECRET_KEY_FALLBACKS = []

        assert delivered() == [SECRET]

    def test_it_outlives_the_first_encryption_key(self, settings):
        send_reset()
        settings.PGJOBS = LOCMEM | {"ENCRYPTION_KEYS": [new_key()]}

        assert delivered() == [SECRET]

    @pytest.mark.parametrize("other", ["second", ""], ids=["other key", "no key"])
    def test_without_its_key_it_waits_loudly_until_it_gets_the_printed_one(self, settings, other):
        send_reset()
        printed = output_of("--derived-keys").split()
        settings.SECRET_KEY = other

        assert delivered() == []
        (problem,) = (
            problem
            for problem in read_health(connection, get_settings()).problems
            if "SECRET_KEY" in str(problem)
        )
        assert problem.is_error

        settings.PGJOBS = LOCMEM | {"ENCRYPTION_KEYS": [new_key(), *printed]}
        assert delivered() == [SECRET]

    def test_without_any_key_it_is_refused(self, settings):
        settings.SECRET_KEY = ""

        with pytest.raises(ImproperlyConfigured, match="SECRET_KEY"):
            send_reset()


class TestArguments:
    @pytest.mark.parametrize(
        ("name", "value"),
        [
            ("token", "correct"),
            ("link", "https://shop.example/join?token=correct"),
            ("context", {"url": f"/reset/MQ/cq1x2z-{'c0' * 16}/#correct"}),
        ],
    )
    def test_a_token_or_a_link_stays_encrypted(self, declare, name, value, caplog):
        seen = []

        @declare
        def invite(**arguments):
            seen.append(arguments)

        handle = invite.enqueue(page="https://shop.example/?page=2", **{name: value})
        run_jobs()
        operations.clone(handle.id)

        assert "correct" not in stored()
        assert "page=2" in stored()
        assert "looks like" not in caplog.text
        run_jobs()
        assert seen == [{"page": "https://shop.example/?page=2", name: value}] * 2

    @pytest.mark.parametrize(
        ("name", "value", "kept"),
        [
            ("password", SECRET, REMOVED),
            ("smtp", {"host": "a", "password": SECRET}, {"host": "a", "password": REMOVED}),
            ("url", "ftp://ann:correct@example.com", f"ftp://ann:{REMOVED}@example.com"),
        ],
    )
    def test_a_secret_is_encrypted_until_it_is_removed(self, declare, name, value, kept, caplog):
        seen = []

        @declare
        def log_in(**arguments):
            seen.append(arguments)

        log_in.enqueue(user="ann", **{name: value})
        assert "correct" not in stored()
        assert encrypted_names(ActiveJob.objects.get().payload) == {name}
        run_jobs()

        assert seen == [{"user": "ann", name: value}]
        assert CompletedJob.objects.get().payload == {"user": "ann", name: kept}
        assert "looks like" not in caplog.text

    def test_a_dead_job_and_its_hook_keep_it_encrypted(self, declare):
        seen = []

        @declare
        def notify(password):
            seen.append(password)
            return "notified"

        @declare(max_attempts=1, on_failure=notify)
        def log_in(password):
            raise ValueError(password)

        log_in.enqueue(SECRET)
        run_jobs(raise_errors=False)

        assert seen == [SECRET]
        assert SECRET not in stored()
        assert CompletedJob.objects.get(status="completed").result == "notified"

    @pytest.mark.parametrize("is_declared", [False, True])
    def test_only_a_declaration_encrypts_results_and_steps(self, declare, is_declared):
        @declare(**{"encrypt": ["access_token"]} if is_declared else {})
        def sync(context: JobContext, access_token: str):
            return context.step("count", lambda: 7)

        job = sync.enqueue(SECRET)
        run_jobs()

        row = CompletedJob.objects.get()
        assert job.result == 7
        assert (row.result != 7, JobStep.objects.get().result != "7") == (is_declared,) * 2
        assert bool(encrypted_names(row.payload)) == is_declared

    @pytest.mark.parametrize(
        "options", [{"unique_by": "access_token"}, {"debounce": "1s"}, {"encrypt": False}]
    )
    def test_an_argument_in_a_key_or_an_exempt_job_stays_readable(self, declare, options):
        @declare(**options)
        def sync(access_token): ...

        ids = {sync.enqueue(SECRET).id for _ in range(2)}

        assert len(ids) == (2 if "encrypt" in options else 1)
        assert ActiveJob.objects.of_job(sync).filter(payload__access_token=SECRET).exists()

    def test_an_idempotency_key_leaves_the_arguments_out_of_the_key(self, declare):
        @declare(unique_for="1 day")
        def sync(access_token):
            return len(access_token)

        job = sync.using(idempotency_key="evt_1").enqueue(SECRET)
        assert SECRET not in stored()
        run_jobs()

        assert job.result == len(SECRET)

    def test_the_setting_still_allows_or_refuses(self, settings):
        settings.PGJOBS = {"SECRETS": "allow"}
        collect.enqueue(password=SECRET)
        assert SECRET in stored()

        settings.PGJOBS = {"SECRETS": "refuse"}
        with pytest.raises(InvalidPayload, match="password"):
            collect.enqueue(password=SECRET)

    def test_a_filter_refuses_the_secret_but_reads_the_other_arguments(self, declare):
        @declare
        def sync(user, access_token): ...

        sync.enqueue("ann", SECRET)

        assert ActiveJob.objects.of_job(sync).filter(payload__user="ann").count() == 1
        with pytest.raises(OperationError, match="access_token"):
            ActiveJob.objects.filter(payload__access_token=SECRET).count()

    def test_the_job_can_move_to_another_tenant(self, declare):
        @declare
        def sync(access_token):
            return len(access_token)

        job = sync.enqueue(SECRET)
        operations.move_matching(UnfinishedFilter(job=sync.name), tenant=7)
        assert SECRET not in stored()
        run_jobs()

        row = CompletedJob.objects.get()
        assert (job.result, row.tenant_id) == (len(SECRET), 7)
        assert row.payload == {"access_token": REMOVED}

    def test_a_callback_gets_its_members_tenant(self):
        member = collect.using(tenant=7).prepare()
        enqueue_batch([member], on_success=collect.prepare(password=SECRET))
        run_jobs()

        assert CompletedJob.objects.order_by("id").last().payload == {"password": REMOVED}

    def test_the_command_encrypts_what_sql_has_stored(self):
        with connection.cursor() as cursor:
            arguments = json.dumps({"password": SECRET})
            cursor.execute("SELECT pgjobs_enqueue(%s, %s::jsonb)", [collect.name, arguments])

        output_of()
        assert SECRET not in stored()
        run_jobs()

        assert CompletedJob.objects.get().payload == {"password": REMOVED}
        assert "stays readable" not in output_of("--dry-run")
