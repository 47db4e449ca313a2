"""Shards in the admin. Each page shows one shard, which its URL names.

The shard isn't kept in the session, because with two tabs open a form could be sent to the other
tab's shard. A link without ``?shard=`` stays on the shard of the referring page.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

from django.contrib import admin, messages
from django.core.exceptions import BadRequest
from django.db import NotSupportedError
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.utils.http import urlencode

from ...conf import first_shard, get_settings, get_shards
from ...exceptions import ShardUnavailable
from ...operations.access.tenants import tenant_scope
from ...operations.tenant_names import find_tenant_id
from ...shards import ask_each, shard_of, shard_of_tenant
from ...store.connections.outages import is_unavailable
from ...utils.translation import gettext as _
from .links import admin_url, overview_url, parse_url_id

SHARD_PARAMETER: Final = "shard"

#: Models whose primary key is a job or batch id, which identifies the shard.
_FOUND_BY_ID: Final = frozenset({"activejob", "completedjob", "jobbatch"})

T = TypeVar("T")
View = Callable[..., HttpResponse]


def shard_of_page(request: HttpRequest) -> str:
    """Return the alias of the shard that a page shows.

    Raises:
        Http404: The URL names an unknown shard.
        BadRequest: The shard of a POST request can't be determined.
    """
    if not get_settings().shards:
        return get_settings().database
    # The parameter is removed from request.GET, where lists would mistake it for a filter.
    alias = QueryDict(request.META.get("QUERY_STRING")).get(SHARD_PARAMETER)
    # Otherwise use the referrer's shard, except on the overview. That is Django's own view, so we
    # can't redirect it to a URL that names the shard.
    if alias is None and request.path != overview_url(request):
        referrer, _mark, referrer_query = request.headers.get("Referer", "").partition("?")
        alias = QueryDict(referrer_query).get(SHARD_PARAMETER)
        is_known = alias is not None or referrer.endswith(overview_url(request))
        if request.method == "POST" and not is_known:
            raise BadRequest(
                "Cannot tell which shard this form is for. "
                "Set SECURE_REFERRER_POLICY = 'same-origin'."
            )
    if alias is not None and alias not in get_shards():
        raise Http404(f"There is no shard {alias!r}.")
    if alias is None:
        return _default_shard(request)
    return alias or first_shard()


def _default_shard(request: HttpRequest) -> str:
    """Return the shard to show if neither the URL nor the referrer names one."""
    page_tenant = find_tenant_id(request.GET.get("tenant", ""))
    if page_tenant and _is_tenant_page(request):
        return shard_of_tenant(page_tenant)
    if user_tenants := tenant_scope(request.user):
        return shard_of_tenant(min(user_tenants))
    return first_shard()


def _is_tenant_page(request: HttpRequest) -> bool:
    return request.path == admin_url(request, "tenantconfig", "tenant")


def with_shard(url: str, alias: str) -> str:
    """Add the shard to a URL, unless it already names one."""
    parts = urlsplit(url)
    if not get_settings().shards or SHARD_PARAMETER in QueryDict(parts.query):
        return url
    query = "&".join(filter(None, [parts.query, urlencode({SHARD_PARAMETER: alias})]))
    return parts._replace(query=query).geturl()


def shard_links(request: HttpRequest, section: str) -> list[tuple[str, str, bool]]:
    """Return the alias and URL of each shard, and whether it's the current one.

    An object exists on only one shard, so the links on its page lead to the URL ``section``.
    """
    if not get_settings().shards:
        return []
    match = request.resolver_match
    current = shard_of_page(request)
    url = section if match and "object_id" in match.kwargs else _url_without_shard(request)
    return [(alias, with_shard(url, alias), alias == current) for alias in get_shards()]


def run_on_requested_shard(page: admin.ModelAdmin[Any], view: View) -> View:
    """Wrap an admin view so that it runs on the shard that its request names."""

    @wraps(view)
    def sharded(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        if not (get_settings().shards and page.admin_site.has_permission(request)):
            return view(request, *args, **kwargs)
        try:
            alias = _shard_of_job(page, request, kwargs) or shard_of_page(request)
            if request.GET.get(SHARD_PARAMETER) != alias:
                # Redirect POST requests too, because the response may contain another form.
                url = with_shard(_url_without_shard(request), alias)
                return HttpResponseRedirect(url, preserve_request=request.method == "POST")
            request.GET = _query_without_shard(request)  # type: ignore[assignment]
            # Run the view with ``alias`` as the current shard.
            return ask_each(lambda: _rendered(view(request, *args, **kwargs)), [alias])[alias]
        except ShardUnavailable as error:
            report_outage(request, error)
            return HttpResponseRedirect(overview_url(request))

    return sharded


def report_outage(request: HttpRequest, error: ShardUnavailable) -> None:
    """Add messages that say which shards are down, and on which an action has succeeded."""
    for alias in error.errors:
        messages.error(request, shard_down_message(alias))
    if error.answers:
        text = _("This was only done on %(shards)s. Repeat it when all shards are up.")
        messages.warning(request, text % {"shards": ", ".join(error.answers)})


def redirect_on_standby(view: View) -> View:
    """Wrap a view so that, if a standby can't serve it, the overview explains why."""

    @wraps(view)
    def guarded(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        try:
            return view(request, *args, **kwargs)
        except NotSupportedError as error:
            if not is_unavailable(error):
                raise
            return HttpResponseRedirect(overview_url(request))

    return guarded


def ask_available_shards(ask: Callable[[], T]) -> tuple[dict[str, T], list[str]]:
    """Call ``ask`` on every shard. Return the results by alias, and the shards that are down."""
    try:
        return ask_each(ask, get_shards()), []
    except ShardUnavailable as error:
        return error.answers, list(error.errors)


def ask_first_available(ask: Callable[[], T], aliases: Iterable[str]) -> T:
    """Call ``ask`` on one shard after another, and return the first result.

    Raises:
        ShardUnavailable: all of them are down.
    """
    errors: dict[str, Exception] = {}
    for alias in aliases:
        try:
            (answer,) = ask_each(ask, [alias]).values()
        except ShardUnavailable as error:
            errors |= error.errors
        else:
            return answer
    raise ShardUnavailable(errors)


def shard_down_message(alias: str) -> str:
    """Return the error message for a shard that is down."""
    return _("Shard %(shard)s is not responding.") % {"shard": alias}


def _shard_of_job(
    page: admin.ModelAdmin[Any], request: HttpRequest, kwargs: dict[str, Any]
) -> str | None:
    """Return the shard of the job that the request opens or searches for by id."""
    if page.opts.model_name not in _FOUND_BY_ID or not page.has_view_permission(request):
        return None
    text = str(kwargs.get("object_id") or request.GET.get("q", "")).strip()
    read_ids = getattr(page, "read_searched_ids", None)
    ids = read_ids(text) if read_ids else [parse_url_id(text)]
    aliases = {shard_of(job_id) for job_id in ids if job_id}
    return aliases.pop() if len(aliases) == 1 else None


def _rendered(response: HttpResponse) -> HttpResponse:
    """Render the response now, since templates run queries too. Keep redirects on the shard."""
    if response.has_header("Location"):
        response["Location"] = with_shard(response["Location"], get_settings().database)
    rendered: HttpResponse = response.render() if hasattr(response, "render") else response
    return rendered


def _query_without_shard(request: HttpRequest) -> QueryDict:
    query = request.GET.copy()
    query.pop(SHARD_PARAMETER, None)
    return query


def _url_without_shard(request: HttpRequest) -> str:
    path = request.get_full_path().partition("?")[0]
    return f"{path}?{_query_without_shard(request).urlencode()}"
