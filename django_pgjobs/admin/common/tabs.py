"""Tabs above all our admin pages: one for each subject that the user may see."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from django.http import HttpRequest
from django.urls import NoReverseMatch
from django.utils.translation import gettext_lazy as _

from ...administration.actors import may
from .links import address_of, overview_address
from .shards import shard_of_page, with_shard


@dataclass(frozen=True, slots=True)
class Tab:
    """A subject.

    Attributes:
        label: of the tab.
        models: whose pages belong to it. It leads to the first that the user may see.
        page: of that model.
    """

    label: Any
    models: tuple[str, ...]
    page: str = "changelist"


@dataclass(frozen=True, slots=True)
class ShownTab:
    """A tab as a user sees it; ``current`` is a value of the attribute ``aria-current``."""

    label: Any
    address: str
    current: str


#: Beside the overview, to which the pages of queues belong.
TABS: Final = (
    Tab(_("Jobs"), ("activejob", "completedjob")),
    Tab(_("Errors"), ("jobattempt",), page="errors"),
    Tab(_("Tenants"), ("tenantconfig",)),
    Tab(_("Workers"), ("jobworker",)),
    Tab(_("Schedules"), ("cronschedule",)),
    Tab(_("Limits"), ("limit", "breaker", "quota")),
    Tab(_("Batches"), ("jobbatch",)),
    Tab(_("Health"), ("databasestate",)),
    Tab(_("Log"), ("auditentry",)),
)


def tabs_of(request: HttpRequest) -> Iterator[ShownTab]:
    """Yield the tabs for the page of a request."""
    overview = overview_address(request)
    yield ShownTab(
        _("Overview"),
        with_shard(overview, shard_of_page(request)),
        _current(request, overview, ("queueconfig",)),
    )
    for tab in TABS:
        if address := _address_of(tab, request):
            yield ShownTab(tab.label, address, _current(request, address, tab.models))


def _address_of(tab: Tab, request: HttpRequest) -> str | None:
    for model in tab.models:
        if _may_see(request, model):
            try:
                return address_of(request, model, tab.page)
            except NoReverseMatch:
                # A project may unregister pages.
                continue
    return None


def _may_see(request: HttpRequest, model: str) -> bool:
    # To change includes to see, as in the whole admin.
    return any(may(request.user, f"django_pgjobs.{verb}_{model}") for verb in ("view", "change"))


def _current(request: HttpRequest, address: str, models: tuple[str, ...]) -> str:
    if request.path == address:
        return "page"
    match = request.resolver_match
    page = (match and match.url_name) or ""
    return "true" if page.startswith(tuple(f"django_pgjobs_{name}_" for name in models)) else ""
