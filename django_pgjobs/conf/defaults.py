"""Versioned defaults: the values that ``PGJOBS["DEFAULTS"]`` gives to other settings.

A release must not change how an existing project behaves, so better defaults are opt-in. With
``"DEFAULTS": "0.8"``, a project gets those of 0.8 and of all earlier releases. A setting that the
project sets itself always wins.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import timedelta
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured

from ..parsing import short_repr

_SINCE_0_4: Final[Mapping[str, Any]] = {
    "default_max_attempts": 25,
    "backoff_cap": timedelta(hours=1),
    "inherit_tenant": True,
    "keep_logs": "all",
    "keep_language": "jobs",
    "follow_cpu_limit": True,
    "health_always_exits": False,
}

_SINCE_0_7: Final[Mapping[str, Any]] = {
    "default_timeout": timedelta(hours=1),
    "progress_extends_timeout": True,
    "shutdown_timeout": timedelta(seconds=15),
    "exact_outcomes": True,
    "retry_after_expiry": False,
    "full_replace": True,
    "unique_next_run": True,
    "sql_declared_options": True,
    "serve_celery_queues": False,
    "encrypt_results": True,
    "inherit_tags": True,
    "require_selection": True,
    "require_grants": True,
    "fair_names": True,
}

_SINCE_0_8: Final[Mapping[str, Any]] = {
    "read_from_primary": True,
    "isolate_commands": True,
    "webhook_max_event_age": timedelta(days=3),
    "detect_bulk_email": True,
}

_SINCE_0_10: Final[Mapping[str, Any]] = {
    "strict_erasure_lists": True,
    "exact_types": True,
    "webhook_breaker_per_url": True,
}

_SINCE_0_12: Final[Mapping[str, Any]] = {
    "refuse_none_filters": True,
    "follow_memory_limit": True,
    "alert_admins": True,
    "holds_fail_health": False,
}

_SINCE_0_13: Final[Mapping[str, Any]] = {
    "wait_for_rate_limits": True,
    "protect_shares": True,
    "isolate_failures": True,
    "refuse_encrypted_filters": True,
}

_SINCE_0_14: Final[Mapping[str, Any]] = {
    "strict_steps": True,
    "strict_schedules": True,
    "outage_tolerance": timedelta(minutes=5),
}

#: What each minor release adds. A released entry never changes: better values go into a new one.
_CHANGES: Final[Mapping[str, Mapping[str, Any]]] = {
    "0.1": {},
    "0.2": {},
    "0.3": {},
    "0.4": _SINCE_0_4,
    "0.5": {},
    "0.6": {},
    "0.7": _SINCE_0_7,
    "0.8": _SINCE_0_8,
    "0.9": {},
    "0.10": _SINCE_0_10,
    "0.11": {},
    "0.12": _SINCE_0_12,
    "0.13": _SINCE_0_13,
    "0.14": _SINCE_0_14,
}

_RELEASES_WITH_CHANGES: Final = [version for version, changes in _CHANGES.items() if changes]

NEWEST: Final = _RELEASES_WITH_CHANGES[-1]


def is_at_least(version: str | None, release: str) -> bool:
    """Return whether a valid ``DEFAULTS`` is that release or a later one."""
    releases = list(_CHANGES)
    return version in releases[releases.index(release) :]


def versioned_defaults(version: object) -> Mapping[str, Any]:
    """Return a version's values by field name, or raise ``ImproperlyConfigured``."""
    if version is None:
        return {}
    values: dict[str, Any] = {}
    for release, changes in _CHANGES.items():
        values |= changes
        if release == version:
            return values
    raise ImproperlyConfigured(
        "PGJOBS['DEFAULTS'] must be a string with a released minor version, such as "
        f"{' or '.join(map(repr, _RELEASES_WITH_CHANGES))}, not {short_repr(version)}."
    )
