"""The answer to a request for a row that has gone."""

from __future__ import annotations

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.text import capfirst

from ...utils.translation import gettext as _
from .base import ExtraPagesAdmin
from .links import admin_url
from .markup import shorten


def redirect_from_missing(page: ExtraPagesAdmin, request: HttpRequest, key: str) -> HttpResponse:
    """Lead to the list, and say that a row is gone. One that the user may not see is gone too."""
    name = f"{capfirst(page.opts.verbose_name)} {shorten(key)}"
    page.message_user(request, _("%(name)s no longer exists.") % {"name": name}, messages.WARNING)
    return HttpResponseRedirect(admin_url(request, page.opts.model_name))
