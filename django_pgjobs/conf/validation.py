"""Validation of the PGJOBS setting. Each check raises ``ImproperlyConfigured``."""

from __future__ import annotations

import dataclasses
import logging
import re
from collections.abc import Mapping
from datetime import timedelta
from email.utils import parseaddr
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from django.core.exceptions import ImproperlyConfigured

from ..parsing import short_repr

if TYPE_CHECKING:
    from .default_settings import PgJobsSettings

#: Valid queue names: up to 63 letters, digits, ``_``, ``.``, ``:`` and ``-``.
QUEUE_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:-]{0,62}")

#: The same rule in words, for error messages.
QUEUE_NAME_RULE: Final = (
    "1 to 63 letters, digits, '_', '.', ':' or '-', starting with a letter or digit"
)

#: Upper bound of ``max_attempts``.
MAX_ATTEMPTS: Final = 10_000

#: Longer than any sensible duration, and short enough to be added to any timestamp.
LONGEST_DURATION: Final = timedelta(days=36_525)

#: Valid values of ``keep_logs``.
LOGS_KEPT: Final = ("failed", "all", "none")

MAX_RELEASE_LENGTH: Final = 200

#: The shortest retention. After an outage, a worker checks the history to see whether its outcomes
#: were recorded, so the rows must still be there.
_MIN_RETENTION: Final = timedelta(hours=1)

#: The longest OUTAGE_TOLERANCE. It must stay below the ten minutes for which a handler's steps
#: wait for the database. The outcome may then wait another ten minutes, and 5 + 10 minutes must
#: stay within the shortest retention.
_MAX_OUTAGE_TOLERANCE: Final = timedelta(minutes=5)

_MAX_OWNER_BYTES: Final = 63

_MAX_ENVIRONMENT_LENGTH: Final = 200

#: Numbers that are not listed must fit a PostgreSQL integer.
_MAXIMUMS: Final = {
    "default_max_attempts": MAX_ATTEMPTS,
    "default_quota_weight": 1000,
    "process_max_memory_bytes": 2**63 - 1,
}
_MAX_INTEGER: Final = 2**31 - 1

_ZERO_ALLOWED: Final = frozenset({"shutdown_timeout", "history_retention", "backoff_base"})

#: For each annotation, the type and how to describe it.
_TYPES: Final[dict[str, tuple[type[Any], str]]] = {
    "bool": (bool, "True or False"),
    "int": (int, "an integer"),
    "str": (str, "a string"),
    "timedelta": (timedelta, "a timedelta, such as timedelta(seconds=30)"),
}

logger: Final = logging.getLogger("django_pgjobs")

_ADDRESS: Final = re.compile(r"[^@\s,;]+@[^@\s,;]+")

_SHORTEST_ALERT_INTERVAL: Final = timedelta(milliseconds=100)
_LONGEST_ALERT_INTERVAL: Final = timedelta(hours=1)


def check_fields(values: PgJobsSettings) -> None:
    """Check the type of each scalar setting, and the range of each number and duration."""
    for field in dataclasses.fields(values):
        value = getattr(values, field.name)
        annotation = str(field.type)
        kind = annotation.removesuffix(" | None")
        if kind not in _TYPES or (value is None and kind != annotation):
            continue
        expected, description = _TYPES[kind]
        # bool is a subclass of int, so also reject True and False where a number is expected.
        is_misplaced_bool = isinstance(value, bool) and expected is not bool
        if not isinstance(value, expected) or is_misplaced_bool:
            raise _invalid(field.name, description, value)
        if expected is int:
            _check_range(field.name, value, 0, _MAXIMUMS.get(field.name, _MAX_INTEGER))
        elif expected is timedelta:
            _check_range(field.name, value, timedelta(0), LONGEST_DURATION)


def check_values(values: PgJobsSettings) -> None:
    """Check everything else: collections, choices, names, and settings that go together."""
    _check_list("job_modules", values.job_modules, of="dotted paths")
    _check_list("middleware", values.middleware, of="dotted paths")
    _check_list("meta_processors", values.meta_processors, of="dotted paths")
    _check_list("celery_queues", values.celery_queues, of="queue names")
    _check_list("slow_limits", values.slow_limits, of="limit names")
    _check_list("expected_cancellations", values.expected_cancellations, of="job names")
    _check_list("expected_waits", values.expected_waits, of="job names")
    _check_list("alert_emails", values.alert_emails, of="email addresses")
    _check_list("email_required_attributes", values.email_required_attributes, of="patterns")
    _check_sensitive(values)
    if not isinstance(values.email_options, Mapping | None):
        raise _invalid("EMAIL_OPTIONS", "a dict of job options", values.email_options)
    _check_retentions("queue_retention", values.queue_retention, values.history_retention)
    _check_retentions("job_retention", values.job_retention, values.history_retention)
    _check_success_retention(values.success_retention, values.history_retention)
    _check_strings(values)
    _check_environment(values)
    _check_combinations(values)
    if (tolerance := values.outage_tolerance) and tolerance > _MAX_OUTAGE_TOLERANCE:
        raise _invalid("outage_tolerance", "at most five minutes, or None", tolerance)
    if (memory := values.process_max_memory_bytes) and memory < 2**20:
        logger.warning(
            "PGJOBS['PROCESS_MAX_MEMORY_BYTES'] is only %d bytes, so each job gets a new process. "
            "Add a unit, as in '512 MB'.",
            memory,
        )


def _invalid(name: str, expected: str, value: object) -> ImproperlyConfigured:
    return ImproperlyConfigured(
        f"PGJOBS[{name.upper()!r}] must be {expected}, not {short_repr(value)}."
    )


def _check_range(name: str, value: Any, zero: int | timedelta, maximum: int | timedelta) -> None:
    if value < zero or (value == zero and name not in _ZERO_ALLOWED):
        expected = "zero or more" if name in _ZERO_ALLOWED else "greater than zero"
        raise _invalid(name, expected, value)
    if value > maximum:
        limit = f"{maximum.days} days" if isinstance(maximum, timedelta) else maximum
        raise _invalid(name, f"at most {limit}", value)


def _check_list(name: str, entries: object, *, of: str) -> None:
    if not (isinstance(entries, tuple) and all(isinstance(entry, str) for entry in entries)):
        # reading.py has turned the project's list into a tuple. Show it as a list again.
        shown = list(entries) if isinstance(entries, tuple) else entries
        raise _invalid(name, f"a list of {of}", shown)


def _check_sensitive(values: PgJobsSettings) -> None:
    """Check settings whose values must not appear in errors: they may be keys or passwords."""
    keys = values.encryption_keys
    if not (isinstance(keys, tuple) and all(isinstance(key, str) for key in keys)):
        raise ImproperlyConfigured("PGJOBS['ENCRYPTION_KEYS'] must be a list of keys (strings).")
    if not isinstance(values.outbox, Mapping | None):
        raise ImproperlyConfigured("PGJOBS['OUTBOX'] must be a dict of targets, by name.")
    if not isinstance(values.shards, Mapping | None):
        raise ImproperlyConfigured(
            "PGJOBS['SHARDS'] must be a dict such as {'eu': {'NUMBER': 1}}."
        )


def _check_retentions(setting: str, retentions: object, overall: timedelta | None) -> None:
    if not isinstance(retentions, Mapping | None):
        raise _invalid(setting, "a dict that maps names to timedeltas", retentions)
    for name, time in (retentions or {}).items():
        if not (isinstance(name, str) and _is_retention(time, overall)):
            raise ImproperlyConfigured(
                f"PGJOBS[{setting.upper()!r}] has the invalid entry {name!r}: {time!r}. Each key "
                "must be a name, and each value a timedelta between one hour and "
                "PGJOBS['HISTORY_RETENTION']."
            )


def _check_success_retention(retention: object, overall: timedelta | None) -> None:
    if isinstance(retention, Mapping | None):
        _check_retentions("success_retention", retention, overall)
    elif not _is_retention(retention, overall):
        expected = (
            "a timedelta between one hour and PGJOBS['HISTORY_RETENTION'], or a dict of them"
        )
        raise _invalid("success_retention", expected, retention)


def _is_retention(time: object, overall: timedelta | None) -> bool:
    longest = LONGEST_DURATION if overall is None else overall
    return isinstance(time, timedelta) and _MIN_RETENTION <= time <= longest


def _check_strings(values: PgJobsSettings) -> None:
    if not all(part for path in values.job_modules for part in path.split(".")):
        raise _invalid("job_modules", "a list of absolute dotted paths", list(values.job_modules))
    if values.secrets not in {"warn", "refuse", "allow"}:
        raise _invalid("secrets", "'warn', 'refuse' or 'allow'", values.secrets)
    if values.tracing not in {None, "parent", "link"}:
        raise _invalid("tracing", "'parent', 'link' or None", values.tracing)
    if values.keep_logs not in LOGS_KEPT:
        raise _invalid("keep_logs", "'failed', 'all' or 'none'", values.keep_logs)
    if not QUEUE_NAME.fullmatch(values.default_queue):
        raise _invalid("default_queue", QUEUE_NAME_RULE, values.default_queue)
    owner = values.schedule_owner
    release = values.release
    if not 1 <= len(owner.encode()) <= _MAX_OWNER_BYTES:
        raise _invalid("schedule_owner", f"a string of 1 to {_MAX_OWNER_BYTES} bytes", owner)
    if len(release) > MAX_RELEASE_LENGTH or not release.isprintable():
        raise _invalid("release", f"at most {MAX_RELEASE_LENGTH} printable characters", release)


def _check_environment(values: PgJobsSettings) -> None:
    if len(values.environment) > _MAX_ENVIRONMENT_LENGTH or not values.environment.isprintable():
        rule = f"at most {_MAX_ENVIRONMENT_LENGTH} printable characters"
        raise _invalid("environment", rule, values.environment)


def _check_combinations(values: PgJobsSettings) -> None:
    if values.celery_queues and values.celery_app is None:
        raise ImproperlyConfigured(
            "PGJOBS['CELERY_QUEUES'] requires PGJOBS['CELERY_APP'], the dotted path of your "
            "Celery app, such as 'shop.celery.app'."
        )
    if values.heartbeat_interval * 3 > values.lease_duration:
        raise ImproperlyConfigured(
            f"PGJOBS['HEARTBEAT_INTERVAL'] ({values.heartbeat_interval}) must be at most a "
            f"third of PGJOBS['LEASE_DURATION'] ({values.lease_duration}), so that a lease "
            "survives two missed heartbeats."
        )
    if values.listen_database is not None and not values.listen:
        raise ImproperlyConfigured(
            "PGJOBS['LISTEN_DATABASE'] is set, but PGJOBS['LISTEN'] is False. Remove one of them."
        )


def check_alerts(values: PgJobsSettings) -> None:
    """Raise ``ImproperlyConfigured`` for an address, a URL or an interval that can't work."""
    if not all(map(_is_address, values.alert_emails)):
        raise ImproperlyConfigured(
            "PGJOBS['ALERT_EMAILS'] must be a list of email addresses, such as "
            f"['ops@example.com'], not {values.alert_emails!r}."
        )
    # Only warnings, because a site that has started with such a value must keep starting.
    if any("mailto:" in address.lower() for address in values.alert_emails):
        logger.warning("PGJOBS['ALERT_EMAILS'] takes plain addresses. Remove 'mailto:'.")
    if any(re.search(r"@\S+\s+#", address) for address in values.alert_emails):
        logger.warning("PGJOBS['ALERT_EMAILS'] takes plain addresses. Remove the # comment.")
    for key, url in (
        ("ALERT_WEBHOOK_URL", values.alert_webhook_url),
        ("ALERT_HEARTBEAT_URL", values.alert_heartbeat_url),
        ("ALERT_ADMIN_URL", values.alert_admin_url),
    ):
        if re.search("[,;|]https?://", str(url)):
            logger.warning("PGJOBS[%r] seems to list several URLs, but is read as one.", key)
        if url and not _is_url(url):
            # The error doesn't quote the URL, because it is a secret.
            raise ImproperlyConfigured(
                f"PGJOBS[{key!r}] must be one ASCII URL that starts with https:// or http://, "
                "without spaces, a user name or a password."
            )
    if not _SHORTEST_ALERT_INTERVAL <= values.alert_interval <= _LONGEST_ALERT_INTERVAL:
        raise ImproperlyConfigured(
            "PGJOBS['ALERT_INTERVAL'] must be between 0.1 seconds and an hour, not "
            f"{values.alert_interval}."
        )


def _is_address(text: str) -> bool:
    return text.isprintable() and bool(_ADDRESS.fullmatch(parseaddr(text)[1]))


def _is_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        has_host = parts.hostname and parts.port != 0 and "@" not in parts.netloc
    except ValueError:
        return False
    return bool(has_host and parts.scheme in {"http", "https"} and re.fullmatch("[!-~]+", url))
