"""Shards in the admin: each page shows one of them, and its address says which.

Not the session: with two tabs open, a form would then be sent to the shard of the other. A link
without ``?shard=`` stays on the shard of the page that it is on.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

from django.contrib import admin, messages
from django.core.exceptions import BadRequest
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.utils.http import urlencode
from django.utils.translation import gettext as _

from ...conf import get_settings, get_shards
from ...exceptions import ShardUnavailable
from ...shards import ask_each, shard_of
from .links import id_in, overview_address

PARAMETER: Final = "shard"

#: Models whose keys are ids of jobs or batches.
_FOUND_BY_ID: Final = frozenset({"activejob", "completedjob", "jobbatch"})

T = TypeVar("T")
View = Callable[..., HttpResponse]


def shard_of_page(request: HttpRequest) -> str:
    """Return the alias of the shard that a page shows.

    Raises:
        Http404: the address names one that does not exist.
        BadRequest: a form does not say for which it is.
    """
    if not get_settings().shards:
        return get_settings().database
    # Not request.GET: lists would take it for a filter, so it is removed there.
    alias = QueryDict(request.META.get("QUERY_STRING")).get(PARAMETER)
    # The overview is a view of Django's, which cannot be redirected to an address with the shard.
    if alias is None and request.path != overview_address(request):
        origin, _mark, query = request.headers.get("Referer", "").partition("?")
        alias = QueryDict(query).get(PARAMETER)
        is_known = alias is not None or origin.endswith(overview_address(request))
        if request.method == "POST" and not is_known:
            raise BadRequest(
                "The form names no shard. Set SECURE_REFERRER_POLICY = 'same-origin'."
            )
    if alias is not None and alias not in get_shards():
        raise Http404(f"There is no shard {alias!r}.")
    return alias or next(iter(get_shards()))


def with_shard(address: str, alias: str) -> str:
    """Return the address of a page on one shard, unless it names one."""
    parts = urlsplit(address)
    if not get_settings().shards or PARAMETER in QueryDict(parts.query):
        return address
    query = "&".join(filter(None, [parts.query, urlencode({PARAMETER: alias})]))
    return parts._replace(query=query).geturl()


def switches_of(request: HttpRequest, section: str) -> list[tuple[str, str, bool]]:
    """Return the links of the shard switcher: alias, address, and whether it is current.

    Args:
        request: of the page.
        section: where to go instead from the page of a row, which other shards do not have.
    """
    if not get_settings().shards:
        return []
    match, shown = request.resolver_match, shard_of_page(request)
    address = section if match and "object_id" in match.kwargs else _without_shard(request)
    return [(alias, with_shard(address, alias), alias == shown) for alias in get_shards()]


def on_its_shard(page: admin.ModelAdmin[Any], view: View) -> View:
    """Return a view of an admin page that works on the shard of its request."""

    @wraps(view)
    def sharded(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        if not (get_settings().shards and page.admin_site.has_permission(request)):
            return view(request, *args, **kwargs)
        try:
            alias = _shard_of_job(page, request, kwargs) or shard_of_page(request)
            if request.GET.get(PARAMETER) != alias:
                # A form too: the page that answers it may have the next one.
                address = with_shard(_without_shard(request), alias)
                return HttpResponseRedirect(address, preserve_request=request.method == "POST")
            request.GET = _query_of(request)  # type: ignore[assignment]
            return ask_each(lambda: _finished(view(request, *args, **kwargs)), [alias])[alias]
        except ShardUnavailable as error:
            for alias in error.errors:
                messages.error(request, silence_of(alias))
            if error.answers:
                text = _("It was done only on %(shards)s. Do it again when all answer.")
                messages.warning(request, text % {"shards": ", ".join(error.answers)})
            return HttpResponseRedirect(overview_address(request))

    return sharded


def ask_those_up(ask: Callable[[], T]) -> tuple[dict[str, T], list[str]]:
    """Call a function on all shards; return the answers, and the shards that are down."""
    try:
        return ask_each(ask, get_shards()), []
    except ShardUnavailable as error:
        return error.answers, list(error.errors)


def silence_of(alias: str) -> str:
    """Return the error message for a shard that is down."""
    return _("The shard %(shard)s does not answer.") % {"shard": alias}


def _shard_of_job(page: Any, request: HttpRequest, kwargs: dict[str, Any]) -> str | None:
    """Return the shard of the job that is opened, or searched by its id."""
    job_id = id_in(str(kwargs.get("object_id") or request.GET.get("q", "")).strip())
    if job_id and page.opts.model_name in _FOUND_BY_ID and page.has_view_permission(request):
        return shard_of(job_id)
    return None


def _finished(response: Any) -> HttpResponse:
    """Render a page now, since templates read rows too; keep a redirect on the shard."""
    if response.has_header("Location"):
        response["Location"] = with_shard(response["Location"], get_settings().database)
    done: HttpResponse = response.render() if hasattr(response, "render") else response
    return done


def _query_of(request: HttpRequest) -> QueryDict:
    query = request.GET.copy()
    query.pop(PARAMETER, None)
    return query


def _without_shard(request: HttpRequest) -> str:
    return f"{request.get_full_path().partition('?')[0]}?{_query_of(request).urlencode()}"
