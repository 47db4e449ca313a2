"""Template tags and filters of the admin pages."""

from __future__ import annotations

from operator import attrgetter
from typing import Any, Final

import django
from django import template

from ...monitoring.durations import duration
from ...monitoring.jobs.holds import translate_breaker_reason
from ...monitoring.tenant_keys import read_tenant_labels
from ...operations.access.actors import display_actor_name
from ...operations.tenant_names import format_tenant, replace_hashed_ids
from ...utils.translation import gettext as _
from ..audit.labels import describe_entry, reason_to_stop
from ..jobs.search import prefixed
from ..overview.page import overview
from . import markup
from .base import may_see_payloads
from .links import admin_url, overview_url, without_forbidden_links
from .nonces import nonce_attribute, with_form_tokens
from .shards import shard_links
from .tabs import tenant_url, visible_tabs
from .tenancy import shows_tenants

register = template.Library()

register.filter("actor", display_actor_name)
register.filter("bounded", markup.bounded)
register.filter("breakable", markup.breakable)
register.filter("clock", markup.clock)
register.filter("distance", markup.distance)
register.filter("duration", duration)
register.filter("exact", markup.exact)
register.filter("figure", markup.figure)
register.filter("is_future", markup.is_future)
register.filter("job_name", markup.job_name)
register.filter("nonce_attribute", nonce_attribute)
register.filter("reason_to_stop", reason_to_stop)
register.filter("sentence", describe_entry)
register.filter("shorten", markup.shorten)
register.filter("shows_tenants", shows_tenants)
register.filter("tenant_label", format_tenant)
register.filter("with_form_tokens", with_form_tokens)
register.filter("with_labels", replace_hashed_ids)
register.filter("without_controls", markup.without_controls)
register.filter("without_forbidden_links", without_forbidden_links)
register.filter("why", translate_breaker_reason)
register.simple_tag(tenant_url, name="pgjobs_tenant_url")

#: The key under which a template's render context keeps the overview.
_OVERVIEW: Final = "pgjobs_overview"


@register.simple_tag(takes_context=True)
def pgjobs_tenant_names(context: template.Context, rows: Any, attribute: str) -> dict[int, str]:
    """Return the names or keys of the tenants of all rows, for the ``tenant_label`` filter."""
    tenants = map(attrgetter(attribute), rows or ())
    return read_tenant_labels(tenants, shows_payloads=may_see_payloads(context["request"]))


@register.filter
def gate_search(gate: str) -> str:
    """Return the search for the jobs that a gate blocks."""
    return prefixed("gate", gate)


@register.simple_tag(takes_context=True)
def pgjobs_url(context: template.RequestContext, model: str, *page_and_args: Any) -> str:
    """Return the URL of a page. Unlike ``{% url %}``, it works if the site lacks the model."""
    return admin_url(context.request, model, *page_and_args)


@register.inclusion_tag("pgjobs/includes/tabs.html", takes_context=True)
def pgjobs_tabs(context: dict[str, Any]) -> dict[str, Any]:
    """Show the tabs that the user may see, and the shards."""
    tabs = list(visible_tabs(context["request"]))
    current_tab = next((tab for tab in tabs if tab.current), tabs[0])
    section = current_tab.url.partition("?")[0]
    return {"tabs": tabs, "shards": shard_links(context["request"], section)}


@register.inclusion_tag("pgjobs/includes/breadcrumbs.html", takes_context=True)
def pgjobs_breadcrumbs(context: dict[str, Any]) -> dict[str, Any]:
    """Show the overview, the context's ``parents``, and then its ``crumb`` or ``title``."""
    request = context["request"]
    overview = overview_url(request)
    return {
        "request": request,
        "overview": overview,
        "is_overview": request.path == overview,
        "parents": context.get("parents", ()),
        "title": context.get("crumb") or context.get("title"),
        # From Django 6.1, the admin's stylesheets expect breadcrumbs to be an <ol>.
        "as_list": django.VERSION >= (6, 1),
    }


@register.inclusion_tag("pgjobs/overview.html", takes_context=True)
def pgjobs_overview(context: template.Context) -> dict[str, Any]:
    """Show the problems, queues, errors, workers and next schedules that the user may see."""
    return _get_overview(context)


@register.simple_tag(takes_context=True)
def pgjobs_overview_title(context: template.Context) -> str:
    """Return the title of the overview, such as "5 problems"."""
    if "pages" in context["request"].GET:
        return _("All pages")
    return str(_get_overview(context)["title"])


def _get_overview(context: template.Context) -> dict[str, Any]:
    # The title, heading and body all need the overview. Read it only once.
    page = context.render_context
    if _OVERVIEW not in page:
        page[_OVERVIEW] = overview(context["request"])
    sections: dict[str, Any] = page[_OVERVIEW]
    return sections
