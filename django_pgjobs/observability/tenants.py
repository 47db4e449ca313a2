"""Per-tenant figures for the admin and metrics, for the tenants that have waited longest.

Workers keep no per-tenant statistics, because there can be millions of tenants. Rates and times
come from each tenant's latest jobs in the history.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import timedelta
from typing import Final

from ..conf import PgJobsSettings
from ..store.execute import Executor
from ..store.monitoring.lists import TenantRow, list_tenants

TENANTS_AT_MOST: Final = 50

#: Each tenant's pending jobs are counted up to this number.
PENDING_AT_MOST: Final = 2_000

#: The most (queue, tenant) pairs to visit.
_WALKED: Final = 2_000

#: The period of history to read, the most dead jobs to count in it, and the sample per tenant.
_WITHIN: Final = timedelta(hours=1)
_DEAD_AT_MOST: Final = 10_000
_SAMPLED: Final = 100


def read_tenants(
    connection: Executor, settings: PgJobsSettings, tenants: Collection[int] | None = None
) -> list[TenantRow]:
    """Return the tenants that have jobs, longest waiting first, optionally among ``tenants``."""
    return list_tenants(
        connection,
        walked=_WALKED,
        counted=PENDING_AT_MOST,
        within=_WITHIN,
        most=_DEAD_AT_MOST,
        sampled=_SAMPLED,
        default_weight=settings.default_quota_weight,
        limit=TENANTS_AT_MOST,
        tenants=tenants,
    )
