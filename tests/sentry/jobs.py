"""Jobs for the tests of the Sentry integration."""

from __future__ import annotations

import logging
import os
import threading
from datetime import timedelta
from importlib import import_module

import sentry_sdk
from django.dispatch import receiver

from django_pgjobs import job, schedule
from django_pgjobs.signals import job_failed

logger = logging.getLogger("shop")


def _serve(customer):
    sentry_sdk.set_user({"id": customer})
    sentry_sdk.set_tag("customer", customer)
    logger.warning("invoice of %s", customer)


def _pay(iban):
    local = iban[::-1]
    # As Sentry's integrations do.
    sentry_sdk.Scope.get_isolation_scope().add_event_processor(
        lambda event, hint: event | {"extra": {"late": iban}}
    )
    is_streamed = not hasattr(sentry_sdk, "start_transaction")
    with sentry_sdk.start_span(**{"name": iban} if is_streamed else {"op": "pay"}):
        if is_streamed:
            import_module("sentry_sdk.logger").error(iban)
    logger.error("paying %s", iban, extra={"account": {"iban": iban}})
    thread = threading.Thread(target=sentry_sdk.capture_message, args=[iban.lower()])
    thread.start()
    thread.join()
    raise ValueError(f"{iban[:12]!r}... is not {local}")


def _declare(pool):
    """Declare the same jobs for a pool, in the names ``serve.threads`` and so on."""

    def declare(name, function, **options):
        def handler(value):
            function(value)

        async def async_handler(value):
            function(value)

        if pool == "async":
            return job(name=f"{name}.{pool}", **options)(async_handler)
        return job(name=f"{name}.{pool}", pool=pool, **options)(handler)

    return (
        declare("serve", _serve, priority=1),
        declare("fail", lambda value: 1 / value, max_attempts=2),
        declare("pay", _pay, max_attempts=1, encrypt=True),
    )


POOLS = {pool: _declare(pool) for pool in ("threads", "processes", "async")}


@job(name="greet")
async def greet(customer):
    sentry_sdk.set_tag(customer, "served")
    sentry_sdk.capture_message(customer)


@job(name="crash", pool="processes", max_attempts=1)
def crash():
    os._exit(3)


@job(name="hang", max_attempts=1, timeout=timedelta(seconds=1))
def hang():
    threading.Event().wait()


@job(name="chunked", chunk=5, max_attempts=1, encrypt=True)
def chunked(jobs):
    for one in jobs:
        one.end(ValueError(one.arguments["value"]))


@job(name="chunk_hangs", chunk=5, max_attempts=1, encrypt=True, timeout=1)
def chunk_hangs(jobs):
    jobs[0].end(ValueError(os.environ["IBAN"]))
    threading.Event().wait()


@job(name="report", max_attempts=2)
def report(context):
    if context.attempt == 1:
        raise ValueError("once")


schedule(report, name="Daily report", cron="0 6 * * *", timezone="Europe/Berlin")


@receiver(job_failed)
def note_failure(context, **kwargs):
    if context.name.startswith("pay"):
        sentry_sdk.capture_message(f"failed with {context.arguments}")


def enqueue_in_trace():
    """Enqueue the jobs of all pools while a request is being traced."""
    is_streamed = not hasattr(sentry_sdk, "start_transaction")
    with (sentry_sdk.start_span if is_streamed else sentry_sdk.start_transaction)(name="request"):
        for serve, fail, pay in POOLS.values():
            serve.enqueue(value="customer-a")
            fail.enqueue(value=0)
            pay.enqueue(value=os.environ["IBAN"])
    for _ in range(2):
        chunked.enqueue(value=os.environ["IBAN"])
