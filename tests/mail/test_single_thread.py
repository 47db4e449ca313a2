"""A worker with one thread lets an email pass a newsletter that shares its limit."""

from __future__ import annotations

from dataclasses import replace

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.mail import email_options
from django_pgjobs.models import ActiveJob
from tests import factories
from tests.mail.sending import send
from tests.worker.stepped import options_of, stepped_worker

__all__ = ["stepped_worker"]

LIMITS = [{"name": "smtp", "per_hour": 10_000}]


@pytest.mark.parametrize(
    ("threads", "limits", "is_bulk", "priority"),
    [(1, LIMITS, True, 1), (2, LIMITS, True, 0), (1, [], True, 0), (1, LIMITS, False, 0)],
)
def test_the_flag_alone_lets_a_reset_overtake(
    stepped_worker, settings, *, threads, limits, is_bulk, priority
):
    settings.PGJOBS = {"EMAIL_OPTIONS": {"limits": limits}}
    with email_options(bulk=is_bulk):
        for _ in range(5):
            send()
    send()
    reset = ActiveJob.objects.latest("id")
    factories.pending_job()
    options = replace(options_of(), concurrency=threads, settings=get_settings())

    stepped_worker(options, registry).claim()

    reset.refresh_from_db()
    assert reset.priority == priority
    assert not ActiveJob.objects.exclude(id=reset.id).exclude(priority=0).exists()
