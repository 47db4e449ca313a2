"""With other internals of Sentry's SDK, encrypted arguments still don't reach it."""

from __future__ import annotations

import sys

import pytest
import sentry_sdk
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs import sentry
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.sentry.scrubbing import SCRUBBING, install_scrubbers
from django_pgjobs.worker.options import WorkerOptions
from django_pgjobs.worker.worker import Worker

pytestmark = pytest.mark.quick


class FixedOptions(dict):
    """The options of a client that reads them only when it is created."""

    def __setitem__(self, key, value):
        pass


@pytest.fixture
def sent(settings, probe_again):
    """Activate a client without integrations, which patches nothing. Return what it sends."""
    envelopes = []

    class Transport(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            envelopes.append(envelope)

    probe_again(SCRUBBING, sentry.REPORTING)
    settings.PGJOBS = {"ENCRYPTION_KEYS": ["A" * 43 + "="]}
    client = sentry_sdk.Client(transport=Transport(), default_integrations=False, release="test")
    with client, sentry_sdk.new_scope() as scope:
        scope.set_client(client)
        yield envelopes


def new_worker():
    sizes = {"concurrency": 1, "async_concurrency": 1, "process_concurrency": 1}
    options = WorkerOptions(queues={}, is_strict=False, settings=get_settings(), **sizes)
    return Worker(options, Registry())


@pytest.mark.parametrize("kind", ["usual", "sampled", "without a DSN"])
def test_the_installed_version_passes_and_sends_nothing(sent, kind):
    client = sentry_sdk.get_client()
    if kind == "sampled":
        client.options["sample_rate"] = 0.0
    elif kind == "without a DSN":
        client.transport = None

    new_worker()

    assert (SCRUBBING.problem, sent) == (None, [])


def test_a_worker_with_encryption_keys_does_not_start_without_scrubbing(sent):
    client = sentry_sdk.get_client()
    client.options = FixedOptions(client.options)

    with pytest.raises(ImproperlyConfigured, match="internals of sentry-sdk"):
        new_worker()


def test_a_client_that_starts_after_the_worker_is_closed_instead(sent, caplog):
    client = sentry_sdk.get_client()
    client.options = FixedOptions(client.options)

    install_scrubbers(lambda: True)
    sentry_sdk.capture_message("a secret")

    (envelope,) = sent
    assert "cannot scrub" in envelope.get_event()["message"]
    assert SCRUBBING.problem in caplog.messages


def test_without_keys_a_missing_function_only_ends_reporting(sent, settings, monkeypatch, caplog):
    monkeypatch.delitem(sys.modules, "django_pgjobs.sentry.reporter", raising=False)
    monkeypatch.delattr("sentry_sdk.scope.use_scope")
    with pytest.raises(ImproperlyConfigured, match="use_scope"):
        new_worker()
    settings.PGJOBS = {}
    # The tests' own app has jobs that declare encrypt.
    with pytest.raises(ImproperlyConfigured, match="use_scope"):
        new_worker()
    monkeypatch.setattr(sentry, "registry", [])

    new_worker()

    assert sentry.find_reporter() is None
    assert sentry.REPORTING.problem in caplog.messages
