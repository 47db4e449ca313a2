"""The warning of ``migrate`` about quotas that were saved while ``QUOTAS`` defaulted to off."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any, Final

from django.db.models import Q
from django.db.models.functions import Now

from ...conf import is_set
from ...models import Quota, TenantConfig
from ...models.internal import EnqueueCount

#: The number of the first migration of the release in which ``QUOTAS`` defaults to on.
_FIRST_ENFORCING: Final = "0054"

#: A count that is this recent shows that the site was enforcing its quotas before the upgrade.
_RECENT: Final = timedelta(days=1)

_LIMITS: Final = ("max_enqueue_per_minute", "max_backlog", "max_pending_jobs")


def explain_activated_quotas(alias: str, plan: Sequence[tuple[Any, bool]]) -> str | None:
    """Return a warning that lists the quotas that the applied ``plan`` has activated, if any."""
    applied = {
        migration.name.partition("_")[0]
        for migration, backwards in plan
        if migration.app_label == "django_pgjobs" and not backwards
    }
    # A site that sets QUOTAS keeps the behavior that it has chosen.
    if _FIRST_ENFORCING not in applied or is_set("QUOTAS") or _was_counting(alias):
        return None
    if not (quotas := _describe_quotas(alias)):
        return None
    return (
        f"these quotas in database {alias!r} are now enforced, so an enqueue above one raises "
        "TooManyJobs. Delete those that you don't want, or set PGJOBS['QUOTAS'] = False."
        + "".join(f"\n  {quota}" for quota in quotas)
    )


def _was_counting(alias: str) -> bool:
    since = Now() - _RECENT
    is_counted = Q(counted_at__gt=since) | Q(backlog_counted_at__gt=since)
    return (
        Quota.objects.using(alias).filter(is_counted).exists()
        or EnqueueCount.objects.using(alias).filter(counted_at__gt=since).exists()
    )


def _describe_quotas(alias: str) -> list[str]:
    descriptions = []
    for quota in Quota.objects.using(alias).order_by("pk"):
        limits = [
            f"{name}={value}" for name in _LIMITS if (value := getattr(quota, name)) is not None
        ]
        if limits:
            descriptions.append(f"{quota}: {', '.join(limits)}")
    tenants = TenantConfig.objects.using(alias).exclude(max_enqueue_per_minute=None).order_by("pk")
    return descriptions + [
        f"tenant {tenant} (in its settings): max_enqueue_per_minute={rate}"
        for tenant, rate in tenants.values_list("pk", "max_enqueue_per_minute")
    ]
