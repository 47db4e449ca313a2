"""The actor of an operation: its type, its permissions, and its name in the audit log."""

from __future__ import annotations

import re
from typing import Final, Protocol, TypeAlias

from ...exceptions import OperationError, PermissionRequired
from ...utils.translation import gettext as _
from .system_actors import SystemActor
from .tenants import tenant_scope


class User(Protocol):
    """What operations need from a user. ``request.user`` always qualifies."""

    def get_username(self) -> str:
        """Return the name to record in the audit log."""

    def has_perm(self, permission: str, /) -> bool:
        """Return whether the user has a permission."""


#: Who performs an operation. None stands for the project's own code, which may do everything.
Actor: TypeAlias = User | SystemActor | None

#: The permissions that apply per tenant, by the last word of their name, such as "job" in
#: "cancel_job". All others affect every tenant.
_PER_TENANT: Final = frozenset(
    {
        "job",
        "payload",
        "schedule",
        "activejob",
        "completedjob",
        "jobattempt",
        "auditentry",
        "cronschedule",
        "quota",
        "tenantconfig",
    }
)

#: The name that is stored when there is no user.
_SYSTEM: Final = "the system"

#: Finds ``_SYSTEM`` in the error message of a job that code has cancelled or force stopped.
_SYSTEM_IN_MESSAGE: Final = re.compile(rf"^(Cancelled|Force stopped) by {_SYSTEM}(?=[.:])")


def has_permission(actor: Actor, permission: str) -> bool:
    """Return whether the actor has a permission, such as ``django_pgjobs.cancel_job``.

    A user who is limited to some tenants can't view or change what all tenants share, such as a
    queue, even with the permission.
    """
    if actor is None:
        return True
    return bool(actor.has_perm(permission)) and is_in_tenant_scope(actor, permission)


def is_in_tenant_scope(actor: Actor, permission: str) -> bool:
    """Return whether the permission applies per tenant, or the actor can access all tenants."""
    return permission.rpartition("_")[2] in _PER_TENANT or tenant_scope(actor) is None


def require(actor: Actor, permission: str) -> None:
    """Check that the actor has a permission.

    Raises:
        PermissionRequired: the user lacks it, or it affects all tenants and they are limited to
            some.
    """
    if not (actor is None or hasattr(actor, "has_perm")):
        raise OperationError(f"The acting user must be a user object, not {actor!r}.")
    if actor is None or has_permission(actor, permission):
        return
    user = f"User {name!r}" if (name := actor_name(actor)) else "An anonymous user"
    if actor.has_perm(permission):
        text = f"{user} is limited to some tenants, but {permission} affects them all."
    else:
        text = f"{user} lacks the permission {permission}."
    raise PermissionRequired(text, permission=permission)


def actor_name(actor: Actor) -> str:
    """Return the actor's name as it is stored in the audit log and on jobs."""
    return str(actor.get_username()) if actor is not None else _SYSTEM


def display_actor_name(name: str) -> str:
    """Return a stored actor name for display. Usernames are returned unchanged."""
    # Translators: stands in for a username, as in "Paused by application code".
    return _("application code") if name == _SYSTEM else name


def display_message(message: str | None) -> str:
    """Return a job's stored error message for display. Like any such message, it is in English."""
    return _SYSTEM_IN_MESSAGE.sub(r"\1 by application code", message or "")
