"""The base class of lists that use their own template instead of Django's change list."""

from __future__ import annotations

from typing import Any

from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse
from django.utils.text import capfirst

from .base import LinkedAdmin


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

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the template context."""
        raise NotImplementedError
