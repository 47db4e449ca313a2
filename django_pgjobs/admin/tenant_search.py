"""Finding a tenant by name or id.

We have no table of tenants. Unless the setting TENANT_NAMES names the project's tenant model, a
search collects the ids that have jobs, schedules or settings, and asks the project for their
names.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect

from ..conf import get_settings
from ..monitoring.tenant_keys import read_tenant_labels
from ..operations import tenant_names
from ..operations.access.tenants import may_access_tenant, tenant_scope
from ..operations.tenant_names import SEARCHED_AT_MOST, find_tenant_id, search_tenants_by_name
from ..operations.typed_tenants import find_tenant_by_key
from ..shards import shard_of_tenant
from ..utils.translation import gettext as _
from .common.base import BIGINT, ExtraPagesAdmin, may_see_payloads
from .common.pagers import search_text
from .common.shards import ask_available_shards, shard_down_message, with_shard
from .common.tabs import tenant_url
from .common.timeouts import with_timeout

#: Tenants per page.
_PAGE_SIZE: Final = 100


def show_matches(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """List the tenants that match ``?q=``, or open the only one. An empty search matches all."""
    if not page.has_view_permission(request):
        raise PermissionDenied
    text = search_text(request)
    after = find_tenant_id(request.GET.get("after", ""))
    lacks_names = bool(text) and get_settings().tenant_names is None
    matches: list[int] = []
    next_after = None
    is_first_page = after is None
    if not (lacks_names or text.isdecimal()):
        # Search by name, from the lowest possible id on the first page.
        matches, next_after = _search(request, text, BIGINT.start if after is None else after)
    if is_first_page:
        # Add the tenant whose id or string key is the text, if the user may see it.
        if (by_id := find_tenant_id(text)) is not None and may_access_tenant(request.user, by_id):
            matches = list(dict.fromkeys([by_id, *matches]))
        if by_key := find_tenant_by_key(text, tenant_scope(request.user)):
            matches = list(dict.fromkeys([*matches, by_key]))
    urls = {
        tenant: with_shard(tenant_url(request, tenant), shard_of_tenant(tenant))
        for tenant in matches
    }
    if text and len(matches) == 1 and is_first_page and next_after is None:
        return HttpResponseRedirect(urls[matches[0]])
    return page.render(
        request,
        "pgjobs/tenant_search.html",
        title=_("Search tenants") if text else _("All tenants"),
        text=text,
        rows=list(urls.items()),
        tenant_names=read_tenant_labels(matches, shows_payloads=may_see_payloads(request)),
        end=next_after,
        is_full=len(matches) >= _PAGE_SIZE,
        lacks_names=lacks_names,
    )


def _search(request: HttpRequest, text: str, after: int) -> tuple[list[int], int | None]:
    """Return a page of matches, and the id after which the search continues, if it does."""
    limit = SEARCHED_AT_MOST if text else _PAGE_SIZE
    candidates = sorted(
        tenant for tenant in _known_tenants(request, after, limit + 1) if tenant and tenant > after
    )
    matches = search_tenants_by_name(candidates[:limit], text) if text else candidates[:limit]
    if len(matches) > _PAGE_SIZE:
        return matches[:_PAGE_SIZE], matches[_PAGE_SIZE - 1]
    if len(candidates) > limit:
        return matches, candidates[limit - 1]
    return matches, None


def _known_tenants(request: HttpRequest, after: int, limit: int) -> set[int]:
    """Return at least the next ``limit`` of the user's tenants, from all shards."""
    if (own := tenant_scope(request.user)) is not None:
        return set(own)
    if (ids := tenant_names.read_model_tenant_ids(after, limit)) is not None:
        return ids
    read = partial(tenant_names.read_known_tenant_ids, after, limit)
    answers, down = ask_available_shards(lambda: with_timeout(read))
    for alias in down:
        messages.warning(request, shard_down_message(alias))
    if None in answers.values():
        messages.warning(request, _("The search timed out. Search by the tenant's id instead."))
    return {tenant for ids in answers.values() for tenant in ids or ()}
