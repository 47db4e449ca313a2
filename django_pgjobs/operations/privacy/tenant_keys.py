"""Erase a tenant's key, which may be personal, such as an email address.

A tenant's *key* is the string or UUID that the project uses for it. Jobs store a hash of the key
as their ``tenant_id``, and the key itself in their meta.

A matching key doesn't make a job the person's: a name may also be the key of a whole company. So
the tenant's jobs and schedules lose only the key, and go on running under its hash.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from django.db.models import Func, JSONField, Value

from ...conf import get_connection
from ...models import ActiveJob, CompletedJob
from ...schema.job_meta import TENANT_KEY
from ...store.connections.hidden_values import bound_on_server
from ...store.schedules import erase_tenant_keys
from .task_search import PAGE_SIZE


class TenantKeys:
    """The jobs whose tenant's whole key is one of the texts of an erasure, ignoring case."""

    def __init__(self, texts: Iterable[str], tenants: frozenset[int] | None) -> None:
        self._texts = [text.strip() for text in texts]
        self._lowered = {text.lower() for text in self._texts}
        self._tenants = None if tenants is None else list(tenants)
        self._job_ids: set[int] = set()

    def take_from(self, job_id: int, meta: dict[str, Any]) -> None:
        """Remove the tenant's key from a meta before it is searched, and note if it matches."""
        # The key is stored after its type, as in "text:ann@example.com".
        _, _, key = str(meta.pop(TENANT_KEY, "")).partition(":")
        if key and key.lower() in self._lowered:
            self._job_ids.add(job_id)

    def count_jobs(self, *, without: Iterable[int]) -> int:
        """Count the jobs found so far, except those that are erased as a whole."""
        return len(self._job_ids.difference(without))

    def erase_from_schedules(self) -> None:
        """Erase the key from schedules. Call this before the search, so no new job gets it."""
        connection = get_connection()
        if self._texts:
            with bound_on_server(connection):
                erase_tenant_keys(connection, self._texts, self._tenants)

    def erase_from_jobs(self) -> None:
        """Erase the key from the jobs that the search has found."""
        # In SQL: meta - 'tenant_key'::text
        without_key = Func(
            "meta",
            Value(TENANT_KEY),
            template="%(expressions)s::text",
            arg_joiner=" - ",
            output_field=JSONField(),
        )
        ids = sorted(self._job_ids)
        for start in range(0, len(ids), PAGE_SIZE):
            page = ids[start : start + PAGE_SIZE]
            # Update unfinished jobs one at a time. A worker locks several jobs in its own order,
            # so one statement for all of them could deadlock with it.
            for job_id in ActiveJob.objects.filter(pk__in=page).values_list("pk", flat=True):
                ActiveJob.objects.filter(pk=job_id).update(meta=without_key)
            CompletedJob.objects.filter(pk__in=page).update(meta=without_key)
