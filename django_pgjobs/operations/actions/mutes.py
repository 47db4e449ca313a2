"""Mute error groups, so that they aren't reported as problems."""

from __future__ import annotations

from typing import Final

from django.db import connections, transaction

from ...conf import get_connection, get_settings
from ...handler.errors import fingerprint_and_older_forms
from ...store.monitoring.errors import mute_error, unmute_error
from ..access.actors import Actor, actor_name, require
from ..access.audit import record
from ..all_shards import on_all_shards
from .reasons import check_reason

MUTE_ERROR: Final = "django_pgjobs.mute_error"


@on_all_shards
def mute(actor: Actor, fingerprint: str, *, reason: str = "") -> None:
    """Stop reporting the errors with this fingerprint as a problem.

    They are reported again after a new release, or when ten times as many jobs die of them a day.

    Raises:
        PermissionRequired: the actor may not mute errors.
    """
    require(actor, MUTE_ERROR)
    check_reason(reason)
    settings = get_settings()
    with transaction.atomic(using=settings.database):
        release = settings.current_release
        mute_error(
            get_connection(),
            fingerprint,
            muted_by=actor_name(actor),
            release=release,
        )
        record(actor, "mute error", fingerprint, reason=reason)


@on_all_shards
def unmute(actor: Actor, fingerprint: str, *, reason: str = "") -> None:
    """Report the errors with this fingerprint as a problem again.

    Raises:
        PermissionRequired: the actor may not mute errors.
    """
    require(actor, MUTE_ERROR)
    check_reason(reason)
    alias = get_settings().database
    with transaction.atomic(using=alias):
        # Also remove the mutes of the broader fingerprints that older releases gave this error.
        # Any of them would keep it muted.
        for muted in fingerprint_and_older_forms(fingerprint):
            if unmute_error(connections[alias], muted):
                record(actor, "unmute error", muted, reason=reason)
