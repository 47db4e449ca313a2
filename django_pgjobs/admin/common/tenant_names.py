"""Names of tenants, from the project's model or function in ``PGJOBS["TENANT_NAMES"]``."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable
from contextlib import ExitStack
from typing import Any, Final

from django.db import connections, models, transaction

from ...conf import find_function, get_settings
from .base import BIGINT

logger = logging.getLogger("django_pgjobs")


#: The most tenants whose names one request compares with a search.
SEARCHED_AT_MOST: Final = 10_000

_ID: Final = re.compile(r"(?:(?:tenant|customer)[:= ] *)?#?(-?[0-9]{1,19})", re.IGNORECASE)


def tenant_in(text: str) -> int | None:
    """Return the id in a text such as ``42``, ``tenant:42`` or ``customer 42``."""
    match = _ID.fullmatch(text)
    return int(match[1]) if match and int(match[1]) in BIGINT else None


def find_named(tenant_ids: Iterable[int], text: str) -> list[int]:
    """Return the tenants whose names contain every word of ``text``, in any case."""
    words = text.casefold().split()
    names = names_of(tenant_ids).items()
    return sorted(pk for pk, name in names if all(word in name.casefold() for word in words))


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
            found = _look_up(find_function("TENANT_NAMES", path), ids)
            return {tenant: str(found[tenant]) for tenant in ids if found.get(tenant)}
    except Exception:
        # The admin is needed most when the project is broken, so it must keep working.
        logger.exception("PGJOBS['TENANT_NAMES'] failed. Showing tenant ids instead of names.")
        return {}


def _look_up(source: Any, ids: list[int]) -> dict[int, Any]:
    if isinstance(source, type) and issubclass(source, models.Model):
        return source._default_manager.in_bulk(ids)
    return dict(source(ids))
