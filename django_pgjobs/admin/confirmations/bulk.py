"""Confirmation pages for bulk actions on jobs.

Other pages link here with a filter, or with the ``id`` of each selected job::

    admin_url(request, "completedjob", "redrive", status="dead", fingerprint="4be1…")
    admin_url(request, "activejob", "cancel", job="shop.jobs.mail", queue="email", tenant=7)

The parameters are the fields of ``UnfinishedFilter`` and ``UnsuccessfulFilter``. The maintenance
process does the work: see ``operations.bulk``.

The page counts the matching jobs on each shard, and its form posts those counts back as
``counted``. If more jobs match by then, nothing is done, and the page asks again. It then offers
the checkbox ``however_many``, which lets the action continue even if the number keeps growing.

For some actions, a script may also post the filter in the request body, and gets no confirmation
page. A *batch* here is the jobs that a bulk action processes at a time.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any, Final, cast
from uuid import uuid4

from django import forms
from django.contrib import messages
from django.core.exceptions import BadRequest
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.utils.html import format_html

from ...conf import get_settings
from ...exceptions import OperationError
from ...models import AuditEntry
from ...monitoring.database.findings import format_number
from ...monitoring.durations import local_time
from ...operations import bulk
from ...operations.actions.selection import find_batches
from ...operations.actions.step_forecasts import REPEATS_FAILURE
from ...operations.bulk import Preview
from ...operations.bulk.previews import preview_shard
from ...operations.dependents import describe_dependents
from ...operations.enqueue_notes import warn_of_queue
from ...operations.filters import (
    ChosenJobs,
    JobFilter,
    RedriveFilter,
    UnfinishedFilter,
    UnsuccessfulFilter,
    require_selection,
)
from ...operations.schedules.overlapping_runs import describe_overlap
from ...shards import ask_each, on_shard
from ...states import JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy, ngettext
from ..common.base import BIGINT, ExtraPagesAdmin, may_see_payloads
from ..common.links import admin_url, parse_url_id
from ..common.shards import ask_available_shards, shard_down_message, with_shard
from ..common.tenancy import shows_tenants
from ..jobs.columns import preview_payload
from ..jobs.filters import suggested_queues
from ..jobs.search import prefixed
from ..jobs.tables import hides_some_jobs, visible_ids, without_group_by
from . import bulk_texts as texts
from .base import Confirmation
from .bulk_forms import (
    LIST_PARAMETER,
    BulkForm,
    CancelForm,
    FilterForm,
    MoveForm,
    RedriveForm,
    RescheduleForm,
    parse_filter,
)

#: A request that skips the confirmation processes at most this many batches, to avoid a timeout.
_DIRECT_BATCHES: Final = 10


@dataclass(frozen=True, slots=True)
class Selection:
    """The jobs that a request selects.

    Attributes:
        wanted: the filter, or the ids of the selected jobs.
        query: the query string for the form to post to.
        previews: the matching jobs on each reachable shard.
    """

    wanted: JobFilter
    query: QueryDict
    previews: dict[str, Preview]

    @property
    def counts(self) -> dict[str, int]:
        """The number of matching jobs on each shard that has any."""
        return {alias: part.count for alias, part in self.previews.items() if part.count}

    @property
    def upper_bounds(self) -> dict[str, int]:
        """The most jobs that can match on each shard. A truncated count sets no bound."""
        return {
            alias: part.count if part.is_complete else BIGINT.stop - 1
            for alias, part in self.previews.items()
        }

    def has_grown(self, posted: QueryDict) -> bool:
        """Return whether more jobs may match than the user confirmed."""
        confirmed = {}
        # The form posts one ``counted`` for each shard, such as "default:143".
        for text in posted.getlist("counted"):
            alias, _colon, number = text.rpartition(":")
            confirmed[alias] = parse_url_id(number) or 0
        if not confirmed:
            return False
        # The checkbox covers only the shards that were counted when the user confirmed.
        allows_more = "however_many" in posted
        return any(
            count > confirmed.get(alias, 0) and not (allows_more and alias in confirmed)
            for alias, count in self.upper_bounds.items()
        )


@dataclass(frozen=True, kw_only=True)
class BulkConfirmation(Confirmation[Selection]):
    """Confirms one kind of bulk action. ``name`` is its key in ``bulk.KINDS``.

    Attributes:
        explain: describes the effects on the matching jobs.
        warn: returns a warning and its detail, given some of the matching jobs.
        allows_direct_post: whether a script may post a filter without a confirmation.
    """

    name: str
    permission: str = field(init=False)
    filter: type[UnfinishedFilter | UnsuccessfulFilter]
    explain: Callable[[Preview], str]
    warn: Callable[[Sequence[Any]], tuple[str, str] | None] | None = None
    allows_direct_post: bool = False
    form: type[BulkForm] = BulkForm
    template: str = "pgjobs/confirm_bulk.html"

    def __post_init__(self) -> None:
        object.__setattr__(self, "permission", bulk.KINDS[self.name].permission)

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        # The page's own form has its filter in the URL, and a reason in the body. Any other POST
        # with a filter in the body comes from a script.
        is_confirmation = bool(request.GET) and "reason" in request.POST
        has_filter_fields = bool(request.POST.keys() & FilterForm.base_fields)
        if self.allows_direct_post and has_filter_fields and not is_confirmation:
            return self._run_directly(page, request)
        has_filter = any(request.POST.get(name) for name in ("id", *FilterForm.base_fields))
        # Ignoring that filter would apply the action to every job.
        if has_filter and "reason" in request.POST and not request.GET:
            raise BadRequest("Send the filter of a confirmation in the URL.")
        query = request.GET.copy()
        # Exclude jobs that arrive after the confirmation is shown.
        query["until"] = query.get("until") or local_time().isoformat()
        try:
            if request.method == "POST":
                # Require a filter. A confirmation's own form passes, because its URL has "until".
                require_selection(parse_filter(request.GET, self.filter))
                wanted = parse_filter(query, self.filter)
            else:
                # A GET needs no cutoff yet, and without one the count can be an index-only scan.
                wanted = parse_filter(request.GET, self.filter)
            previews, unreachable = ask_available_shards(
                lambda: preview_shard(
                    request.user, _restrict(page, request, wanted), self.name, {}
                )
            )
        except OperationError as error:
            return page.render(request, self.template, title=self.label, problem=str(error))
        selection = Selection(wanted, query, previews)
        _report_shards(request, selection.counts, unreachable)
        return self.confirm(page, request, selection)

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, selection: Selection
    ) -> dict[str, Any]:
        summary = Preview.sum(selection.previews.values())
        button = texts.button_text(self.name, summary.affected)
        visible = without_group_by(page.get_queryset(request))
        samples = list(visible.filter(pk__in=summary.samples).order_by("-pk"))
        if may_see_payloads(request):
            for job in samples:
                job.arguments = preview_payload(job.payload, job.job_name)
        query = request.GET
        conditions = [f"{key}:{query[key]}" for key in FilterForm.base_fields if query.get(key)]
        if isinstance(selection.wanted, ChosenJobs):
            conditions = [f"#{job_id}" for job_id in selection.wanted.ids]
        title = _("%(action)s?") % {"action": button} if summary.count else _("No matching jobs")
        effects, _unreachable = ask_available_shards(
            lambda: self._describe_side_effects(page, request, selection.wanted)
        )
        # On a site that shows no tenants, don't say how many are affected.
        explained = summary if shows_tenants(request) else replace(summary, tenants=0)
        return {
            "paragraphs": [text for alias in effects for text in effects[alias]],
            "title": title,
            "button": button,
            "back": _url_of_list(page, request),
            "address": f"{request.path}?{selection.query.urlencode()}",
            "blocked_url": _url_of_blocked_jobs(request, selection.wanted),
            "seen": summary,
            # Whether every retry would only raise a step's recorded failure again.
            "is_futile": 0 < summary.affected <= summary.notes[REPEATS_FAILURE],
            "explanation": self.explain(explained),
            "warning": self.warn(samples) if self.warn else None,
            "samples": samples,
            "conditions": conditions,
            "are_finished": issubclass(self.filter, UnsuccessfulFilter),
            "counted": selection.upper_bounds,
            "has_grown": selection.has_grown(request.POST),
        }

    def _describe_side_effects(
        self, page: ExtraPagesAdmin, request: HttpRequest, wanted: JobFilter
    ) -> list[str]:
        """Return the paragraphs about dependents and overlapping runs on the current shard."""
        paragraphs: list[str] = []
        for describe in (describe_dependents, describe_overlap):
            visible = without_group_by(page.get_queryset(request))
            paragraphs += describe(self.name, wanted, visible)
        return paragraphs

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, selection: Selection, form: forms.Form
    ) -> HttpResponse | None:
        counts = selection.counts
        if not counts or selection.has_grown(request.POST):
            return None
        form_arguments = cast("BulkForm", form).arguments()
        arguments: dict[str, Any] = form_arguments | {"request_id": uuid4().hex}

        def start() -> int:
            wanted = _restrict(page, request, selection.wanted)
            total = counts[get_settings().database]
            # Store the bulk action, which the maintenance process then works through.
            action = bulk.ask(request.user, self.name, wanted, total=total, **arguments)
            # Process the first batch in this request: it is often the only one.
            bulk.work_on(action.pk)
            self.report(request, action.pk, form)
            return int(action.pk)

        action_ids = ask_each(start, counts)
        audit_admin = page.admin_site._registry.get(AuditEntry)
        if audit_admin is not None and audit_admin.has_view_permission(request):
            return _redirect_to_progress(request, action_ids, counts)
        summary = Preview.sum(selection.previews.values())
        button = texts.button_text(self.name, summary.affected)
        text = _("Started: %(action)s.") % {"action": button}
        page.message_user(request, text, messages.SUCCESS)
        return HttpResponseRedirect(admin_url(request, page.opts.model_name))

    def report(self, request: HttpRequest, action_id: int, form: forms.Form) -> None:
        """Add messages about the first batch on the current shard. By default, there are none."""

    def _run_directly(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        """Apply a filter that a script posted in the body, then show the remaining jobs."""
        query = request.POST.copy()
        query.pop("csrfmiddlewaretoken", None)
        # Ignoring a condition would apply the action to more jobs than intended.
        if any(request.GET[name] != query.get(name) for name in request.GET) or "id" in query:
            raise BadRequest("Send the whole filter in the request body, without job ids.")
        try:
            wanted = _restrict(page, request, parse_filter(query, self.filter))
            require_selection(wanted)
        except OperationError as error:
            return page.render(request, self.template, title=self.label, problem=str(error))
        kind = bulk.KINDS[self.name]
        count = 0
        with on_shard(None):
            for ids in islice(find_batches(request.user, wanted), _DIRECT_BATCHES):
                result = kind.run(request.user, ids)
                count += len(kind.changed(result))
        if count:
            text = _("Done: %(action)s.") % {"action": texts.button_text(self.name, count)}
            page.message_user(request, text, messages.SUCCESS)
        return HttpResponseRedirect(f"{request.path}?{query.urlencode()}")


def _restrict(page: ExtraPagesAdmin, request: HttpRequest, wanted: JobFilter) -> JobFilter:
    """Restrict a selection to the jobs that the user may view.

    Raises:
        OperationError: the project's ``get_queryset()`` hides jobs, which no filter can express.
    """
    if isinstance(wanted, ChosenJobs):
        return ChosenJobs(visible_ids(page.admin_site, request, wanted.ids))
    if hides_some_jobs(page.get_queryset(request), request):
        raise OperationError(
            _("This filter could match jobs that are hidden from you. Select jobs instead.")
        )
    return wanted


def _url_of_list(page: ExtraPagesAdmin, request: HttpRequest) -> str:
    """Return the URL of the list that the user came from, or else of one with the same filter."""
    query = request.GET
    if LIST_PARAMETER in query:
        list_query = QueryDict(query[LIST_PARAMETER]).urlencode()
        return f"{admin_url(request, page.opts.model_name)}?{list_query}"
    fields: dict[str, Any] = {
        name: query.get(name) for name in ("status", "job", "queue", "tenant", "wait")
    }
    terms = [prefixed(name, query[name]) for name in ("batch", "fingerprint") if query.get(name)]
    return admin_url(request, page.opts.model_name, q=" ".join(terms), **fields)


def _url_of_blocked_jobs(request: HttpRequest, wanted: JobFilter) -> str | None:
    """If the filter selects retrying jobs, return the URL of the matching blocked jobs.

    A retry that a gate blocks has the status "blocked", so the action would miss it.
    """
    if not isinstance(wanted, UnfinishedFilter) or wanted.status != JobStatus.FAILED:
        return None
    query: dict[str, Any] = {name: request.GET.get(name) for name in ("job", "queue", "tenant")}
    return admin_url(request, "activejob", status=JobStatus.BLOCKED.value, **query)


def _report_shards(request: HttpRequest, counts: dict[str, int], unreachable: list[str]) -> None:
    """Add messages with the number of jobs on each shard, and about shards that are down."""
    if get_settings().shards and counts:
        parts = "; ".join(f"{alias}: {format_number(jobs)}" for alias, jobs in counts.items())
        messages.info(request, _("Matching jobs by shard: %(parts)s.") % {"parts": parts})
    for alias in unreachable:
        messages.warning(
            request, shard_down_message(alias) + " " + _("Its jobs are not included.")
        )


def _redirect_to_progress(
    request: HttpRequest, action_ids: dict[str, int], counts: dict[str, int]
) -> HttpResponse:
    """Redirect to the progress page of the shard with the most jobs, and link to the others."""
    urls = {
        alias: with_shard(admin_url(request, "auditentry", "change", entry_id), alias)
        for alias, entry_id in action_ids.items()
    }
    largest_shard = max(counts, key=lambda alias: counts[alias])
    progress_url = urls.pop(largest_shard)
    for alias, url in urls.items():
        text = _("View the progress on shard %(shard)s.") % {"shard": alias}
        messages.info(request, format_html('<a href="{}">{}</a>', url, text))
    return HttpResponseRedirect(progress_url)


CANCEL: Final = BulkConfirmation(
    name="cancel",
    label=gettext_lazy("Cancel jobs"),
    filter=UnfinishedFilter,
    explain=texts.explain_cancel,
    form=CancelForm,
    allows_direct_post=True,
    is_dangerous=True,
)
REDRIVE: Final = BulkConfirmation(
    name="redrive",
    label=gettext_lazy("Retry jobs"),
    filter=RedriveFilter,
    explain=texts.explain_redrive,
    warn=texts.warn_of_redrive,
    allows_direct_post=True,
    form=RedriveForm,
)
RESCHEDULE: Final = BulkConfirmation(
    name="reschedule",
    label=gettext_lazy("Reschedule jobs"),
    filter=UnfinishedFilter,
    explain=texts.explain_reschedule,
    form=RescheduleForm,
)
REPLAY: Final = BulkConfirmation(
    name="replay",
    label=gettext_lazy("Replay workflows"),
    filter=UnfinishedFilter,
    explain=texts.explain_replay,
)
PURGE_UNFINISHED: Final = BulkConfirmation(
    name="purge",
    label=gettext_lazy("Delete jobs"),
    filter=UnfinishedFilter,
    explain=texts.explain_purge,
    warn=texts.warn_of_purge,
    is_dangerous=True,
)
PURGE_FINISHED: Final = replace(PURGE_UNFINISHED, filter=UnsuccessfulFilter)


class _Move(BulkConfirmation):
    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, selection: Selection
    ) -> dict[str, Any]:
        queues = suggested_queues(request.user)
        return super().describe(page, request, selection) | {"suggestions": queues}

    def report(self, request: HttpRequest, action_id: int, form: forms.Form) -> None:
        """Report why jobs of the first batch were refused, and warn if the queue has no worker."""
        refused: Counter[str] = Counter()
        # The lower bound lets PostgreSQL find the entries through the primary key.
        for entry in AuditEntry.objects.filter(pk__gt=action_id, part_of=action_id):
            refused.update(entry.details.get("refused", {}))
        for reason, jobs in refused.items():
            text = ngettext("%(count)s job was not moved.", "%(count)s jobs were not moved.", jobs)
            messages.warning(request, text % {"count": format_number(jobs)} + " " + _(reason))
        if queue := form.cleaned_data["to_queue"]:
            for text in warn_of_queue(queue, get_settings().database):
                messages.warning(request, text)


MOVE: Final = _Move(
    name="move",
    label=gettext_lazy("Move jobs"),
    filter=UnfinishedFilter,
    explain=texts.explain_move,
    form=MoveForm,
)
