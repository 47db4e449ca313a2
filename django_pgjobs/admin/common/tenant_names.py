"""Names of tenants, from the project's model or function in ``PGJOBS["TENANT_NAMES"]``."""

from __future__ import annotations

import logging
import re
import unicodedata
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from typing import Any, Final, TypeVar

from django.db import connections, models, transaction

from ...conf import find_function, get_settings
from .base import BIGINT

logger = logging.getLogger("django_pgjobs")


T = TypeVar("T")

#: The most tenants whose names one request compares with a search.
SEARCHED_AT_MOST: Final = 10_000

_ID: Final = re.compile(r"(?:(?:tenant|customer)[:= ] *)?#?(-?[0-9]{1,19})", re.IGNORECASE)

#: Straightens apostrophes and quotation marks, and drops combining accents.
_PLAIN: Final = str.maketrans(
    dict.fromkeys("\u2018\u2019\u201a\u02bc\u00b4`", "'")
    | dict.fromkeys("“”„", '"')
    | dict.fromkeys(map(chr, range(0x300, 0x370)), "")
)


def tenant_in(text: str) -> int | None:
    """Return the id in a text such as ``42``, ``tenant:42`` or ``customer 42``."""
    match = _ID.fullmatch(text)
    return int(match[1]) if match and int(match[1]) in BIGINT else None


def find_named(tenant_ids: Iterable[int], text: str) -> list[int]:
    """Return the tenants whose names contain every word of ``text``, ignoring case and accents."""
    words = _plain(text).split()
    names = ((pk, _plain(name)) for pk, name in names_of(tenant_ids).items())
    return sorted(pk for pk, name in names if all(word in name for word in words))


def _plain(text: str) -> str:
    return unicodedata.normalize("NFD", text.casefold()).translate(_PLAIN)


def names_of(tenant_ids: Iterable[int]) -> dict[int, str]:
    """Return the tenants' names, with one call to the project's function for the whole page."""
    ids = sorted(set(tenant_ids) - {0})

    def read(source: Any) -> dict[int, str]:
        found = source._default_manager.in_bulk(ids) if _is_model(source) else dict(source(ids))
        return {tenant: str(found[tenant]) for tenant in ids if found.get(tenant)}

    return (_ask_project(read) if ids else None) or {}


def ids_of_model(after: int, limit: int) -> set[int] | None:
    """Return the next ids of the project's tenant model, or None if it names no model."""

    def read(source: Any) -> set[int] | None:
        if not _is_model(source):
            return None
        rows = source._default_manager.filter(pk__gt=after).exclude(pk=0).order_by("pk")
        return set(map(int, rows.values_list("pk", flat=True)[:limit]))

    return _ask_project(read)


def _ask_project(read: Callable[[Any], T]) -> T | None:
    """Call ``read`` with the project's model or function. None if there is none, or it fails."""
    path = get_settings().tenant_names
    if path is None:
        return None
    try:
        with ExitStack() as savepoints:
            # With ATOMIC_REQUESTS, a database error would abort the request's transaction.
            for connection in connections.all(initialized_only=True):
                if connection.in_atomic_block:
                    savepoints.enter_context(transaction.atomic(using=connection.alias))
            return read(find_function("TENANT_NAMES", path))
    except Exception:
        # The admin is needed most when the project is broken, so it must keep working.
        logger.exception("PGJOBS['TENANT_NAMES'] failed. Showing tenant ids instead of names.")
        return None


def _is_model(source: Any) -> bool:
    return isinstance(source, type) and issubclass(source, models.Model)
