"""Confirmation pages: they ask before something is done to many jobs.

Others lead there with the values of a filter, or with the ``id`` of each chosen job::

    address_of(request, "completedjob", "redrive", status="dead", fingerprint="4be1…")
    address_of(request, "activejob", "cancel", job="shop.jobs.mail", queue="email", tenant=7)

The fields are those of ``UnfinishedFilter`` and ``UnsuccessfulFilter``. Maintenance does the work:
see ``administration.bulk``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields
from datetime import datetime, timedelta
from itertools import islice
from typing import Any, Final

from django import forms
from django.contrib import messages
from django.core.exceptions import BadRequest, PermissionDenied
from django.db.models import Q
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.utils import timezone
from django.utils.formats import number_format
from django.utils.html import format_html
from django.utils.text import Truncator
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from ...administration import bulk
from ...administration.actors import may
from ...administration.bulk import Pace, Preview
from ...administration.filters import ChosenJobs, JobFilter, UnfinishedFilter, UnsuccessfulFilter
from ...administration.operations import iter_cancellations, iter_redrives, wanted_ids
from ...conf import get_settings
from ...exceptions import OperationError
from ...models import AuditEntry
from ...observability.durations import duration, local_time
from ...observability.obstacles import attempts_of
from ...shards import ask_each, on_shard
from ...states import JobStatus
from ..common.base import BIGINT, is_storable, may_see_payloads
from ..common.links import address_of, id_in
from ..common.shards import PARAMETER, ask_those_up, silence_of, with_shard
from ..jobs.columns import preview
from ..jobs.tables import is_narrowed, ungrouped, visible_ids
from ..overview.hosts import claiming_workers

#: Jobs that died no longer ago than this may well die again.
_RECENT: Final = timedelta(minutes=15)

#: Most jobs of a trial.
_TRIAL: Final = 5

#: It stops when 1 of so many fails again.
_TOLERATED: Final = 10

#: Batches of one request that skips the confirmation, so that it ends in time.
_DIRECT_BATCHES: Final = 10


def _check_time(value: datetime) -> None:
    if not is_storable(value):
        raise forms.ValidationError(forms.DateTimeField.default_error_messages["invalid"])


class FilterForm(forms.Form):
    """The filter in a query string. Values are not stripped: a blank would select all jobs."""

    job = forms.CharField(required=False, max_length=255, strip=False)
    queue = forms.CharField(required=False, max_length=63, strip=False)
    tenant = forms.IntegerField(required=False, min_value=BIGINT.start, max_value=BIGINT.stop - 1)
    batch = forms.IntegerField(required=False, min_value=1, max_value=BIGINT.stop - 1)
    status = forms.CharField(required=False, max_length=9, strip=False)
    fingerprint = forms.CharField(required=False, max_length=255, strip=False)
    since = forms.DateTimeField(required=False, validators=[_check_time])
    until = forms.DateTimeField(required=False, validators=[_check_time])


class ReasonForm(forms.Form):
    """The reason of an act."""

    reason = forms.CharField(
        label=gettext_lazy("Reason, for the log"),
        max_length=1_000,
        widget=forms.TextInput(attrs={"size": 60}),
    )


class TimeForm(ReasonForm):
    """Another time for jobs that wait."""

    at = forms.DateTimeField(
        label=gettext_lazy("Earliest start"),
        required=False,
        validators=[_check_time],
        widget=forms.DateTimeInput(attrs={"type": "datetime-local"}),
        help_text=gettext_lazy("Leave it empty for at once."),
    )

    def options(self) -> dict[str, Any]:
        """Return the options of the act."""
        at = self.cleaned_data["at"]
        return {"at": local_time(at).isoformat()} if at else {}


class PaceForm(ReasonForm):
    """How fast jobs are redriven."""

    pace = forms.ChoiceField(
        choices=[(name, name) for name in ("trial", "rate", "all")], initial="trial"
    )
    rate = forms.FloatField(min_value=0.01, max_value=1_000, initial=10, required=False)
    stops = forms.BooleanField(required=False, initial=True)

    def pace_of(self) -> Pace:
        """Return the pace that was chosen."""
        given = self.cleaned_data
        return Pace(
            rate=(given["rate"] or 1.0) if given["pace"] == "rate" else None,
            trial=_TRIAL if given["pace"] == "trial" else 0,
            tolerance=1 / _TOLERATED if given["stops"] else None,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirmation:
    """The page that asks before one kind of bulk act.

    Attributes:
        name: of the kind, and of the page in its address.
        title: of a link to it.
        button: the act on so many jobs, such as "Redrive 143 jobs".
        explain: returns what becomes of them.
        filter: selects the jobs by the values of an address.
        form: asks for the rest.
        is_dangerous: whether its button is red.
        direct: does the work in batches when a filter is posted without a confirmation.
    """

    name: str
    title: Any
    button: Callable[[int], str]
    explain: Callable[[Preview], str]
    filter: type[UnfinishedFilter] | type[UnsuccessfulFilter]
    form: type[ReasonForm]
    is_dangerous: bool = False
    direct: Callable[[Any, Any], Iterator[object]] | None = None

    @property
    def permission(self) -> str:
        """Return the permission that the act needs."""
        return bulk.KINDS[self.name].permission

    def show(self, page: Any, request: HttpRequest) -> HttpResponse:
        """Return the page, or have the act done for a POST request.

        Args:
            page: the admin of the jobs.
            request: its address has the filter.

        Raises:
            PermissionDenied: the user may not see those jobs, or not act on them.
        """
        if not (page.has_view_permission(request) and may(request.user, self.permission)):
            raise PermissionDenied
        is_confirmation = bool(request.GET) and "reason" in request.POST
        if self.direct and not is_confirmation and request.POST.keys() & FilterForm.base_fields:
            return self._do_directly(page, request, self.direct)
        query = request.GET.copy()
        # What comes after this question is not meant.
        query["until"] = query.get("until") or local_time().isoformat()
        try:
            # No job has come later yet; and without a time, an index alone may count them.
            wanted = self._read(query if request.method == "POST" else request.GET)
            parts, silent = ask_those_up(
                lambda: bulk.preview(request.user, _in_sight(page, request, wanted))
            )
        except OperationError as error:
            return self._ask(page, request, problem=str(error))
        seen = Preview.sum(parts.values())
        counts = {alias: part.count for alias, part in parts.items() if part.count}
        form = self.form(request.POST if request.method == "POST" else None)
        _tell_of_shards(request, counts, silent)
        counted = _at_most(parts)
        has_grown = _has_grown(counted, request.POST)
        if form.is_valid() and seen.count and not has_grown:
            return self._do(page, request, wanted, form, counts)
        return self._ask(
            page,
            request,
            form=form,
            seen=seen,
            query=query,
            counted=counted,
            has_grown=has_grown,
        )

    def _do_directly(
        self, page: Any, request: HttpRequest, direct: Callable[[Any, Any], Iterator[object]]
    ) -> HttpResponse:
        """Apply a filter that a script posts in the body; then show the jobs that are left."""
        query = request.POST.copy()
        query.pop("csrfmiddlewaretoken", None)
        # A condition that was ignored would widen the action.
        if any(request.GET[name] != query.get(name) for name in request.GET) or "id" in query:
            raise BadRequest("Send the whole filter in the body, and no job ids.")
        try:
            wanted = _in_sight(page, request, self._read(query))
        except OperationError as error:
            return self._ask(page, request, problem=str(error))
        with on_shard(None):
            list(islice(direct(request.user, wanted), _DIRECT_BATCHES))
        return HttpResponseRedirect(f"{request.path}?{query.urlencode()}")

    def _read(self, query: QueryDict) -> JobFilter:
        """Return the filter of an address.

        Raises:
            OperationError: a value is invalid.
        """
        if "id" in query:
            # A list without a ticked box sends an empty one.
            texts = filter(None, query.getlist("id"))
            numbers = [id_in(text) or text for text in texts]
            return ChosenJobs(tuple(wanted_ids(numbers)))  # type: ignore[arg-type]
        form = FilterForm(query)
        # A condition that was ignored would widen the act.
        known = {PARAMETER, *(field.name for field in fields(self.filter))}
        if unknown := sorted(name for name in query if query[name] and name not in known):
            raise OperationError(_("It cannot select by %(name)s.") % {"name": unknown[0]})
        if not form.is_valid():
            name, errors = next(iter(form.errors.items()))
            raise OperationError(f"{name}: {errors[0]}")
        given: dict[str, Any] = {
            name: local_time(value) if isinstance(value, datetime) else value
            for name, value in form.cleaned_data.items()
            if value not in ("", None)
        }
        return self.filter(**given)

    def _begin(self, request: HttpRequest, wanted: JobFilter, form: Any, total: int) -> int:
        act = bulk.ask(
            request.user,
            self.name,
            wanted,
            reason=form.cleaned_data["reason"],
            options=form.options() if hasattr(form, "options") else {},
            pace=form.pace_of() if hasattr(form, "pace_of") else bulk.ALL_AT_ONCE,
            total=total,
        )
        # The first batch at once: often it is the only one.
        bulk.work_on(act.pk)
        return int(act.pk)

    def _do(
        self, page: Any, request: HttpRequest, wanted: JobFilter, form: Any, counts: dict[str, int]
    ) -> HttpResponse:
        def begin() -> int:
            total = counts[get_settings().database]
            return self._begin(request, _in_sight(page, request, wanted), form, total)

        acts = ask_each(begin, counts)
        log = page.admin_site._registry.get(AuditEntry)
        if log is not None and log.has_view_permission(request):
            pages = {
                alias: with_shard(address_of(request, "auditentry", "change", act), alias)
                for alias, act in acts.items()
            }
            largest = pages.pop(max(counts, key=counts.__getitem__))
            for alias, address in pages.items():
                text = _("The part on the shard %(shard)s has a page of its own.")
                link = format_html('<a href="{}">{}</a>', address, text % {"shard": alias})
                messages.info(request, link)
            return HttpResponseRedirect(largest)
        text = _("%(title)s: it is being done.") % {"title": self.button(sum(counts.values()))}
        page.message_user(request, text, messages.SUCCESS)
        return HttpResponseRedirect(address_of(request, page.opts.model_name))

    def _ask(
        self,
        page: Any,
        request: HttpRequest,
        *,
        seen: Preview | None = None,
        query: QueryDict | None = None,
        **context: Any,
    ) -> HttpResponse:
        button = self.button(seen.count) if seen else ""
        title = _("%(act)s?") % {"act": button} if seen and seen.count else _("No job matches")
        samples = self._samples(page, request, seen) if seen else []
        response: HttpResponse = page.render(
            request,
            "pgjobs/confirm.html",
            title=title if seen else self.title,
            button=button,
            is_dangerous=self.is_dangerous,
            seen=seen,
            sentence=self.explain(seen) if seen else "",
            objections=list(self._objections(samples)),
            samples=samples,
            conditions=None if "id" in request.GET else _conditions_in(request.GET),
            are_finished=self.filter is UnsuccessfulFilter,
            address=f"{request.path}?{query.urlencode()}" if query else request.path,
            back=address_of(request, page.opts.model_name, status=request.GET.get("status")),
            **context,
        )
        return response

    def _samples(self, page: Any, request: HttpRequest, seen: Preview) -> list[Any]:
        visible = ungrouped(page.get_queryset(request))
        jobs = list(visible.filter(pk__in=seen.samples).order_by("-pk"))
        if may_see_payloads(request):
            for job in jobs:
                job.arguments = preview(job.payload)
        return jobs

    def _objections(self, samples: list[Any]) -> list[tuple[str, str]]:
        """Return what speaks against it, each with a detail."""
        if self.name == "purge":
            return [(_("Nothing brings them back."), _("Their ids stay in the log."))]
        if self.name != "redrive":
            return []
        if release := _find_fatal_release(samples):
            text = (
                _("There was no release since they died: it is still %(release)s.")
                if release == get_settings().current_release
                else _("A worker still runs the release in which they died: %(release)s.")
            )
            short = Truncator(release).chars(13)
            return [(text % {"release": short}, _("They may die again of the same error."))]
        ends = [job.completed_at for job in samples if job.status == JobStatus.DEAD]
        age = timezone.now() - max(ends) if ends else _RECENT
        if age >= _RECENT:
            return []
        text = _("One of them ended only %(time)s ago.") % {"time": duration(age)}
        return [(text, _("They may die again of the same error."))]


def _in_sight(page: Any, request: HttpRequest, wanted: JobFilter) -> JobFilter:
    """Restrict a filter to the jobs that the user may see.

    Raises:
        OperationError: there is no such filter.
    """
    if isinstance(wanted, ChosenJobs):
        return ChosenJobs(visible_ids(page.admin_site, request, wanted.ids))
    if is_narrowed(page.get_queryset(request), request):
        raise OperationError(
            _("It could reach jobs that this site hides from you. Tick the jobs in the list.")
        )
    return wanted


def _at_most(parts: dict[str, Preview]) -> dict[str, int]:
    """Return an upper bound of the matching jobs on each shard; a cut count bounds nothing."""
    return {
        alias: part.count if part.is_complete else BIGINT.stop - 1 for alias, part in parts.items()
    }


def _has_grown(most: dict[str, int], sent: QueryDict) -> bool:
    """Return whether a count exceeds the one that the user has confirmed."""
    pairs = [text.rpartition(":") for text in sent.getlist("counted")]
    agreed = {alias: id_in(count) or 0 for alias, _colon, count in pairs}
    is_open = "however_many" in sent
    return bool(agreed) and any(
        count > agreed.get(alias, 0) and not (is_open and alias in agreed)
        for alias, count in most.items()
    )


def _conditions_in(query: QueryDict) -> list[str]:
    return [f"{name}:{query[name]}" for name in FilterForm.base_fields if query.get(name)]


def _tell_of_shards(request: HttpRequest, counts: dict[str, int], silent: list[str]) -> None:
    """Add messages with the number of jobs on each shard, and the shards that are down."""
    if get_settings().shards and counts:
        parts = "; ".join(f"{alias}: {_count(jobs)}" for alias, jobs in counts.items())
        messages.info(
            request, _("This concerns jobs on these shards. %(parts)s.") % {"parts": parts}
        )
    for alias in silent:
        messages.warning(request, silence_of(alias) + " " + _("Its jobs are left out."))


def _find_fatal_release(jobs: list[Any]) -> str | None:
    """Return a release in which one of the jobs died, and which the site or a worker runs."""
    dead = [job for job in jobs if job.status == JobStatus.DEAD]
    is_last = Q(*(Q(job_id=job.pk, claim=job.claims) for job in dead), _connector=Q.OR)
    of_workers = claiming_workers().values("release")
    is_in_use = Q(release=get_settings().current_release) | Q(release__in=of_workers)
    attempts = attempts_of(dead).filter(is_last, is_in_use).exclude(release="")
    release: str | None = attempts.order_by("release").values_list("release", flat=True).first()
    return release


def _count(jobs: int) -> str:
    return number_format(jobs, force_grouping=True)


def _cancel_button(jobs: int) -> str:
    return ngettext("Cancel %(count)s job", "Cancel %(count)s jobs", jobs) % {
        "count": _count(jobs)
    }


def _redrive_button(jobs: int) -> str:
    return ngettext("Redrive %(count)s job", "Redrive %(count)s jobs", jobs) % {
        "count": _count(jobs)
    }


def _reschedule_button(jobs: int) -> str:
    return ngettext("Reschedule %(count)s job", "Reschedule %(count)s jobs", jobs) % {
        "count": _count(jobs)
    }


def _purge_button(jobs: int) -> str:
    return ngettext("Delete %(count)s job", "Delete %(count)s jobs", jobs) % {
        "count": _count(jobs)
    }


def _sentences(*parts: tuple[int, str]) -> str:
    """Join the sentences whose number is above zero."""
    return " ".join(text % {"count": _count(number)} for number, text in parts if number)


def _running_left(seen: Preview) -> tuple[int, str]:
    return seen.exceptions, ngettext(
        "%(count)s is running and left alone.",
        "%(count)s are running and left alone.",
        seen.exceptions,
    )


def _of_tenants(seen: Preview) -> tuple[int, str]:
    return seen.tenants, ngettext(
        "They belong to %(count)s tenant.", "They belong to %(count)s tenants.", seen.tenants
    )


def _explain_cancel(seen: Preview) -> str:
    waiting = seen.count - seen.exceptions
    return _sentences(
        (
            waiting,
            ngettext(
                "%(count)s is not running and ends at once.",
                "%(count)s are not running and end at once.",
                waiting,
            ),
        ),
        (
            seen.exceptions,
            ngettext(
                "%(count)s is running: its worker asks it to stop, but it may finish.",
                "%(count)s are running: their workers ask them to stop, but they may finish.",
                seen.exceptions,
            ),
        ),
        _of_tenants(seen),
    )


def _explain_redrive(seen: Preview) -> str:
    return _sentences(
        (seen.count, _("Each gets all its attempts again.")),
        _of_tenants(seen),
        (
            seen.exceptions,
            ngettext(
                "%(count)s is left alone: an unfinished job holds its idempotency key.",
                "%(count)s are left alone: unfinished jobs hold their idempotency keys.",
                seen.exceptions,
            ),
        ),
    )


def _explain_reschedule(seen: Preview) -> str:
    return _sentences(
        (seen.count, _("They start at the time below, and back-off after a failure ends.")),
        _of_tenants(seen),
        _running_left(seen),
    )


def _explain_purge(seen: Preview) -> str:
    return _sentences(
        (seen.count, _("They are deleted with their attempts.")),
        _of_tenants(seen),
    )


CANCEL: Final = Confirmation(
    name="cancel",
    title=gettext_lazy("Cancel jobs"),
    button=_cancel_button,
    explain=_explain_cancel,
    filter=UnfinishedFilter,
    form=ReasonForm,
    is_dangerous=True,
    direct=iter_cancellations,
)
REDRIVE: Final = Confirmation(
    name="redrive",
    title=gettext_lazy("Redrive jobs"),
    button=_redrive_button,
    explain=_explain_redrive,
    filter=UnsuccessfulFilter,
    form=PaceForm,
    direct=iter_redrives,
)
RESCHEDULE: Final = Confirmation(
    name="reschedule",
    title=gettext_lazy("Reschedule jobs"),
    button=_reschedule_button,
    explain=_explain_reschedule,
    filter=UnfinishedFilter,
    form=TimeForm,
)
PURGE_UNFINISHED: Final = Confirmation(
    name="purge",
    title=gettext_lazy("Delete jobs"),
    button=_purge_button,
    explain=_explain_purge,
    filter=UnfinishedFilter,
    form=ReasonForm,
    is_dangerous=True,
)
PURGE_FINISHED: Final = Confirmation(
    name="purge",
    title=gettext_lazy("Delete jobs"),
    button=_purge_button,
    explain=_explain_purge,
    filter=UnsuccessfulFilter,
    form=ReasonForm,
    is_dangerous=True,
)


def pages(*confirmations: Confirmation) -> tuple[tuple[str, Any, str | None, Any], ...]:
    """Return the pages as ``LinkedAdmin`` wants them."""
    return tuple((one.name, one.title, one.permission, one.show) for one in confirmations)
