"""The base class of lists that use their own template instead of Django's change list."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.contrib import messages
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.text import capfirst
from django.utils.translation import gettext as _

from ..lazy import views
from .base import LinkedAdmin
from .links import admin_url


class ListPage(LinkedAdmin):
    """A list with its own template. Admin actions are posted to it as usual."""

    #: Extends ``pgjobs/page.html``.
    list_template: str

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> Any:
        """Show the list, or run an action."""
        if request.method == "POST":
            return super().changelist_view(request, extra_context)
        if not self.has_view_permission(request):
            raise PermissionDenied
        context = {
            "title": capfirst(self.opts.verbose_name_plural),
            "parents": (),
            **self.read(request),
            **(extra_context or {}),
        }
        response: HttpResponse = self.render(request, self.list_template, **context)
        return response

    def show_row(
        self,
        request: HttpRequest,
        object_id: str,
        template: str,
        read: Callable[[Any], dict[str, Any]],
    ) -> HttpResponse:
        """Show a row that can't be edited. ``read`` returns its context, including the title."""
        if request.method == "POST" or not self.has_view_permission(request):
            raise PermissionDenied
        row = self.get_object(request, unquote(object_id))
        if row is None:
            text = _("%(name)s no longer exists.") % {
                "name": views.markup.shorten(unquote(object_id))
            }
            self.message_user(request, text, messages.WARNING)
            return HttpResponseRedirect(admin_url(request, self.opts.model_name))
        if not self.has_view_permission(request, row):
            raise PermissionDenied
        return self.render(request, template, **read(row))

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the template context."""
        raise NotImplementedError
