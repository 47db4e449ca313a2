"""In Celery's own worker too, a retry after an error leaves out the mail that is queued."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob
from tests.celery.transport.workers import configure, ended, events, start

from . import tasks

__all__ = ["events", "start"]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "pool", ["prefork", pytest.param("threads", marks=pytest.mark.exhaustive)]
)
def test_only_a_retry_without_an_error_repeats_mail(processes, start, pool):
    configure(processes, imports=[f"{__package__}.mailing"], worker_concurrency=1)
    start("--pool", pool)

    def count_mail_of(name):
        before = ActiveJob.objects.count()
        assert ended(tasks.app.send_task(name)).status == "completed"
        return ActiveJob.objects.count() - before

    assert count_mail_of("shop.welcome") == 3
    assert count_mail_of("shop.remind") == 2
