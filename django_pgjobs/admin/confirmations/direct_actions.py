"""Admin actions that a script or a project's own form posts to a list, without a confirmation.

They take Django's ``action`` and ``_selected_action`` fields. The lists themselves do not offer
these actions: their buttons lead to confirmation pages.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from django.contrib import messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponseRedirect

from ...operations.access.actors import User, has_permission
from ...shards import on_shard
from ...utils.translation import gettext as _
from ..common.base import GuardedAdmin, is_valid_pk


class DirectAction(NamedTuple):
    """An action's permission, and a function that takes the user and the selected primary keys."""

    permission: str
    run: Callable[[User, list[Any]], object]


def for_each(operation: Callable[[User, Any], object]) -> Callable[[User, list[Any]], None]:
    """Return a function that calls an operation for each key, on all shards."""

    def run(user: User, keys: list[Any]) -> None:
        with on_shard(None):
            for key in keys:
                operation(user, key)

    return run


class DirectActionAdmin(GuardedAdmin):
    """A list that accepts direct actions. It must come first among the base classes."""

    @property
    def direct_actions(self) -> Mapping[str, DirectAction]:
        """The actions by name."""
        raise NotImplementedError

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Run the posted action on the selected rows that the user may see, or show the list."""
        action = self.direct_actions.get(request.POST.get("action", ""))
        if action is None:
            return super().changelist_view(request, extra_context)
        if not (
            self.has_view_permission(request) and has_permission(request.user, action.permission)
        ):
            raise PermissionDenied
        selected = request.POST.getlist(ACTION_CHECKBOX_NAME)
        if all(is_valid_pk(self.model, key) for key in selected):
            rows = self.get_queryset(request).filter(pk__in=selected)
            action.run(request.user, list(rows.values_list("pk", flat=True)))
        else:
            self.message_user(request, _("That selection is invalid."), messages.ERROR)
        return HttpResponseRedirect(request.get_full_path())
