"""Backpressure: reject jobs that exceed the quotas of their tenant or queue."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from django.db import connections

from ...conf import get_settings
from ...exceptions import TooManyJobs
from ...store.enqueue import NewJob
from ...store.quotas import ExceededQuota, admit_jobs

_QUOTA_WORDING: Final = {"rate": "enqueued per minute", "pending": "pending", "backlog": "waiting"}


def check_quotas(jobs: Sequence[NewJob]) -> None:
    """Count jobs against their quotas before they are inserted.

    Raises:
        TooManyJobs: a quota is used up. Nothing was counted; the transaction is usable.
    """
    exceeded = admit_jobs(connections[get_settings().database], jobs)
    if exceeded:
        # The jobs only fit once the longest wait is over.
        worst = max(exceeded, key=lambda quota: quota.retry_after or timedelta.max)
        raise TooManyJobs(_message(worst, len(jobs)), retry_after=worst.retry_after)


def _message(quota: ExceededQuota, job_count: int) -> str:
    """Describe an exceeded quota. ``most`` is its maximum, and ``exceeded`` is its kind."""
    whose = "" if quota.tenant_id is None else f" of tenant {quota.tenant_id}"
    where = f" in the queue {quota.queue_name!r}" if quota.queue_name else ""
    sentence = (
        f"At most {quota.most:,} jobs{whose}{where} may be {_QUOTA_WORDING[quota.exceeded]}."
    )
    if quota.retry_after is None:
        return (
            f"{sentence} {job_count:,} at once will never fit, so enqueue them in smaller parts."
        )
    return f"{sentence} Try again in {quota.retry_after.total_seconds():.0f} s."
