"""Labels for tenants: a tenant's name if the project gives it one, and otherwise its key.

A tenant's *key* is the string or UUID by which the project identifies it, such as ``"acme"``. Such
a tenant's id is a hash of its key, which means nothing to a reader, so jobs also store the key in
their meta. A string key may be personal, such as an email address, so it is shown only with
``shows_payloads``.

Each function sends at most one query besides that for the names, and none unless it needs a key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final
from uuid import UUID

from django.db.models import QuerySet
from django.db.models.fields.json import KT

from ..conf import get_connection
from ..models.jobs import BaseJob
from ..operations.tenant_names import read_tenant_names
from ..parsing.tenants import HashedTenant, may_be_hash, with_stored_key
from ..schema.job_meta import TENANT_KEY
from ..store.execute import Executor
from ..store.monitoring.server import read_with_timeout
from ..store.monitoring.tenant_keys import StoredKey, read_keys_of_jobs, search_tenant_keys

#: The most unfinished jobs that are read to find keys.
_READ_AT_MOST: Final = 10_000

#: The attribute in which a job remembers what was read for it. Its page asks several times.
_CACHE_ATTRIBUTE: Final = "_pgjobs_tenant_keys"

#: The annotation that ``annotate_tenant_keys`` adds.
_KEY_ANNOTATION: Final = "_pgjobs_stored_key"


def read_tenant_labels(tenant_ids: Iterable[int], *, shows_payloads: bool) -> dict[int, str]:
    """Return each tenant's name, or else a key from its newest jobs or its schedules."""
    tenants = set(tenant_ids)
    names = read_tenant_names(tenants)
    unnamed = sorted(filter(may_be_hash, tenants - names.keys()))
    if not unnamed:
        return names
    keys = _read(lambda: search_tenant_keys(get_connection(), unnamed, most=_READ_AT_MOST))
    return visible_tenant_keys(keys, shows_payloads=shows_payloads) | names


def tenant_labels_for_alerts(connection: Executor, tenant_ids: Iterable[int]) -> dict[int, str]:
    """Like ``read_tenant_labels``, on a worker's own connection, and never with a string key."""
    tenants = set(tenant_ids)
    names = read_tenant_names(tenants, timeout="1s")
    unnamed = sorted(tenants - names.keys())
    keys = search_tenant_keys(connection, unnamed, most=_READ_AT_MOST) if unnamed else []
    return visible_tenant_keys(keys, shows_payloads=False) | names


def annotate_tenant_keys(jobs: QuerySet[Any]) -> QuerySet[Any]:
    """Read each job with its tenant's key, which saves ``tenant_keys_for_jobs`` its query."""
    annotated: QuerySet[Any] = jobs.annotate(**{_KEY_ANNOTATION: KT(f"meta__{TENANT_KEY}")})
    return annotated


def tenant_labels_for_jobs(jobs: Sequence[BaseJob], *, shows_payloads: bool) -> dict[int, str]:
    """Return the name of each job's tenant, or else the key that it was enqueued with."""
    names = read_tenant_names(job.tenant_id for job in jobs)
    unnamed = [job for job in jobs if job.tenant_id not in names]
    return tenant_keys_for_jobs(unnamed, shows_payloads=shows_payloads) | names


def tenant_keys_for_jobs(jobs: Sequence[BaseJob], *, shows_payloads: bool) -> dict[int, str]:
    """Return the key of each job's tenant, if its id is a hash."""
    hashed = [job for job in jobs if may_be_hash(job.tenant_id)]
    for job in hashed:
        if hasattr(job, _KEY_ANNOTATION):
            annotated_key = StoredKey(job.tenant_id, getattr(job, _KEY_ANNOTATION))
            setattr(job, _CACHE_ATTRIBUTE, [annotated_key])
    if unread := [job for job in hashed if not hasattr(job, _CACHE_ATTRIBUTE)]:
        stored_keys = _read(
            lambda: read_keys_of_jobs(get_connection(), [job.pk for job in unread])
        )
        for job in unread:
            own_keys = [key for key in stored_keys if key.tenant_id == job.tenant_id]
            setattr(job, _CACHE_ATTRIBUTE, own_keys)
    keys = [key for job in hashed for key in getattr(job, _CACHE_ATTRIBUTE)]
    return visible_tenant_keys(keys, shows_payloads=shows_payloads)


def visible_tenant_keys(keys: Iterable[StoredKey], *, shows_payloads: bool) -> dict[int, str]:
    """Return the stored keys that may be shown, without their types."""
    visible: dict[int, str] = {}
    for row in keys:
        tenant = with_stored_key(row.tenant_id, row.stored)
        key = tenant.key if isinstance(tenant, HashedTenant) else None
        if isinstance(key, UUID) or (key and shows_payloads):
            visible[row.tenant_id] = str(key)
    return visible


def _read(read: Callable[[], list[StoredKey]]) -> list[StoredKey]:
    """Return the result of a query for keys, or no keys if it takes over a second."""
    return read_with_timeout(get_connection(), read, timeout="1s") or []
