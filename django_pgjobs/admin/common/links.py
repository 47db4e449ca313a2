"""URLs of our admin pages, in the admin site that is serving the request."""

from __future__ import annotations

import re
from collections.abc import Set
from functools import cache
from typing import Any, Final

from django.apps import apps
from django.contrib.admin import AdminSite
from django.contrib.admin.utils import quote
from django.http import HttpRequest
from django.urls import NoReverseMatch, reverse
from django.utils.html import escape
from django.utils.http import urlencode
from django.utils.safestring import SafeString

#: The URL of every page of a model that the admin site doesn't have.
NO_PAGE: Final = "#no-page"

_DEAD_LINK: Final = re.compile(rf'<a( [^<>]*?)href="[^"]*{NO_PAGE}[^<>]*>(.*?)</a>', re.DOTALL)

_JOB_MODELS: Final = frozenset({"activejob", "completedjob"})


def admin_url(
    request: HttpRequest, model: str | None, page: str = "changelist", *args: Any, **query: Any
) -> str:
    """Return the URL of an admin page, or ``NO_PAGE`` if the site doesn't have its model.

    Args:
        request: Identifies the admin site, since a project can have several.
        model: The lowercase model name.
        page: ``changelist``, ``change``, or the name of an extra page.
        *args: The object's primary key.
        **query: Query parameters. None and empty values are left out.

    Raises:
        NoReverseMatch: The model has no such page.
    """
    try:
        # The admin treats "_" plus two hex digits in a key as an escape, as in the queue "sms_25".
        url = _reverse(request, f"django_pgjobs_{model}_{page}", *map(quote, args))
    except NoReverseMatch:
        if page != "changelist" and is_on_site(request, model):
            raise
        return NO_PAGE
    parameters = {name: value for name, value in query.items() if value not in {None, ""}}
    return f"{url}?{urlencode(parameters)}" if parameters else url


def optional_url(request: HttpRequest, model: str, page: str, *args: Any, **query: Any) -> str:
    """Like ``admin_url``, but empty if a project's subclass has left out the page."""
    try:
        return admin_url(request, model, page, *args, **query)
    except NoReverseMatch:
        return ""


def is_on_site(request: HttpRequest, model: str | None) -> bool:
    """Return whether the admin site has the pages of a model."""
    return admin_url(request, model) != NO_PAGE


def without_dead_links(html: str) -> SafeString:
    """Turn the links to ``NO_PAGE`` in rendered HTML into text, and remove such buttons."""

    def unlink(link: re.Match[str]) -> str:
        attributes, text = link.groups()
        return "" if 'class="button' in attributes else text

    if NO_PAGE in html:
        html = _DEAD_LINK.sub(unlink, html)
    return SafeString(html)


def without_forbidden_links(html: str, request: HttpRequest) -> SafeString:
    """Like ``without_dead_links``, but also unlink the pages that the user may not view.

    The model's admin decides, so a project's ``has_view_permission()`` applies.
    """
    site = _find_site(request)
    if site is None:
        return without_dead_links(html)

    @cache
    def is_forbidden(model: str, is_extra_page: bool) -> bool:
        # The list and the rows of either job table show the jobs of both.
        is_shared = model in _JOB_MODELS and not is_extra_page
        return not _may_view(site, request, _JOB_MODELS if is_shared else {model})

    def unlink(link: re.Match[str]) -> str:
        model = link["model"] or link["job_model"]
        return f'href="{NO_PAGE}' if is_forbidden(model, not link["model"]) else link[0]

    root = re.escape(escape(overview_url(request)))
    list_or_row = r'(?P<model>\w+)/([^/"?]+/change/)?'
    # Such as a bulk action, or the page of a job name.
    extra_page = rf"(?P<job_model>{'|'.join(_JOB_MODELS)})/[a-z-]+/"
    html = re.sub(rf'href="{root}(?:{list_or_row}|{extra_page})(?=["?#])', unlink, html)
    return without_dead_links(html)


def _find_site(request: HttpRequest) -> AdminSite | None:
    """Return the site that is serving the request, which Django notes on each of its views."""
    view = request.resolver_match.func if request.resolver_match else None
    # A ModelAdmin's view has ``model_admin``, and the site's own views have ``admin_site``.
    owner = getattr(view, "model_admin", view)
    return getattr(owner, "admin_site", None)


def _may_view(site: AdminSite, request: HttpRequest, names: Set[str]) -> bool:
    pages = [
        site.get_model_admin(model_class)
        for model_class in apps.get_app_config("django_pgjobs").get_models()
        if model_class._meta.model_name in names and site.is_registered(model_class)
    ]
    # If no admin of ours matches, the project has added this URL.
    return not pages or any(page.has_view_or_change_permission(request) for page in pages)


def overview_url(request: HttpRequest) -> str:
    """Return the URL of the overview."""
    return _reverse(request, "app_list", "django_pgjobs")


def _reverse(request: HttpRequest, name: str, *args: Any) -> str:
    match = request.resolver_match
    return reverse(f"admin:{name}", args=args, current_app=match.namespace if match else None)


def parse_url_id(text: str) -> int | None:
    """Parse an id from a URL. Return None unless it's digits that fit in a bigint."""
    # Check the length first: int() raises an error for thousands of digits.
    is_number = text.isdecimal() and len(text) <= len(str(2**63))
    return int(text) if is_number and int(text) < 2**63 else None
