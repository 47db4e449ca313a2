"""Mute kinds of errors: no problem, until there are many more or the code has changed."""

from __future__ import annotations

from typing import Any, Final

from django.db import connections, transaction

from ..conf import get_settings
from ..store.monitoring.mutes import mute_error, unmute_error
from .actors import name_of, require
from .all_shards import on_all_shards
from .audit import record

MUTE_ERROR: Final = "django_pgjobs.mute_error"


@on_all_shards
def mute(actor: Any, fingerprint: str) -> None:
    """Keep a kind of error from being a problem of the site.

    It is one again in a new release, or when ten times as many jobs die of it in a day.

    Raises:
        PermissionRequired: the actor may not mute errors.
    """
    require(actor, MUTE_ERROR)
    settings = get_settings()
    with transaction.atomic(using=settings.database):
        mute_error(
            connections[settings.database],
            fingerprint,
            muted_by=name_of(actor),
            release=settings.current_release,
        )
        record(actor, "mute error", fingerprint)


@on_all_shards
def unmute(actor: Any, fingerprint: str) -> None:
    """Let a kind of error be a problem again.

    Raises:
        PermissionRequired: the actor may not mute errors.
    """
    require(actor, MUTE_ERROR)
    alias = get_settings().database
    with transaction.atomic(using=alias):
        if unmute_error(connections[alias], fingerprint):
            record(actor, "unmute error", fingerprint)
