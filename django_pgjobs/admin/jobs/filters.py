"""The filter form of the job list."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cached_property
from typing import Any, Final

from django import forms
from django.core.validators import ProhibitNullCharactersValidator
from django.db import models
from django.utils import timezone

from ...conf import get_settings
from ...definitions.registry import registry
from ...models import CompletedJob, JobWorker, QueueConfig
from ...models.steps import is_waiting
from ...operations.access.actors import User
from ...operations.access.tenants import tenant_scope
from ...operations.job_names import with_former_names
from ...states import JobStatus
from ...utils.translation import gettext_lazy as _
from ..common.fields import TenantField
from .lists import LISTS_BY_STATE, State, WorkflowState
from .search import Search, SearchError, parse, read_status

PERIODS: Final = {
    "hour": (timedelta(hours=1), _("Last hour")),
    "day": (timedelta(days=1), _("Last 24 hours")),
    "week": (timedelta(days=7), _("Last 7 days")),
    "month": (timedelta(days=30), _("Last 30 days")),
}


#: The parameter of a bulk action's URL that stands for each lookup.
_BULK_PARAMETERS: Final = {
    "job_name": "job",
    "queue_name": "queue",
    "tenant_id": "tenant",
    "batch_id": "batch",
    "fingerprint": "fingerprint",
    "completed_at__gte": "since",
}


def known_queues(configured: Iterable[str]) -> list[str]:
    """Return the declared and ``configured`` queues, which are known without reading any jobs."""
    default = get_settings().default_queue
    declared = {definition.queue or default for definition in registry}
    return sorted({default, *declared, *configured})


def suggested_queues(user: User) -> list[str]:
    """Return the queues that a form suggests. An undeclared one may be another tenant's."""
    if tenant_scope(user) is not None:
        return known_queues(())
    served = JobWorker.objects.values_list("queues", flat=True)
    return known_queues(set(QueueConfig.objects.values_list("pk", flat=True)).union(*served))


class NameField(forms.ChoiceField):
    """A choice of known names. It also accepts a name that this process doesn't know."""

    def __init__(self, **options: Any) -> None:
        super().__init__(validators=[ProhibitNullCharactersValidator()], **options)

    def offer(self, first: Any, names: Iterable[str], requested: str | None) -> None:
        """Offer an empty choice labeled ``first``, the name from the URL, and ``names``."""
        offered = dict.fromkeys(filter(None, (requested, *names)))
        self.choices = [("", first), *((name, name) for name in offered)]

    def valid_value(self, value: Any) -> bool:
        return True


class StatusField(forms.ChoiceField):
    """An optional status. As in a search, it may be a label, such as ``retrying``."""

    def __init__(self) -> None:
        choices = [("", ""), *JobStatus.choices, *WorkflowState.choices]
        super().__init__(required=False, widget=forms.HiddenInput, choices=choices)

    def to_python(self, value: Any) -> str:
        if value in WorkflowState.values:
            return str(value)
        try:
            return read_status(value) if value else ""
        except SearchError as error:
            raise forms.ValidationError(str(error)) from None


@dataclass(frozen=True, slots=True)
class JobListFilter:
    """A filter on jobs in any state. It selects a list's rows, counts, bulk actions and CSV file.

    Attributes:
        columns: Exact values by column, from the form's fields. The search has its own.
        search: The parsed search text.
        period: How recently a finished job must have finished, or None for any time.
        shows_payloads: The user may see payloads.
        wait: The name of a wait. Only the list of waiting workflows has one.
    """

    columns: dict[str, Any] = field(default_factory=dict)
    search: Search = field(default_factory=Search)
    period: timedelta | None = None
    shows_payloads: bool = False
    wait: str = ""

    def narrow(self, jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return those of ``jobs`` that match."""
        jobs = jobs.filter(**with_former_names(self._conditions(jobs.model)))
        if self.wait:
            jobs = jobs.filter(is_waiting(name=self.wait))
        return self.search.narrow(jobs, shows_payloads=self.shows_payloads)

    def can_match_status(self, status: JobStatus | None) -> bool:
        """Return whether the list of a state can have any matches."""
        return status is None or self.search.columns.get("status", status) == status

    def column_filters(self, model: type[models.Model]) -> dict[str, Any]:
        """Return the conditions on columns, which determine the index to use."""
        return with_former_names(self._conditions(model) | self.search.columns)

    def as_bulk_parameters(self, model: type[models.Model]) -> dict[str, Any] | None:
        """Return the conditions on a table as a bulk action's parameters, if it has them all."""
        # The action adds a job's former names itself.
        lookups = self._conditions(model) | self.search.columns
        # The list adds its own state.
        lookups.pop("status", None)
        if not (self.search.has_only_columns and lookups.keys() <= _BULK_PARAMETERS.keys()):
            return None
        parameters = {_BULK_PARAMETERS[lookup]: value for lookup, value in lookups.items()}
        return parameters | {"wait": self.wait} if self.wait else parameters

    def _conditions(self, model: type[models.Model]) -> dict[str, Any]:
        """Return the lookups from the form's fields, without those from the search text."""
        if self.period is None or model is not CompletedJob:
            return self.columns
        # This is the history's partition key.
        return self.columns | {"completed_at__gte": timezone.now() - self.period}


class JobFilterForm(forms.Form):
    """The fields above the list."""

    q = forms.CharField(
        required=False,
        label=_("Search"),
        widget=forms.TextInput(
            attrs={"id": "searchbar", "size": 32, "aria-describedby": "searchbar_helptext"}
        ),
    )
    status = StatusField()
    wait = forms.CharField(required=False, strip=False, label=_("Wait"), widget=forms.HiddenInput)
    queue = NameField(required=False, label=_("Queue"))
    job = NameField(required=False, label=_("Job"))
    tenant = TenantField(
        required=False,
        label=_("Tenant"),
        widget=forms.TextInput(attrs={"placeholder": _("Any tenant"), "size": 9}),
    )
    since = forms.ChoiceField(
        required=False,
        label=_("Finished within"),
        choices=[("", _("Any time")), *((name, title) for name, (_t, title) in PERIODS.items())],
    )

    def __init__(self, data: Any, *, shows_payloads: bool, user: User) -> None:
        super().__init__(data)
        self.shows_payloads = shows_payloads
        fields: dict[str, Any] = self.fields
        # Only the user's own tenants can be found by name. None means all.
        self._tenants = tenant_scope(user)
        fields["tenant"].among = self._tenants
        fields["job"].offer(_("Any job"), sorted(registry.names), data.get("job"))
        for bound in self:
            bound.field.widget.attrs.setdefault("aria-label", bound.label)

    def offer_queues(self, configured: Iterable[str]) -> None:
        """Offer the declared queues, and those that have settings."""
        queue: Any = self.fields["queue"]
        queue.offer(_("Any queue"), known_queues(configured), self.data.get("queue"))

    def clean_q(self) -> Search:
        try:
            search = parse(self.cleaned_data["q"], self._tenants)
        except SearchError as error:
            raise forms.ValidationError(str(error)) from None
        if self.shows_payloads or not search.needs_payloads:
            return search
        # The search needs payloads, which the user may not see. But if the text also mentions job
        # ids (``by_id``), and finding those needs no payloads, search only for them.
        if (
            search.by_id
            and search.by_id.has_only_columns
            and "idempotency_key" not in search.columns
        ):
            return search.by_id
        raise forms.ValidationError(
            _("You need permission to view payloads to search by argument, tag or key.")
        )

    def clean(self) -> None:
        """Reject a search that contradicts a field, since a bulk action could use only one."""
        if self.errors:
            return
        searched_columns = self.wanted.search.columns
        if any(
            searched_columns.get(name, value) != value
            for name, value in self.wanted.columns.items()
        ):
            raise forms.ValidationError(_("The filter has two different values for one field."))

    @property
    def state(self) -> State | None:
        """The state whose list a valid form asks for, or None for all jobs."""
        if self.cleaned_data["wait"]:
            return WorkflowState.WAITING
        return next(
            (state for state in LISTS_BY_STATE if state == self.cleaned_data["status"]), None
        )

    @cached_property
    def wanted(self) -> JobListFilter:
        """The filter that a valid form describes."""
        values = self.cleaned_data
        columns = {
            "queue_name": values["queue"],
            "job_name": values["job"],
            "tenant_id": values["tenant"],
        }
        return JobListFilter(
            columns={name: value for name, value in columns.items() if value not in {"", None}},
            search=values["q"],
            period=PERIODS[values["since"]][0] if values["since"] else None,
            shows_payloads=self.shows_payloads,
            wait=values["wait"],
        )
