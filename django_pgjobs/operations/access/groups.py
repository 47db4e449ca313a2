"""Predefined auth groups: job viewers, job operators and job administrators."""

from __future__ import annotations

from typing import Final

from django.contrib.auth.models import Group, Permission
from django.db.models import Q

_APP: Final = Q(content_type__app_label="django_pgjobs")

_VIEWER: Final = _APP & Q(codename__startswith="view_") & ~Q(codename="view_payload")

#: For administrators only: configuration changes, deleting jobs, and the actions that
#: let a user run any job or answer for a person.
_RESERVED: Final = Q(codename__regex="^(add|change|delete|purge|enqueue|move|message)_")

#: The permissions of each group, by group name.
GROUPS: Final = {
    "Job viewers": _VIEWER,
    "Job operators": _APP & ~_RESERVED,
    "Job administrators": _APP,
}


def make_groups() -> dict[str, int]:
    """Create the groups and add any missing permissions, without removing others.

    Returns:
        The number of permissions added, by group name.
    """
    added = {}
    for name, condition in GROUPS.items():
        group, _ = Group.objects.get_or_create(name=name)
        missing = Permission.objects.filter(condition).exclude(group=group)
        added[name] = len(missing)
        group.permissions.add(*missing)
    return added
