"""Figures by tenant, for the admin and for metrics: of those whose jobs have waited longest.

Workers keep no statistics by tenant, of which a site may have millions. Rates and times are taken
from the last jobs of each in the history.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import timedelta
from typing import Final

from ..conf import PgJobsSettings
from ..store.execute import Executor
from ..store.monitoring.lists import TenantRow, list_tenants

TENANTS_AT_MOST: Final = 50

#: Pending jobs of a tenant are counted no further.
PENDING_AT_MOST: Final = 2_000

#: Pairs of a queue and a tenant that are looked at.
_WALKED: Final = 2_000

#: Finished jobs of this time are looked at: so many dead ones, and so many of each tenant.
_WITHIN: Final = timedelta(hours=1)
_DEAD_AT_MOST: Final = 10_000
_SAMPLED: Final = 100


def read_tenants(
    connection: Executor, settings: PgJobsSettings, tenants: Collection[int] | None = None
) -> list[TenantRow]:
    """Return the tenants that have jobs, the longest waiting first; of ``tenants``, if given."""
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
