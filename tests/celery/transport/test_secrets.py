"""A secret in a task's arguments is encrypted or causes a warning, and is masked."""

from __future__ import annotations

import pytest
from celery import Celery

from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.privacy.encryption import encrypted_names, new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import run_jobs
from tests.management.calls import run
from tests.security.secret_links import LINK, first_warning, summaries

__all__ = ["first_warning"]


@pytest.fixture
def mail(monkeypatch):
    app = Celery("mail", set_as_current=False, fixups=[])
    app.conf.broker_transport = "django_pgjobs.celery:Transport"
    monkeypatch.setattr("celery._state._tls.current_app", app)

    @app.task(name="mail.send", bind=True, shared=False, lazy=False)
    def send(self, to, password=None):
        if to != "known":
            raise PermissionError(f"{self.name}: {to} is not {password}")

    register(app, registry, [send.name])
    return send


@pytest.mark.parametrize("serializer", ["json", "pickle"])
@pytest.mark.parametrize(
    "call",
    [
        (("jane", "canary"), {}),
        (("jane",), {"password": "canary"}),
        (({"smtp": {"password": "canary"}},), {}),
        ((LINK,), {}),
    ],
)
def test_a_secret_is_reported_and_masked(
    mail, call, serializer, *, settings, caplog, admin_client
):
    settings.PGJOBS = settings.PGJOBS | {"SECRETS": "refuse"}

    mail.apply_async(*call, serializer=serializer)

    is_encrypted = bool(encrypted_names(ActiveJob.objects.get().payload))
    assert is_encrypted == (serializer == "json")
    assert caplog.text.count("JOB_RETENTION") == (not is_encrypted)
    assert (caplog.text + summaries(admin_client)).count("canary") == 0


@pytest.mark.parametrize("call", [(("known", "canary"), {}), (("known",), {"password": "canary"})])
@pytest.mark.parametrize("secrets", ["warn", "allow"], ids=["encrypted", "sent readable"])
def test_a_completed_task_loses_only_its_password(mail, call, secrets, settings):
    defaults = settings.PGJOBS
    settings.PGJOBS = defaults | {"SECRETS": secrets}
    mail.apply_async(*call)
    settings.PGJOBS = defaults
    assert ("canary" in str(ActiveJob.objects.get().payload)) == (secrets == "allow")

    run_jobs()

    kept = str(CompletedJob.objects.get().payload)
    assert ("canary" in kept, "known" in kept, "[removed" in kept) == (False, True, True)


def test_harmless_allowed_and_encrypted_arguments_cause_no_warning(mail, settings, caplog):
    mail.delay("https://shop.example/?page=2", None)
    mail.apply_async(("jane",), serializer="pickle")
    for values in ({"SECRETS": "allow"}, {"ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}):
        settings.PGJOBS = values
        mail.delay("jane", "canary")

    assert not caplog.messages


def test_an_error_quotes_no_encrypted_argument_but_names_its_task(mail, settings):
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}
    mail.delay("jane", "canary")

    (run,) = run_jobs(raise_errors=False)

    assert run.job.error_message == "mail.send: [to] is not [password]"


def test_the_report_says_how_to_encrypt_or_expire_arguments():
    for text in (run("pgjobs_celery_report"), run("pgjobs_celery_report", json=True)):
        assert all(word in text for word in ("ENCRYPT", "JOB_RETENTION"))
