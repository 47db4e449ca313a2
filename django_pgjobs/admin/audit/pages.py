"""The audit log, and the page of an entry, which also shows the progress of a bulk action."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.db.models import Q
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseBase, HttpResponseRedirect
from django.utils import timezone
from django.utils.text import capfirst

from ...exceptions import OperationError
from ...models import AuditEntry, BulkAct
from ...operations import bulk
from ...operations.access.actors import actor_name, has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.bulk.work import count_recent_outcomes
from ...operations.tenant_names import find_tenant_id, replace_hashed_ids
from ...parsing.tenants import may_be_hash
from ...shards import on_shard
from ...store.operations.redrives import OutcomeCounts
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import BIGINT, ReadOnlyAdmin
from ..common.csv_export import export_log
from ..common.links import admin_url, parse_url_id
from ..common.tenancy import visible_tenant_labels
from ..common.timeouts import with_timeout
from ..jobs.filters import PERIODS
from ..overview.hosts import find_leader
from ..overview.pauses import read_redrive_pauses
from .labels import action_label, describe_entry

#: Entries per page.
_PAGE_SIZE: Final = 100

#: The dropdowns offer the users and actions found in this many of the newest entries.
_CHOICES_FROM: Final = 1_000

_PERIODS: Final = {name: PERIODS[name] for name in ("day", "week")}

_PACE_LABELS: Final = {
    "rate": gettext_lazy("Jobs per second"),
    "trial": gettext_lazy("Jobs to try first"),
    "tolerance": gettext_lazy("Tolerated failure rate"),
}


class LogForm(forms.Form):
    """The search and filter fields above the log."""

    q = forms.CharField(required=False, max_length=255)
    who = forms.CharField(required=False, max_length=255)
    what = forms.CharField(required=False, max_length=255)
    since = forms.ChoiceField(
        required=False, choices=[("", ""), *((name, name) for name in _PERIODS)]
    )
    before = forms.IntegerField(required=False, min_value=0, max_value=BIGINT.stop - 1)

    def condition(self, *, shows_origins: bool) -> Q:
        """Return the filter that the submitted values describe."""
        values = self.cleaned_data
        condition = Q()
        if values["q"]:
            in_origin = Q(origin__icontains=values["q"]) if shows_origins else Q()
            condition &= _search_filter(values["q"]) | in_origin
        if values["who"]:
            condition &= Q(actor=values["who"])
        if values["what"]:
            condition &= Q(act=values["what"])
        if values["since"]:
            period, _title = _PERIODS[values["since"]]
            condition &= Q(acted_at__gte=timezone.now() - period)
        if values["before"] is not None:
            condition &= Q(pk__lt=values["before"])
        return condition


def _search_filter(text: str) -> Q:
    """Return a filter that searches users, subjects and reasons and, for a number, job ids."""
    # The log prints a job's id with "#", but doesn't store that.
    if (job_id := parse_url_id(text.removeprefix("#"))) is not None:
        text = text.removeprefix("#")
    condition = Q(actor__iexact=text) | Q(subject__icontains=text) | Q(reason__icontains=text)
    if may_be_hash(tenant := find_tenant_id(text)):
        # The text may be a tenant's UUID. The log shows that, but stores the id hashed from it.
        condition |= Q(subject__contains=str(tenant))
    if job_id is None:
        return condition
    # A bulk action's job ids are in the entries of its batches, whose ``part_of`` is its own id.
    has_job = Q(details__contains={"ids": [job_id]})
    # The entry of a clone has its original in ``of``.
    condition |= Q(act="clone job", details__contains={"of": job_id})
    return condition | has_job | Q(pk__in=AuditEntry.objects.filter(has_job).values("part_of"))


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a bulk action.

    Attributes:
        outcomes: the outcomes of the jobs that it redrove most recently.
        time_left: an estimate from its rate limit, or None if it has none.
    """

    action: BulkAct
    outcomes: OutcomeCounts
    time_left: timedelta | None

    @property
    def left(self) -> int:
        """The number of jobs still to be processed."""
        return max(0, self.action.total - self.action.done - self.action.skipped)

    @property
    def failed_percent(self) -> int:
        """The percentage of jobs that failed again, rounded up."""
        return self._percent(self.outcomes.failed)

    @property
    def done_percent(self) -> int:
        """The percentage of processed jobs, excluding those that failed again."""
        return max(0, 100 - self._percent(self.left) - self.failed_percent)

    def _percent(self, jobs: int) -> int:
        # Negating twice makes the division round up.
        return -(-100 * jobs // max(1, self.action.total))


def show_log(page: ReadOnlyAdmin, request: HttpRequest) -> HttpResponseBase:
    """Show the log. A bulk action is one entry: its individual batches are left out.

    Without a filter, it shows only what people did. A search or an export also includes what
    application code did.
    """
    page.require_view(request)
    form = LogForm(request.GET)
    entries = page.get_queryset(request).filter(part_of=None).order_by("-pk")
    shows_origins = _may_see_origins(request)
    matching = entries.none()
    if form.is_valid():
        matching = entries.filter(form.condition(shows_origins=shows_origins))
    if "csv" in request.GET:
        return export_log(matching, shows_origins=shows_origins)
    # Match every actor except ``actor_name(None)``, which stands for application code. Unlike <>,
    # two ranges can use the index on the actor when nearly all entries are by code.
    by_people = Q(actor__lt=actor_name(None)) | Q(actor__gt=actor_name(None))
    # Without any filter, leave out what application code did. "before" only selects the page.
    hides_code_entries = request.GET.keys() <= {"before"}
    if hides_code_entries:
        matching = matching.filter(by_people)
    # Read one extra entry, to find out whether an older page follows.
    page_entries = list(matching[: _PAGE_SIZE + 1])
    shown = page_entries[:_PAGE_SIZE]
    # The choices of the dropdowns.
    actors_and_actions = set(entries.filter(by_people).values_list("actor", "act")[:_CHOICES_FROM])
    actors_and_actions |= {(entry.actor, entry.act) for entry in page_entries}
    bulk_actions = BulkAct.objects.in_bulk([entry.pk for entry in shown])
    return page.render(
        request,
        "pgjobs/log.html",
        title=_("Audit log"),
        parents=(),
        form=form,
        is_of_people=hides_code_entries,
        shows_origins=shows_origins,
        actors=sorted({actor for actor, _action in actors_and_actions} | {actor_name(None)}),
        actions=sorted({(action_label(action), action) for _actor, action in actors_and_actions}),
        periods=[(name, title) for name, (_period, title) in _PERIODS.items()],
        rows=[(entry, bulk_actions.get(entry.pk)) for entry in shown],
        tenant_names=_read_tenant_names(request, shown),
        older=_older_page_url(request, page_entries) if len(page_entries) > _PAGE_SIZE else None,
    )


def show_entry(page: ReadOnlyAdmin, request: HttpRequest, object_id: str | None) -> HttpResponse:
    """Show an entry, with its progress if it is a bulk action. A POST stops the action."""
    page.require_view(request)
    entry = page.get_object(request, object_id or "")
    if entry is None:
        raise Http404
    if request.method == "POST":
        return _stop(page, request, entry)
    action = BulkAct.objects.filter(pk=entry.pk).first()
    progress = _read_progress(action) if action else None
    pauses = None
    if progress and progress.outcomes.unfinished:
        pauses = with_timeout(lambda: read_redrive_pauses(request, progress.action))
    ids = entry.details.get("ids", action.watched if action else [])
    tenant_names = _read_tenant_names(request, [entry])
    return page.render(
        request,
        "pgjobs/entry.html",
        title=capfirst(replace_hashed_ids(describe_entry(entry), tenant_names)),
        tenant_names=tenant_names,
        entry=entry,
        shows_origins=_may_see_origins(request),
        progress=progress,
        pauses=pauses,
        lacks_maintenance=action and action.ended_at is None and not find_leader(),
        may_stop=action and _may_stop(request, action),
        details=_flatten_details(entry),
        ids=ids,
        has_more_ids=len(ids) < (entry.jobs or 0),
    )


def _read_tenant_names(request: HttpRequest, entries: list[AuditEntry]) -> dict[int, str]:
    """Return the labels of the tenants that some entries are about."""
    # With its action, because the subject of "change tenant" is a bare id.
    texts = (f"{entry.act} {entry.subject}" for entry in entries)
    return visible_tenant_labels(request, texts)


def _may_stop(request: HttpRequest, action: BulkAct) -> bool:
    is_under_way = action.ended_at is None
    return is_under_way and has_permission(request.user, bulk.KINDS[action.act].permission)


def _stop(page: ReadOnlyAdmin, request: HttpRequest, entry: AuditEntry) -> HttpResponse:
    try:
        with on_shard(None):
            is_stopped = bulk.stop(request.user, entry.pk)
    except OperationError as error:
        raise PermissionDenied(str(error)) from None
    if not is_stopped:
        page.message_user(request, _("This action had already finished."), messages.WARNING)
    return HttpResponseRedirect(admin_url(request, "auditentry", "change", entry.pk))


def _may_see_origins(request: HttpRequest) -> bool:
    """Return whether the user may see hostnames and IPs. That requires access to all tenants."""
    return tenant_scope(request.user) is None


def _flatten_details(entry: AuditEntry) -> dict[str, Any]:
    """Flatten the details of an audit entry by one level, and leave out its job ids."""
    flat: dict[str, Any] = {}
    for name, value in entry.details.items():
        if name == "pace":
            flat |= {str(_PACE_LABELS.get(part, part)): number for part, number in value.items()}
        elif name not in {"ids", "request"}:
            flat |= value if isinstance(value, dict) else {name: value}
    return flat


def _older_page_url(request: HttpRequest, entries: list[AuditEntry]) -> str:
    query = request.GET.copy()
    query["before"] = str(entries[_PAGE_SIZE - 1].pk)
    return f"?{query.urlencode()}"


def _read_progress(action: BulkAct) -> Progress:
    remaining = action.total - action.done - action.skipped
    rate = action.rate if action.ended_at is None and remaining > 0 else None
    time_left = timedelta(seconds=remaining / rate) if rate else None
    return Progress(action, count_recent_outcomes(action), time_left)
