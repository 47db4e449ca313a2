"""Reject a request that has several values for a field that takes one.

Django would use the last value, so ``tenant=7&tenant=`` would select the jobs of every tenant.
"""

from __future__ import annotations

from functools import wraps
from typing import Any, Final

from django.contrib import admin
from django.http import HttpRequest, HttpResponse, HttpResponseBadRequest
from django.utils.translation import gettext as _

from .shards import PARAMETER, View

#: What our pages read, besides model fields and job arguments. Other names are not checked,
#: because a project's subclass may add filters and actions that take several values.
SINGLE_FIELDS: Final = frozenset(
    {
        *(PARAMETER, "id", "action", "q", "after", "before", "period", "claim", "enabled__exact"),
        *("job", "queue", "tenant", "batch", "status", "fingerprint", "since", "until"),
        *("reason", "at", "pace", "rate", "stops", "to_job", "to_queue", "priority", "step"),
        *("key", "value", "what", "who", "resume", "all"),
        *("max_concurrent_jobs", "max_enqueue_per_minute", "priority_boost", "quota_weight"),
    }
)


def without_repeats(page: admin.ModelAdmin[Any], view: View) -> View:
    """Wrap a view so that it answers such a request with status 400 and the field's name."""

    @wraps(view)
    def checked(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        for name, values in (*request.GET.lists(), *request.POST.lists()):
            if len(set(values)) > 1 and _is_single(page, name):
                text = _("Send only one value for %(name)s.") % {"name": name[:100]}
                return HttpResponseBadRequest(text, content_type="text/plain; charset=utf-8")
        return view(request, *args, **kwargs)

    return checked


def _is_single(page: admin.ModelAdmin[Any], name: str) -> bool:
    if name == "id":
        # Bulk actions take the id of each selected job.
        return page.opts.model_name not in {"activejob", "completedjob"}
    if name == "action" and page.actions_on_bottom:
        # Both of Django's menus are sent.
        return False
    is_column = any(field.name == name for field in page.opts.fields)
    return is_column or name in SINGLE_FIELDS or name.startswith("arg-")
