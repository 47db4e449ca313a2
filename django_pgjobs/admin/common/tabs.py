"""The navigation tabs at the top of our admin pages."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from django.db import DatabaseError
from django.db.models import Q, QuerySet, Value
from django.http import HttpRequest
from django.urls import NoReverseMatch

from ...conf import get_settings
from ...definitions.registry import registry
from ...models import Breaker, CronSchedule, JobBatch, Limit, Quota
from ...models.internal import JobPlace
from ...operations.access.actors import has_permission
from ...schema.gate_names import GROUP
from ...schema.mail_names import EMAIL_BREAKER
from ...utils.translation import gettext_lazy as _
from .links import NO_PAGE, admin_url, is_on_site, overview_url
from .shards import shard_of_page, with_shard
from .tenancy import shows_tenants
from .timeouts import with_timeout


@dataclass(frozen=True, slots=True)
class Tab:
    """A tab that covers ``models`` and links to ``page`` of the first one the user may view."""

    label: Any
    models: tuple[str, ...]
    page: str = "changelist"


@dataclass(frozen=True, slots=True)
class ShownTab:
    """A tab as shown to one user. ``current`` is the value of its ``aria-current`` attribute."""

    label: Any
    url: str
    current: str


#: The tabs after Overview, which also covers the queue pages.
TABS: Final = (
    Tab(_("Jobs"), ("activejob", "completedjob")),
    Tab(_("Job names"), ("activejob",), page="names"),
    Tab(_("Errors"), ("jobattempt",), page="errors"),
    Tab(_("Tenants"), ("tenantconfig",)),
    Tab(_("Workers"), ("jobworker",)),
    Tab(_("Schedules"), ("cronschedule",)),
    Tab(_("Limits"), ("limit", "breaker", "quota")),
    Tab(_("Batches"), ("jobbatch",)),
    Tab(_("Health"), ("databasestate",)),
    Tab(_("Audit log"), ("auditentry",)),
)


#: Pages of the ``ActiveJob`` admin that belong under the "Job names" tab, by URL name suffix.
_JOB_NAME_PAGES: Final = ("_names", "_name", "pause-job", "_resume-job", "_enqueue")


def visible_tabs(request: HttpRequest) -> Iterator[ShownTab]:
    """Yield the tabs that the user may see, except those of unused features."""
    overview = overview_url(request)
    yield ShownTab(
        _("Overview"),
        with_shard(overview, shard_of_page(request)),
        _aria_current(request, overview, ("queueconfig",)),
    )
    unused = _find_unused_tabs()
    for tab in TABS:
        url = _first_visible_url(request, tab.models, tab.page)
        if not url:
            continue
        if "tenantconfig" in tab.models and not shows_tenants(request):
            continue
        current = _aria_current(request, url, tab.models, is_job_names_tab=tab.page == "names")
        if current or tab.models[0] not in unused:
            yield ShownTab(tab.label, url, current)


def _find_unused_tabs() -> set[str]:
    """Return the first model of each tab that has nothing to show.

    If that can't be determined, return an empty set, so that every tab is shown.
    """
    # Each is a tab's first model, and some rows that the tab shows.
    sources: list[Any] = [
        # Groups are shown on the Limits tab. ``JobPlace`` has the positions of their jobs.
        ("limit", JobPlace.objects.filter(gate__startswith=GROUP)),
        ("limit", _notable_limits()),
        ("limit", _notable_breakers()),
        ("limit", Quota.objects),
        ("cronschedule", CronSchedule.objects),
        ("jobbatch", JobBatch.objects),
    ]
    # One UNION query asks all tables at once. Each yields its tab's name if it has any row.
    first, *others = (
        rows.order_by().values_list(Value(tab), flat=True)[:1] for tab, rows in sources
    )
    if get_settings().shards:
        return set()
    # The database may be a standby or down, and the pages that explain that have tabs too.
    with suppress(DatabaseError):
        used = with_timeout(lambda: set(first.union(*others)))
        if used is not None:
            return {tab for tab, _rows in sources} - used
    return set()


def _notable_limits() -> QuerySet[Limit]:
    """Return the limits, except the default one of each scheduled command if it is unchanged."""
    return Limit.objects.exclude(
        name__in=[definition.name for definition in registry if definition.is_command],
        # That default is a concurrency of 1.
        at_a_time=1,
        at_a_time_override=None,
        per_period_override=None,
    )


def _notable_breakers() -> QuerySet[Breaker]:
    """Return the breakers, except the closed ones that the email backend creates."""
    is_for_mail = Q(name=EMAIL_BREAKER) | Q(keyed_by=EMAIL_BREAKER)
    return Breaker.objects.exclude(is_for_mail, state=Breaker.State.CLOSED)


def tenant_url(request: HttpRequest, tenant: int) -> str:
    """Return the URL of a tenant's page, or of its jobs if the user can't open that."""
    url = _first_visible_url(request, ("tenantconfig",), page="tenant")
    if not url:
        url = _first_visible_url(request, ("activejob", "completedjob"))
    return f"{url or NO_PAGE}?tenant={tenant}"


def tenants_url(request: HttpRequest) -> str | None:
    """Return the URL of the Tenants tab, if the user can open it."""
    return _first_visible_url(request, ("tenantconfig",)) if shows_tenants(request) else None


def _first_visible_url(
    request: HttpRequest, models: tuple[str, ...], page: str = "changelist"
) -> str | None:
    """Return the URL of ``page`` for the first of ``models`` that the user can open."""
    for model in models:
        if _may_view_model(request, model) and is_on_site(request, model):
            # A project's subclass may leave out a page.
            with suppress(NoReverseMatch):
                return admin_url(request, model, page)
    return None


def _may_view_model(request: HttpRequest, model: str) -> bool:
    # As everywhere in the admin, the change permission implies the view permission.
    return any(
        has_permission(request.user, f"django_pgjobs.{verb}_{model}")
        for verb in ("view", "change")
    )


def _aria_current(
    request: HttpRequest, url: str, models: tuple[str, ...], *, is_job_names_tab: bool = False
) -> str:
    """Return a tab's ``aria-current``: "page" on its own page, "true" below it, or else "".

    The "Jobs" and "Job names" tabs have the same model, so ``is_job_names_tab`` tells them apart.
    """
    if request.path == url:
        return "page"
    match = request.resolver_match
    page = (match and match.url_name) or ""
    if page.endswith(_JOB_NAME_PAGES) != is_job_names_tab:
        return ""
    prefixes = tuple(f"django_pgjobs_{name}_" for name in models)
    return "true" if page.startswith(prefixes) else ""
