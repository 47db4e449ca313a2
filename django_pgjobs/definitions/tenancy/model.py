"""The project's tenant model in ``PGJOBS["TENANT_NAMES"]``, and the keys of its rows by id.

A tenant's *key* is its primary key. Its *id* is the number that jobs store: the key itself if that
is an integer, and otherwise its hash. A hash can't be reversed, so this module reads all keys and
hashes them.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache
from typing import Any, Final

from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.db import models

from ...conf import find_function
from ...parsing.tenants import tenant_number

#: The most keys that are read from the model.
_KEYS_AT_MOST: Final = 100_000

_HASHED: Final = (models.UUIDField, models.CharField, models.TextField)

#: For each model whose primary keys are hashed, the key of each id. An id's key never changes.
_keys: Final[dict[object, dict[int, Any]]] = {}


def find_name_source(path: str) -> Any:
    """Return the model or function at a dotted path, or else the model with that label.

    Raises:
        ImproperlyConfigured: there is neither.
    """
    try:
        return find_function("TENANT_NAMES", path)
    except ImproperlyConfigured as error:
        if path.count(".") != 1:
            raise
        try:
            return apps.get_model(path)
        except LookupError as missing:
            raise ImproperlyConfigured(f"{error}. {missing}") from error


def is_model(source: Any) -> bool:
    """Return whether the result of ``find_name_source`` is a model."""
    return isinstance(source, type) and issubclass(source, models.Model)


def is_hashed(model: Any) -> bool:
    """Return whether the ids of a model's tenants are hashes of their primary keys."""
    return isinstance(model._meta.pk.get_col("").output_field, _HASHED)


def find_keys(model: Any, ids: Collection[int], *, now: float) -> dict[int, Any]:
    """Return the primary keys of some tenants, with at most one query. ``now`` is in seconds."""
    if not is_hashed(model):
        return {tenant: tenant for tenant in ids}
    keys = _keys.get(model, {})
    missing = _missing_ids(model, now // 60)
    # Read all keys again for an id that is new to us, unless it was just found to have no row.
    unknown = {tenant for tenant in ids if tenant not in keys and tenant not in missing}
    if unknown:
        keys = read_keys(model)
        missing.update(unknown - keys.keys())
    return {tenant: keys[tenant] for tenant in ids if tenant in keys}


@lru_cache(1)
def _missing_ids(model: Any, minute: float) -> set[int]:
    """Return the set in which the caller collects the ids that had no row in this minute.

    The cache starts a new set each minute, so a deleted tenant costs one query a minute.
    """
    return set()


def read_keys(model: Any) -> dict[int, Any]:
    """Read the primary keys of a model whose keys are hashed, by id."""
    keys = model._default_manager.order_by().values_list("pk", flat=True)[:_KEYS_AT_MOST]
    _keys[model] = {tenant_number(key): key for key in keys if key}
    return _keys[model]
