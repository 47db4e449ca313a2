"""System checks for setups in which enqueueing an email fails.

A library may hide that error: Django's password reset only logs it. So these warn in advance.
"""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import django
from django.conf import settings
from django.core.checks import CheckMessage, Tags, Warning, register
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections
from django.utils.module_loading import import_string

from ..conf import first_shard, get_settings, get_shards, has_valid_settings


@register()
def check_mail_shards(**kwargs: Any) -> list[CheckMessage]:
    """Warn if each request has a transaction, but not on a shard that gets mail."""
    shards = get_shards() if has_valid_settings() and get_settings().shards else {}
    atomic_aliases = [
        alias
        for alias in (*shards, DEFAULT_DB_ALIAS)
        if connections.settings.get(alias, {}).get("ATOMIC_REQUESTS")
    ]
    if not (shards and atomic_aliases):
        return []
    return [
        Warning(
            f"DATABASES[{atomic_aliases[0]!r}] has ATOMIC_REQUESTS, but email goes to the shard "
            f"{alias!r}. Sending it from a view raises EnqueueError, so a password reset is lost.",
            hint="Pin the mail queue: list it in the QUEUES of a shard that has ATOMIC_REQUESTS. "
            "Mail is then refused in a transaction that is only on another shard, such as that of "
            f"an atomic job. Or set ATOMIC_REQUESTS on {alias!r} too, but then an outage of that "
            "shard takes down every page.",
            id="pgjobs.W050",
        )
        for alias in _list_mail_shards()
        if alias not in atomic_aliases and _uses_our_mail_backend()
    ]


@register(Tags.database, deploy=True)
def check_mail_tenant(databases: Sequence[str] | None = None, **kwargs: Any) -> list[CheckMessage]:
    """Warn if row-level security limits this role to a tenant that mail doesn't get."""
    # Imported late, because this check only queries a database with --database.
    from ..store.monitoring.server import list_hidden_tables  # noqa: PLC0415

    if not has_valid_settings() or get_settings().current_tenant is not None:
        return []
    return [
        Warning(
            f"Row-level security limits DATABASES[{alias!r}] to one tenant's jobs, but email gets "
            "no tenant. The policy refuses it, so a password reset is lost.",
            hint="Set PGJOBS['CURRENT_TENANT'] to a function that returns the request's tenant.",
            id="pgjobs.W051",
        )
        for alias in databases or ()
        if alias in get_shards()
        and connections[alias].vendor == "postgresql"
        and list_hidden_tables(connections[alias], ["jobs_active"])
        and _uses_our_mail_backend()
    ]


def _list_mail_shards() -> list[str]:
    """Return the shards that can get an email whose sender passes no options."""
    conf = get_settings()
    shards = get_shards()
    options = conf.email_options or {}
    queue = options.get("queue", conf.email_queue) or conf.default_queue
    if pinned := [alias for alias, shard in shards.items() if queue in shard.queues]:
        return pinned
    if conf.current_tenant is None:
        return [first_shard()]
    # The routing function isn't called, because it may run a query.
    return [
        alias
        for alias, shard in shards.items()
        if alias == first_shard() or shard.tenants or conf.shard_of_tenant
    ]


def _uses_our_mail_backend() -> bool:
    """Return whether the project uses our backend or a subclass. This imports its backends."""
    mailers = getattr(settings, "MAILERS", None)
    if django.VERSION >= (6, 1) and mailers is not None:
        paths = [mailer["BACKEND"] for mailer in mailers.values() if "BACKEND" in mailer]
    else:
        # Django 6.1 warns of reading it, even in a project that doesn't set it.
        with warnings.catch_warnings(action="ignore"):
            paths = [settings.EMAIL_BACKEND]
    for path in paths:
        # The first email reports a backend that can't be imported.
        with suppress(ImportError, ImproperlyConfigured):
            if hasattr(import_string(path), "create_real_backend"):
                return True
    return False
