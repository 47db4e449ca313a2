"""The link to the overview on the admin's home page.

A template override would only work if our app came before the admin in INSTALLED_APPS, and would
clash with themes, so the link is added to the site's list of apps. The page itself runs no query
for it: a script fetches the number of problems afterward.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.templatetags.static import static
from django.urls import NoReverseMatch
from django.utils.html import format_html
from django.utils.translation import gettext as _

from ...models import ActiveJob
from .links import admin_url, is_on_site


def add_overview_link(site: AdminSite) -> None:
    """Make the home page of ``site`` list the overview above our models."""
    list_apps = site.get_app_list

    def get_app_list(request: HttpRequest, *args: Any, **kwargs: Any) -> list[Any]:
        apps = list_apps(request, *args, **kwargs)
        if getattr(getattr(request, "resolver_match", None), "url_name", None) == "index":
            for app in apps:
                if app.get("app_label") == "django_pgjobs" and app.get("app_url"):
                    app["models"] = [_entry(request, app["app_url"]), *app["models"]]
        return apps

    # A model admin is created again when a project replaces it with a subclass.
    if getattr(list_apps, "__module__", None) != __name__:
        site.get_app_list = get_app_list  # type: ignore[method-assign]


def _entry(request: HttpRequest, url: str) -> dict[str, Any]:
    name = _("Overview")
    # ValueError: the static files have not been collected since the upgrade.
    with suppress(NoReverseMatch, ValueError):
        if is_on_site(request, "activejob"):
            name = format_html(
                '{}<script src="{}" data-url="{}" async></script>',
                name,
                static("pgjobs/problem_count.js"),
                admin_url(request, "activejob", "problems"),
            )
    return {
        "model": ActiveJob,
        "name": name,
        "object_name": "Overview",
        "perms": {"add": False, "change": False, "delete": False, "view": True},
        "admin_url": url,
        "add_url": None,
        "view_only": True,
    }
