"""Our entries on the admin's home page and in its sidebar: the overview, the jobs, and the rest.

A template override would only work if our app came before the admin in INSTALLED_APPS, and would
clash with themes, so the site's list of apps is changed instead. The page itself runs no query for
it: a script fetches the number of problems afterward.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.templatetags.static import static
from django.urls import NoReverseMatch
from django.utils.html import format_html

from ...models import ActiveJob, CompletedJob
from ...utils.translation import gettext as _
from .links import admin_url, is_on_site
from .nonces import nonce_attribute

#: The most entries that follow the overview.
_OTHERS_AT_MOST: Final = 2


def add_overview_link(site: AdminSite) -> None:
    """Make ``site`` list the overview and at most two more entries in place of our models."""
    list_apps = site.get_app_list

    def get_app_list(request: HttpRequest, *args: Any, **kwargs: Any) -> list[Any]:
        apps = list_apps(request, *args, **kwargs)
        # Don't shorten the list for a single app, because "All pages" is built from it.
        if not (any(args) or kwargs.get("app_label")):
            for app in apps:
                if app.get("app_label") == "django_pgjobs" and app.get("app_url"):
                    overview = _entry("Overview", _overview_label(request), app["app_url"])
                    app["models"] = [overview, *_shorten(app["models"], app["app_url"])]
        return apps

    # Wrap only once. A model admin is created again when a project replaces it with a subclass.
    if getattr(list_apps, "__module__", None) != __name__:
        site.get_app_list = get_app_list  # type: ignore[method-assign]


def _shorten(entries: list[dict[str, Any]], overview: str) -> list[dict[str, Any]]:
    """Replace our entries, unless there are few. Those that the project has added stay."""
    ours = [entry for entry in entries if _is_ours(entry)]
    if len(ours) <= _OTHERS_AT_MOST:
        return entries
    # Either table's page lists the jobs of both.
    job_lists = [entry for entry in ours if entry["model"] in {ActiveJob, CompletedJob}]
    jobs = [entry | {"name": _("Jobs")} for entry in job_lists[:1]]
    all_pages = _entry("AllPages", _("All pages"), f"{overview}?pages")
    return [*jobs, *(entry for entry in entries if not _is_ours(entry)), all_pages]


def _is_ours(entry: dict[str, Any]) -> bool:
    return str(getattr(entry.get("model"), "__module__", "")).startswith("django_pgjobs.")


def _overview_label(request: HttpRequest) -> str:
    name = _("Overview")
    is_home = getattr(getattr(request, "resolver_match", None), "url_name", None) == "index"
    # ValueError: the static files have not been collected since the upgrade.
    with suppress(NoReverseMatch, ValueError):
        if is_home and is_on_site(request, "activejob"):
            return format_html(
                '{}<script src="{}" data-url="{}" async{}></script>',
                name,
                static("pgjobs/problem_count.js"),
                admin_url(request, "activejob", "problems"),
                nonce_attribute(request),
            )
    return name


def _entry(object_name: str, name: str, url: str) -> dict[str, Any]:
    return {
        "model": ActiveJob,
        "name": name,
        "object_name": object_name,
        "perms": {"add": False, "change": False, "delete": False, "view": True},
        "admin_url": url,
        "add_url": None,
        "view_only": True,
    }
