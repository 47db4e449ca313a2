"""Admin of the audit log: who has done what, and how far bulk acts are."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from operator import itemgetter
from typing import Any, Final

from django import forms
from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.db import connections, models
from django.db.models import Q
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern
from django.utils import timezone
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration import bulk
from ...administration.actors import may
from ...administration.tenants import tenants_of
from ...conf import get_settings
from ...exceptions import OperationError
from ...models import AuditEntry, BulkAct
from ...store.administer import Ends, count_ends
from ...store.bundles import Bundle
from ..common.base import BIGINT, ReadOnlyAdmin, is_key
from ..common.csv_export import export_log
from ..common.links import address_of, id_in
from .labels import in_words, sentence_of

#: Entries on a page.
_PAGE: Final = 100

#: From so many of the newest entries the names are taken that one can choose.
_NAMES_OF: Final = 1_000

#: Ids of jobs that the page of an entry shows.
_IDS_SHOWN: Final = 100

_PERIODS: Final = {
    "day": (timedelta(days=1), gettext_lazy("Last 24 hours")),
    "week": (timedelta(days=7), gettext_lazy("Last 7 days")),
}

_PACE: Final = {
    "rate": gettext_lazy("Jobs a second"),
    "trial": gettext_lazy("Jobs to try first"),
    "tolerance": gettext_lazy("Share that may fail again"),
}


class LogForm(forms.Form):
    """The fields above the log."""

    q = forms.CharField(required=False, max_length=255)
    who = forms.CharField(required=False, max_length=255)
    what = forms.CharField(required=False, max_length=255)
    since = forms.ChoiceField(
        required=False, choices=[("", ""), *((name, name) for name in _PERIODS)]
    )
    before = forms.IntegerField(required=False, min_value=0, max_value=BIGINT.stop - 1)

    def condition(self, *, shows_origins: bool) -> Q:
        """Return the condition of what was chosen."""
        given = self.cleaned_data
        condition = Q()
        if given["q"]:
            condition &= _mentioning(given["q"]) | (
                Q(origin__icontains=given["q"]) if shows_origins else Q()
            )
        if given["who"]:
            condition &= Q(actor=given["who"])
        if given["what"]:
            condition &= Q(act=given["what"])
        if given["since"]:
            condition &= Q(acted_at__gte=timezone.now() - _PERIODS[given["since"]][0])
        if given["before"] is not None:
            condition &= Q(pk__lt=given["before"])
        return condition


def _mentioning(text: str) -> Q:
    """Return the filter of a log search: by subject and reason, and for a number by job id."""
    condition = Q(subject__icontains=text) | Q(reason__icontains=text)
    if (job_id := id_in(text)) is None:
        return condition
    has_job = Q(details__contains={"ids": [job_id]})
    return condition | has_job | Q(pk__in=AuditEntry.objects.filter(has_job).values("part_of"))


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a bulk act is.

    Attributes:
        act: its row.
        ends: how the last jobs that it has redriven have fared.
        time_left: at its rate; None where it has none.
    """

    act: BulkAct
    ends: Ends
    time_left: timedelta | None

    @property
    def left(self) -> int:
        """Return how many jobs are still to come."""
        return max(0, self.act.total - self.act.done - self.act.skipped)

    @property
    def failed_percent(self) -> int:
        """Return the part that has failed again."""
        return -(-100 * self.ends.failed // max(1, self.act.total))

    @property
    def done_percent(self) -> int:
        """Return the part that is dealt with, without what has failed again."""
        return max(0, 100 - -(-100 * self.left // max(1, self.act.total)) - self.failed_percent)


@admin.register(AuditEntry)
class AuditEntryAdmin(ReadOnlyAdmin):
    """Acts of operators, the newest first: from the admin, from commands and from Python."""

    def get_urls(self) -> list[URLPattern]:
        """Return the URLs of the log and of its entries."""
        names = {f"{self._url_prefix}_{name}" for name in ("changelist", "change")}
        return [pattern for pattern in super().get_urls() if pattern.name in names]

    def get_queryset(self, request: HttpRequest) -> models.QuerySet[Any]:
        """Return the acts that concern none but the user's tenants."""
        entries = super().get_queryset(request)
        tenants = tenants_of(request.user)
        if tenants is None:
            return entries
        # An empty list is within everybody's tenants.
        own = Q(actor=request.user.get_username()) | ~Q(tenants__within=[])
        return entries.filter(own, tenants__within=sorted(tenants))

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> Any:
        """Show what people have asked for, without the batches of bulk acts."""
        if not self.has_view_permission(request):
            raise PermissionDenied
        form = LogForm(request.GET)
        entries = self.get_queryset(request).filter(part_of=None).order_by("-pk")
        shows_origins = _may_see_origins(request)
        wanted = entries.none()
        if form.is_valid():
            wanted = entries.filter(form.condition(shows_origins=shows_origins))
        if "csv" in request.GET:
            return export_log(wanted, shows_origins=shows_origins)
        bundle = Bundle()
        newest = bundle.rows(entries.only("actor", "act")[:_NAMES_OF])
        page = bundle.rows(wanted[: _PAGE + 1])
        bulks = bundle.rows(BulkAct.objects.filter(pk__in=wanted[:_PAGE].values("pk")))
        names = {(entry.actor, entry.act) for entry in newest()}
        found, acts = page(), {act.pk: act for act in bulks()}
        response: HttpResponse = self.render(
            request,
            "pgjobs/log.html",
            title=_("Who did what"),
            parents=(),
            form=form,
            shows_origins=shows_origins,
            actors=sorted({actor for actor, _act in names}),
            acts=sorted(
                ((act, in_words(act)) for act in {act for _actor, act in names}), key=itemgetter(1)
            ),
            periods=[(name, title) for name, (_period, title) in _PERIODS.items()],
            rows=[(entry, acts.get(entry.pk)) for entry in found[:_PAGE]],
            older=_older(request, found) if len(found) > _PAGE else None,
        )
        return response

    def changeform_view(
        self,
        request: HttpRequest,
        object_id: str | None = None,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """Show an entry and, of a bulk act, how far it is. A POST stops that."""
        if not self.has_view_permission(request):
            raise PermissionDenied
        entry, act = self._find(request, object_id or "")
        if entry is None:
            raise Http404
        if request.method == "POST":
            return self._stop(request, entry)
        progress = _progress_of(act) if act else None
        ids = entry.details.get("ids", [])
        response: HttpResponse = self.render(
            request,
            "pgjobs/entry.html",
            title=capfirst(sentence_of(entry)),
            entry=entry,
            shows_origins=_may_see_origins(request),
            progress=progress,
            may_stop=act
            and act.ended_at is None
            and may(request.user, bulk.KINDS[act.act].permission),
            details=_details_of(entry),
            ids=ids[:_IDS_SHOWN],
            has_more_ids=len(ids) > _IDS_SHOWN,
        )
        return response

    def _find(self, request: HttpRequest, key: str) -> tuple[Any, Any]:
        """Return an entry and its bulk act; None for what there is not."""
        if not is_key(AuditEntry, key):
            return None, None
        bundle = Bundle()
        entry = bundle.first(self.get_queryset(request).filter(pk=key))
        act = bundle.first(BulkAct.objects.filter(pk=key))
        return entry(), act()

    def _stop(self, request: HttpRequest, entry: Any) -> HttpResponse:
        try:
            is_stopped = bulk.stop(request.user, entry.pk)
        except OperationError as error:
            raise PermissionDenied(str(error)) from None
        if not is_stopped:
            self.message_user(request, _("It had ended already."), messages.WARNING)
        return HttpResponseRedirect(address_of(request, "auditentry", "change", entry.pk))


def _may_see_origins(request: HttpRequest) -> bool:
    """Return whether the user may see hosts and addresses: only an operator of all tenants."""
    return tenants_of(request.user) is None


def _details_of(entry: Any) -> dict[str, Any]:
    """Flatten the details of an audit entry by one level, and leave out its job ids."""
    flat: dict[str, Any] = {}
    for name, value in entry.details.items():
        if name == "pace":
            flat |= {str(_PACE.get(part, part)): number for part, number in value.items()}
        elif name != "ids":
            flat |= value if isinstance(value, dict) else {name: value}
    return flat


def _older(request: HttpRequest, found: list[Any]) -> str:
    query = request.GET.copy()
    query["before"] = str(found[_PAGE - 1].pk)
    return f"?{query.urlencode()}"


def _progress_of(act: Any) -> Progress:
    connection = connections[get_settings().database]
    ends = count_ends(connection, act.watched, since=act.asked_at) if act.watched else Ends()
    left = act.total - act.done - act.skipped
    is_timed = act.rate and act.ended_at is None and left > 0
    return Progress(act, ends, timedelta(seconds=left / act.rate) if is_timed else None)
