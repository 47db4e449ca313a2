"""A secret in a task's arguments causes a warning, and is masked in summaries."""

from __future__ import annotations

import pytest
from celery import Celery

from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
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

    assert caplog.text.count("JOB_RETENTION") == 1
    assert (caplog.text + summaries(admin_client)).count("canary") == 0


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
