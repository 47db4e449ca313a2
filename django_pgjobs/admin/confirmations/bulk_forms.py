"""The inputs of a bulk action: the filter in its URL, and the forms on its confirmation page."""

from __future__ import annotations

from dataclasses import fields
from datetime import datetime
from typing import Any, Final

from django import forms
from django.http import QueryDict

from ...definitions.registry import registry
from ...exceptions import OperationError
from ...monitoring.durations import local_time
from ...operations.actions import validate_job_ids
from ...operations.actions.moves import check_destination
from ...operations.bulk import Pace
from ...operations.filters import ChosenJobs, JobFilter, UnfinishedFilter, UnsuccessfulFilter
from ...parsing import ParseError, parse_datetime, parse_decimal
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import BIGINT, is_storable, reason_field
from ..common.fields import IntegerField, TenantField
from ..common.links import parse_url_id
from ..common.shards import SHARD_PARAMETER
from ..jobs.filters import StatusField

#: The parameter that holds the query string of the list that a confirmation was opened from. The
#: name is Django's.
LIST_PARAMETER: Final = "_changelist_filters"

#: The number of jobs that a trial redrives before the rest.
_TRIAL: Final = 5

#: A redrive stops when this share of its jobs fails again.
_TOLERANCE: Final = 1 / 10


def _check_time(value: datetime) -> None:
    if not is_storable(value):
        raise forms.ValidationError(forms.DateTimeField.default_error_messages["invalid"])


class _TimeField(forms.DateTimeField):
    """Accepts Django's formats for the user's language, and ours, such as ``2 hours ago``."""

    def to_python(self, value: Any) -> datetime | None:
        try:
            return super().to_python(value)
        except forms.ValidationError:
            try:
                return parse_datetime(value, direction="past")
            except ParseError as error:
                raise forms.ValidationError(error.translated) from None


class FilterForm(forms.Form):
    """The filter in a query string. Values are not stripped, or a space would match all jobs."""

    job = forms.CharField(required=False, max_length=255, strip=False)
    queue = forms.CharField(required=False, max_length=63, strip=False)
    tenant = TenantField(required=False, strip=False)
    batch = IntegerField(required=False, min_value=1, max_value=BIGINT.stop - 1)
    status = StatusField()
    wait = forms.CharField(required=False, max_length=255, strip=False)
    fingerprint = forms.CharField(required=False, max_length=255, strip=False)
    error_classes = forms.CharField(required=False, max_length=255, strip=False)
    fault = forms.ChoiceField(required=False, choices=[("site", "site")])
    since = _TimeField(required=False, validators=[_check_time])
    until = _TimeField(required=False, validators=[_check_time])
    # A BooleanField would read "0" and "no" as true.
    all = forms.TypedChoiceField(required=False, choices=[("1", "1")], coerce=bool)

    def clean(self) -> None:
        """Reject a list of names, which would match nothing. A job's name may have a comma."""
        job = self.cleaned_data.get("job", "")
        queue = self.cleaned_data.get("queue", "")
        lists_jobs = "," in job and any(registry.find(name.strip()) for name in job.split(","))
        if lists_jobs or "," in queue:
            name = "job" if lists_jobs else "queue"
            raise forms.ValidationError(_("Send only one value for %(name)s.") % {"name": name})


def parse_filter(query: QueryDict, kind: type[UnfinishedFilter | UnsuccessfulFilter]) -> JobFilter:
    """Return the job ids in a query string or, if it has none, its filter.

    Raises:
        OperationError: a parameter is unknown or invalid.
    """
    if "id" in query:
        # The list always sends an empty id, so that an empty selection is not read as "no filter".
        ids: list[Any] = [parse_url_id(text) or text for text in query.getlist("id") if text]
        return ChosenJobs(tuple(validate_job_ids(ids)))
    form = FilterForm(query)
    # Ignoring an unknown parameter would apply the action to more jobs than intended.
    allowed_names = {SHARD_PARAMETER, LIST_PARAMETER, *(field.name for field in fields(kind))}
    if unknown := sorted(name for name in query if query[name] and name not in allowed_names):
        raise OperationError(_("This action cannot filter by %(name)s.") % {"name": unknown[0]})
    if not form.is_valid():
        name, errors = next(iter(form.errors.items()))
        raise OperationError(f"{name}: {errors[0]}" if name in form.fields else errors[0])
    values: dict[str, Any] = {
        name: local_time(value) if isinstance(value, datetime) else value
        for name, value in form.cleaned_data.items()
        if value not in ("", None)
    }
    return kind(**values)


class BulkForm(forms.Form):
    """Asks for the reason of a bulk action, which is required."""

    reason = reason_field(required=True)

    def arguments(self) -> dict[str, Any]:
        """Return the keyword arguments for ``bulk.ask()``."""
        return {"reason": self.cleaned_data["reason"]}


def skip_hooks_field() -> forms.BooleanField:
    """Return the checkbox of a cancellation that runs no ``on_failure`` hooks."""
    return forms.BooleanField(
        label=gettext_lazy("Skip failure hooks"),
        help_text=gettext_lazy(
            "This includes the hooks of the dependents and children that are cancelled."
        ),
        required=False,
    )


class CancelForm(BulkForm):
    """Also offers to skip failure hooks."""

    skip_hooks = skip_hooks_field()

    def arguments(self) -> dict[str, Any]:
        options = {"skip_hooks": True} if self.cleaned_data["skip_hooks"] else {}
        return super().arguments() | {"options": options}


class RescheduleForm(BulkForm):
    """Also asks for the new start time."""

    at = forms.DateTimeField(
        label=gettext_lazy("Earliest start"),
        required=False,
        validators=[_check_time],
        widget=forms.DateTimeInput(attrs={"type": "datetime-local"}),
        help_text=gettext_lazy("Leave empty to run the jobs now."),
    )

    def arguments(self) -> dict[str, Any]:
        at = self.cleaned_data["at"]
        options = {"at": local_time(at).isoformat()} if at else {}
        return super().arguments() | {"options": options}


class _RateField(forms.FloatField):
    """Accepts a decimal point or a decimal comma, in any language."""

    def to_python(self, value: Any) -> Any:
        try:
            return float(parse_decimal(value, marks=".,")) if value and value.strip() else None
        except ParseError as error:
            raise forms.ValidationError(error.translated) from None


class RedriveForm(BulkForm):
    """Also asks how fast to redrive. Each field applies, whatever the others say."""

    pace = forms.ChoiceField(choices=[(name, name) for name in ("trial", "all")], initial="trial")
    rate = _RateField(
        label=gettext_lazy("Jobs per second"),
        help_text=gettext_lazy("Leave empty for no limit."),
        min_value=0.01,
        max_value=1_000,
        required=False,
        widget=forms.TextInput({"inputmode": "decimal", "size": 5}),
    )
    stops = forms.BooleanField(required=False, initial=True)

    def arguments(self) -> dict[str, Any]:
        data = self.cleaned_data
        pace = Pace(
            rate=data["rate"],
            trial=_TRIAL if data["pace"] == "trial" else 0,
            tolerance=_TOLERANCE if data["stops"] else None,
        )
        return super().arguments() | {"pace": pace}


def _job_choices() -> list[tuple[str, Any]]:
    names = sorted(definition.name for definition in registry if not definition.is_foreign)
    return [("", _("unchanged")), *zip(names, names, strict=True)]


class MoveForm(BulkForm):
    """Also asks for the new queue and the new job name."""

    to_queue = forms.CharField(
        label=gettext_lazy("New queue"),
        required=False,
        widget=forms.TextInput(
            {"list": "pg-suggestions", "placeholder": gettext_lazy("unchanged")}
        ),
    )
    to_job = forms.ChoiceField(
        label=gettext_lazy("New job name"), required=False, choices=_job_choices
    )

    def clean(self) -> None:
        options = self._options()
        has_invalid_destination = bool(self.errors.keys() - {"reason"})
        if not options and not has_invalid_destination:
            raise forms.ValidationError(_("Choose a new queue, a new job name, or both."))
        if "queue" in options:
            try:
                check_destination(options["queue"], None)
            except OperationError as error:
                self.add_error("to_queue", str(error))

    def arguments(self) -> dict[str, Any]:
        return super().arguments() | {"options": self._options()}

    def _options(self) -> dict[str, str]:
        destination = {name: self.cleaned_data.get(f"to_{name}") for name in ("queue", "job")}
        return {name: value for name, value in destination.items() if value}
