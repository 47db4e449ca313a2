"""A Celery task that is retried after an error sends its mail once, and a reminder repeats it."""

from __future__ import annotations

from datetime import timedelta

import pytest
from celery import Celery
from celery.exceptions import Reject

from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs
from tests.mail.sending import ANN, recipients, send


def raises(task):
    raise ConnectionError


def passes_its_error(task):
    raise task.retry(exc=ConnectionError())


def pages_until_answered(task):
    raise task.retry()


def tries_again_tomorrow(task):
    raise task.retry(exc=ConnectionError(), countdown=86400)


def requeues_itself(task):
    raise Reject(requeue=True)


@pytest.mark.usefixtures("declare")
@pytest.mark.parametrize(
    ("end", "mails"),
    [
        (raises, 1),
        (passes_its_error, 1),
        (pages_until_answered, 2),
        (tries_again_tomorrow, 2),
        (requeues_itself, 2),
    ],
)
def test_only_a_retry_after_an_error_leaves_out_the_mail(server, monkeypatch, end, mails):
    app = Celery("shop", set_as_current=False, fixups=[])
    app.conf.broker_transport = "django_pgjobs.celery:Transport"
    monkeypatch.setattr("celery._state._tls.current_app", app)
    runs = []

    @app.task(bind=True, shared=False, lazy=False, acks_late=True, autoretry_for=[ConnectionError])
    def welcome(self):
        runs.append(send())
        if len(runs) == 1:
            end(self)

    register(app, registry, [welcome.name])
    welcome.delay()
    run_jobs(raise_errors=False)
    advance(timedelta(hours=25 if end is tries_again_tomorrow else 1))
    run_jobs()

    assert (runs, ActiveJob.objects.count()) == ([1, 1], 0)
    assert recipients(server) == [[ANN]] * mails
