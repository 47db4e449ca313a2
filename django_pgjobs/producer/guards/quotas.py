"""Backpressure: reject jobs that exceed the quotas of their tenant or queue.

Most sites have no quota, and shouldn't pay a statement for each enqueue. So a process looks for
quotas at most every few seconds, and checks its jobs only while one may exist.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import timedelta
from functools import cache
from time import monotonic
from typing import Final, NamedTuple

from django.db import connections
from django.db.models.signals import post_save
from django.dispatch import receiver

from ...adapters.django_tests import is_test_run
from ...conf import get_settings
from ...exceptions import TooManyJobs
from ...store.enqueue import NewJob
from ...store.quotas import ExceededQuota, admit_jobs, has_quotas, inspect_quota_tables
from .uncounted import run_uncounted

logger = logging.getLogger("django_pgjobs")

#: Seconds for which a process relies on a lookup. Its first quota may take that long to apply.
_LOOKUP_SECONDS: Final = 5.0

_QUOTA_WORDING: Final = {"rate": "enqueued per minute", "pending": "pending", "backlog": "waiting"}


class _Lookup(NamedTuple):
    """Whether a quota may exist, as of a time on the monotonic clock."""

    is_found: bool
    made_at: float


#: The latest lookup in each database alias.
_lookups: Final[dict[str, _Lookup]] = {}


def may_have_quotas(
    around_queries: Callable[[], AbstractContextManager[None]] = nullcontext,
) -> bool:
    """Return whether jobs on the current shard have to be checked against quotas.

    ``around_queries`` is entered only if the database has to be asked.
    """
    settings = get_settings()
    if not settings.quotas:
        return False
    now = monotonic()
    lookup = _lookups.get(settings.database)
    # A library that freezes the clock also moves it back.
    is_fresh = lookup is not None and 0 <= now - lookup.made_at < _LOOKUP_SECONDS
    # Tests create quotas and roll them back, and none may depend on the tests before it.
    if lookup is None or not is_fresh or is_test_run():
        with around_queries():
            lookup = _Lookup(_look_for_quotas(settings.database), now)
        _lookups[settings.database] = lookup
    return lookup.is_found


def _look_for_quotas(alias: str) -> bool:
    connection = connections[alias]
    state = run_uncounted(connection, inspect_quota_tables)
    if state == "denied":
        _warn_of_missing_privileges(alias)
    if state == "readable":
        return run_uncounted(connection, has_quotas)
    return state == "hidden"


@cache
def _warn_of_missing_privileges(alias: str) -> None:
    logger.warning(
        "The role of database %r lacks the privileges to check quotas, so its enqueues skip them. "
        "Apply the output of manage.py pgjobs_roles again, or set PGJOBS['QUOTAS'] = False.",
        alias,
    )


@receiver(post_save, sender="django_pgjobs.Quota")
@receiver(post_save, sender="django_pgjobs.TenantConfig")
def _forget_lookup(*, using: str, **kwargs: object) -> None:
    """Apply a quota at once in the process that saves it."""
    _lookups.pop(using, None)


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
