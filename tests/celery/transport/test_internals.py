"""With other internals of Celery or kombu, tasks are neither sent nor run."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import namedtuple

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs.celery import ResultBackend, internals
from django_pgjobs.celery.internals import CLIENT, CLIENT_NAMES, WORKER
from django_pgjobs.celery.moving.checks import list_problems
from django_pgjobs.celery.running.lifecycle import CeleryExtension
from django_pgjobs.celery.transport import Channel
from django_pgjobs.celery.worker.bootstep import Leases
from tests.adapters.conftest import probe_again  # noqa: F401

from .tasks import app


@pytest.fixture(autouse=True)
def unprobed(probe_again):  # noqa: F811
    probe_again(CLIENT, WORKER)


def test_the_installed_version_is_as_assumed():
    assert (CLIENT.problem, WORKER.problem) == (None, None)


@pytest.mark.parametrize("subclass", [Channel, ResultBackend])
def test_every_private_method_that_we_override_is_probed(subclass):
    own, inherited = set(), set()
    for base in subclass.__mro__:
        names = own if base.__module__.startswith("django_pgjobs") else inherited
        names.update(name for name in vars(base) if name[0] == "_" != name[1])

    assert set() < own & inherited <= set(" ".join(CLIENT_NAMES.values()).split())


def test_nothing_is_sent_or_stored_if_an_override_would_go_unused(monkeypatch):
    monkeypatch.delattr("celery.backends.base.BaseKeyValueStoreBackend._store_result")

    with pytest.raises(ImproperlyConfigured, match="_store_result"):
        ResultBackend(app=app)
    with pytest.raises(ImproperlyConfigured, match="_store_result"), app.connection() as broker:
        broker.channel()
    assert [problem.id for problem in list_problems()] == ["pgjobs.E040"]


@pytest.mark.parametrize("change", ["method", "tuple"])
def test_neither_worker_starts(monkeypatch, change):
    if change == "method":
        monkeypatch.delattr("celery.worker.request.Request._announce_revoked")
    else:
        monkeypatch.setattr("celery.app.trace.trace_ok_t", namedtuple("Traced", "info retval"))

    for start in (CeleryExtension(app).adapt, Leases(None).create):
        with pytest.raises(ImproperlyConfigured, match="internals of Celery"):
            start(None)


SENDER = f"""
import sys, django
django.setup()
from {__package__}.tasks import app
from django.core.management import call_command
call_command("check")
app.connection_for_write().channel(), app.backend
assert "celery.worker.consumer" not in sys.modules
assert any(step.alias == "Leases" for step in app.WorkController(pool="solo").consumer.steps)
"""


@pytest.mark.slow
def test_the_consumer_is_imported_only_when_a_sender_becomes_a_worker():
    environment = {**os.environ, "DJANGO_SETTINGS_MODULE": f"{__package__}.settings"}

    assert (
        subprocess.run([sys.executable, "-c", SENDER], env=environment, check=False).returncode
        == 0
    )


def test_the_installed_tracer_reports_the_end_of_a_body_once(db):
    tracer, calls = internals.build_tracer(app.tasks["shop.add"], "here"), []
    for _ in range(2):
        internals.call_after_body(tracer, lambda _: calls.append(app.AsyncResult("a").ready()))

    assert tracer("a", (1, 2), {}, {"id": "a"}).retval == 3
    assert calls == [False]


def test_another_tracer_causes_one_warning(caplog):
    internals._warn_of_tracer.cache_clear()

    for _ in range(2):
        internals.call_after_body(lambda: None, print)

    assert caplog.text.count("internals of Celery have changed") == 1
