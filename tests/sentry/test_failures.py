"""A failure of the SDK costs no enqueue, no log line and no scrubbing."""

from __future__ import annotations

import json
from importlib import import_module

import pytest

pytest.importorskip("sentry_sdk")

import sentry_sdk

from django_pgjobs import get_job
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.sentry import capture_loss
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.sentry.capturing import ACCOUNT, events

__all__ = ["events"]

pytestmark = pytest.mark.django_db

#: What starts a transaction, in versions 2 and 3.
STARTER = (
    (sentry_sdk, "start_transaction")
    if hasattr(sentry_sdk, "start_transaction")
    else (import_module("sentry_sdk.traces"), "start_span")
)


def crash(*args, **options):
    raise RuntimeError("The SDK has failed.")


def test_a_job_is_enqueued_without_its_trace(events, monkeypatch, caplog):
    monkeypatch.setattr(sentry_sdk, "get_traceparent", crash)

    with getattr(*STARTER)(name="checkout"):
        job = noop.enqueue()

    assert get_job(job.id).status == "pending"
    assert "The SDK has failed." in caplog.text


def test_an_attempt_without_a_transaction_is_still_scrubbed(
    events, monkeypatch, settings, declare
):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    monkeypatch.setattr(*STARTER, crash)

    @declare(encrypt=True)
    def pay(account):
        sentry_sdk.capture_message(account)

    job = pay.enqueue(ACCOUNT)
    run_jobs()

    assert get_job(job.id).status == "completed"
    assert events
    assert ACCOUNT not in json.dumps(events, default=str)


def test_a_lost_job_that_cannot_be_reported_is_left_to_its_log_line(events, monkeypatch):
    monkeypatch.setattr(sentry_sdk, "capture_event", crash)

    assert capture_loss(1, "pay", "default", "its lease expired") == {}
