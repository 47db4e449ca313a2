"""A Celery app that starts Sentry, with its default integrations, again in each child."""

from __future__ import annotations

import logging

import sentry_sdk
from celery import Celery, signals

from .settings import FileTransport

app = Celery("shop")
app.conf.broker_transport = "django_pgjobs.celery:Transport"


@signals.worker_process_init.connect
def start_sentry(**kwargs):
    private = {"send_default_pii": True} if sentry_sdk.VERSION.startswith("2.") else {}
    sentry_sdk.init(
        dsn="http://key@127.0.0.1/1",
        transport=FileTransport,
        release="test",
        traces_sample_rate=1.0,
        **private,
    )


start_sentry()


@app.task(name="shop.pay")
def pay(iban):
    logging.getLogger("shop").warning("paying %s", iban)
    raise ValueError(iban)


@signals.task_received.connect
def note_receipt(request, **kwargs):
    sentry_sdk.capture_message(f"received {request.args}")
