"""Names of tenants, from the project's function ``PGJOBS["TENANT_NAMES"]``."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from contextlib import ExitStack

from django.db import connections, transaction

from ...conf import find_function, get_settings

logger = logging.getLogger("django_pgjobs")


def names_of(tenant_ids: Iterable[int]) -> dict[int, str]:
    """Return the tenants' names, with one call to the project's function for the whole page."""
    path, ids = get_settings().tenant_names, sorted(set(tenant_ids) - {0})
    if path is None or not ids:
        return {}
    try:
        with ExitStack() as savepoints:
            # With ATOMIC_REQUESTS, a database error would abort the request's transaction.
            for connection in connections.all(initialized_only=True):
                if connection.in_atomic_block:
                    savepoints.enter_context(transaction.atomic(using=connection.alias))
            found = dict(find_function("TENANT_NAMES", path)(ids))
        return {tenant: str(name) for tenant, name in found.items() if name}
    except Exception:
        # The admin is needed most when the project is broken, so it must keep working.
        logger.exception("PGJOBS['TENANT_NAMES'] failed. Showing tenant ids instead of names.")
        return {}
