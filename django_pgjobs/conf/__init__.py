"""Load and cache the PGJOBS setting."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from functools import cache
from itertools import combinations
from typing import Any, Final
from uuid import UUID

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.module_loading import import_string

from ..parsing import ParseError, parse_integer, parse_list, short_repr
from ..parsing.suggestions import suggest
from ..parsing.tenants import parse_tenant
from .default_settings import PgJobsSettings
from .django_tenants import with_schema_defaults
from .validation import LOGS_KEPT, LONGEST_DURATION, MAX_ATTEMPTS, QUEUE_NAME, QUEUE_NAME_RULE

__all__ = [
    "LOGS_KEPT",
    "LONGEST_DURATION",
    "MAX_ATTEMPTS",
    "MAX_SHARDS",
    "QUEUE_NAME",
    "QUEUE_NAME_RULE",
    "PgJobsSettings",
    "Shard",
    "chosen_shard",
    "find_function",
    "first_shard",
    "get_connection",
    "get_settings",
    "get_shards",
    "has_concurrency_key",
    "has_valid_settings",
    "is_set",
]


#: Shard numbers must be below this, because they are the last two digits of an id.
MAX_SHARDS: Final = 100

#: The database alias selected by ``shards.on_shard``.
chosen_shard: Final[ContextVar[str | None]] = ContextVar("pgjobs_shard", default=None)

_SHARD_KEYS: Final = ("NUMBER", "TENANTS", "QUEUES", "LISTEN_DATABASE")


@dataclasses.dataclass(frozen=True, slots=True)
class Shard:
    """A database that holds job tables.

    Attributes:
        settings: the project's settings, with this shard as ``database``.
        number: the last two digits of the ids that it generates.
        tenants: the tenants whose jobs it receives.
        queues: the queues whose jobs it receives, regardless of tenant.
    """

    settings: PgJobsSettings
    number: int = 0
    tenants: frozenset[int] = frozenset()
    queues: frozenset[str] = frozenset()


def get_settings() -> PgJobsSettings:
    """Return the settings. Inside ``shards.on_shard``, ``database`` is the selected shard.

    Raises:
        ImproperlyConfigured: PGJOBS has an unknown key or an invalid value.
    """
    return _settings_for_shard(chosen_shard.get())


def get_connection() -> BaseDatabaseWrapper:
    """Return Django's connection to the job tables; inside ``on_shard``, to that shard."""
    return connections[get_settings().database]


def has_valid_settings() -> bool:
    """Return whether PGJOBS can be read. If not, one system check says why, and others skip."""
    try:
        get_shards()
    except ImproperlyConfigured:
        return False
    return True


def has_concurrency_key() -> bool:
    """Return whether PGJOBS has the key CONCURRENCY. Unlike in ``is_set``, even None counts."""
    return "CONCURRENCY" in getattr(settings, "PGJOBS", {})


def is_set(key: str) -> bool:
    """Return whether a key of PGJOBS has a value other than None or blank text."""
    value = getattr(settings, "PGJOBS", {}).get(key)
    return value is not None and bool(str(value).strip())


def first_shard() -> str:
    """Return the alias in ``PGJOBS["DATABASE"]``, whichever shard is selected."""
    return next(iter(get_shards()))


@cache
def _settings_for_shard(alias: str | None) -> PgJobsSettings:
    return get_shards()[alias or first_shard()].settings


@cache
def get_shards() -> Mapping[str, Shard]:
    """Return the job databases by alias, ``PGJOBS["DATABASE"]`` first. Most projects have one."""
    given = getattr(settings, "PGJOBS", {})
    project = with_schema_defaults(PgJobsSettings.from_mapping(given), given)
    if project.shard_of_tenant and not project.shards:
        raise ImproperlyConfigured("PGJOBS['SHARD_OF_TENANT'] requires PGJOBS['SHARDS'].")
    shards = {project.database: Shard(project)}
    for alias, config in (project.shards or {}).items():
        shards[alias] = _read_shard(project, alias, config)
    for (first, shard), (second, other) in combinations(shards.items(), 2):
        for key, common in (
            ("NUMBER", {shard.number} & {other.number}),
            ("TENANTS", shard.tenants & other.tenants),
            ("QUEUES", shard.queues & other.queues),
        ):
            if common:
                raise ImproperlyConfigured(
                    f"The shards {first!r} and {second!r} both have {min(common)!r} in {key}. "
                    "Each value can belong to only one shard."
                )
    return shards


def _read_shard(project: PgJobsSettings, alias: str, config: Mapping[str, Any]) -> Shard:
    """Validate one entry of ``PGJOBS["SHARDS"]``, and return it as a Shard."""
    name = f"PGJOBS['SHARDS'][{alias!r}]"
    if not isinstance(config, Mapping):
        raise ImproperlyConfigured(
            f"{name} must be a dict with a 'NUMBER', not {short_repr(config)}."
        )
    if unknown_keys := config.keys() - _SHARD_KEYS:
        key = next(iter(unknown_keys))
        hint = suggest(str(key).upper(), _SHARD_KEYS)
        raise ImproperlyConfigured(f"{name} has the unknown key {key!r}. {hint}")
    try:
        config = _parse_text_values(config)
    except ParseError as error:
        raise ImproperlyConfigured(f"{name}: {error}") from None
    is_first = alias == project.database
    number = config.get("NUMBER", 0)
    valid_numbers = [0] if is_first else range(1, MAX_SHARDS)
    if type(number) is not int or number not in valid_numbers:
        raise ImproperlyConfigured(
            f"{name}['NUMBER'] must be 0 for PGJOBS['DATABASE'], and from 1 to {MAX_SHARDS - 1} "
            f"for other shards, not {config.get('NUMBER')!r}."
        )
    tenants = _read_set(name, config, "TENANTS", int)
    queues = _read_set(name, config, "QUEUES", str)
    listen = config.get("LISTEN_DATABASE", project.listen_database if is_first else None)
    shard_settings = dataclasses.replace(project, database=alias, listen_database=listen)
    return Shard(shard_settings, number, tenants, queues)


def _read_set(name: str, config: Mapping[str, Any], key: str, kind: type) -> frozenset[Any]:
    """Return the values of a shard's key, which must all be of the type ``kind``."""
    values = config.get(key, ())
    is_list = isinstance(values, list | tuple | set | frozenset | range)
    if not (is_list and all(type(value) is kind for value in values)):
        raise ImproperlyConfigured(
            f"{name}[{key!r}] must be a list of {kind.__name__}, not {short_repr(values)}."
        )
    return frozenset(values)


def _parse_text_values(shard: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the values of a shard that come from environment variables."""
    values = {
        key: value.strip() if isinstance(value, str) else value for key, value in shard.items()
    }
    values = {key: value for key, value in values.items() if value != ""}
    if isinstance(values.get("NUMBER"), str):
        values["NUMBER"] = parse_integer(values["NUMBER"])
    for key, read in (("TENANTS", parse_tenant), ("QUEUES", str)):
        entries = values.get(key) or ()
        is_list = isinstance(entries, list | tuple | set)
        if is_list and any(isinstance(entry, UUID) for entry in entries):
            # Turn UUID objects into text, so that they are read below like UUIDs from a variable.
            entries = [*map(str, entries)]
        may_be_text = isinstance(entries, str | list | tuple)
        if may_be_text and all(isinstance(entry, str) for entry in entries):
            values[key] = [read(entry) for entry in parse_list(entries, spaces=True)]
    return values


@cache
def find_function(key: str, path: str) -> Callable[..., Any]:
    """Import the function that ``PGJOBS[key]`` refers to, or raise ``ImproperlyConfigured``."""
    try:
        function: Callable[..., Any] = import_string(path)
    except ImportError as error:
        raise ImproperlyConfigured(
            f"PGJOBS[{key!r}] refers to {path!r}, which cannot be imported: {error}"
        ) from error
    if not callable(function):
        raise ImproperlyConfigured(
            f"PGJOBS[{key!r}] refers to {path!r}, which is not callable: {function!r}."
        )
    return function


def _clear_cache(*, setting: str, **kwargs: Any) -> None:
    if setting == "PGJOBS":
        get_shards.cache_clear()
        _settings_for_shard.cache_clear()


setting_changed.connect(_clear_cache, dispatch_uid="django_pgjobs.conf")
