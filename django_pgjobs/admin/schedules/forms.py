"""The schedule form, which validates the cron expression, the options and the job's arguments.

The admin saves only the fields in ``changed_data``, because maintenance writes to the same row. So
when cleaning changes a field that the user didn't touch, it adds that field to the list.
"""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import date, datetime, timedelta
from typing import Any, ClassVar, Final

from django import forms
from django.conf import settings
from django.contrib.admin.widgets import AdminTextInputWidget
from django.core.exceptions import PermissionDenied, ValidationError
from django.forms.fields import InvalidJSONInput

from ...arguments.generated import check_scheduled
from ...arguments.inputs import from_person, from_schedule
from ...arguments.payloads import decode_payload, decode_stored, encode_payload
from ...arguments.typed_text import read_arguments, read_json
from ...conf import get_settings
from ...cron.dates import in_utc, read_date
from ...cron.day_fields import refuse_ambiguous_days
from ...cron.fields import CronError
from ...cron.intervals import read_interval
from ...cron.policies import Overlap
from ...cron.timetables import get_zone, read_timing
from ...definitions.definition import MAX_NAME_BYTES, JobDefinition
from ...definitions.privacy.encryption import encrypt_arguments, encrypted_names, upcast_arguments
from ...definitions.registry import registry
from ...definitions.schedules.declaration import (
    LONGEST_JITTER,
    ScheduleOptions,
    one_at_a_time,
    stored_expression,
)
from ...definitions.tenancy.arguments import tenant_after_edit, tenant_of_arguments
from ...exceptions import (
    EncryptionKeyMissing,
    InvalidPayload,
    InvalidSchedule,
    OperationError,
    UndecodablePayload,
)
from ...models import CronSchedule
from ...operations.access.actors import Actor
from ...operations.access.tenants import find_forbidden_tenant
from ...operations.known_names import full_job_name
from ...operations.schedules.schedule_columns import (
    decrypted_payload,
    encrypted_columns,
    route_schedule,
)
from ...operations.schedules.upcoming import local_dates
from ...parsing import ParseError, parse_date, parse_datetime, parse_time_zone
from ...parsing.tenants import with_entered_key
from ...producer.guards.secrets import warn_if_arguments_look_secret
from ...producer.options import to_model_datetime
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.fields import ShortDurationField, without_signature

#: Maps form fields to the arguments of ScheduleOptions.
_OPTIONS = {
    "cron_expression": "cron",
    "timezone": "timezone",
    "tenant_id": "tenant",
    "priority": "priority",
    "max_attempts": "max_attempts",
    "catch_up": "catch_up",
    "catch_up_limit": "catch_up_limit",
    "overlap": "overlap",
    "jitter": "jitter",
    "expires": "expires",
}

_DATES: Final = ("start_at", "end_at")

#: The choice of ``overlap`` that is the same as leaving the option out in code.
_ONE_AT_A_TIME_CHOICE: Final = "undeclared"
ONE_AT_A_TIME: Final = gettext_lazy("run, but one at a time")


class PayloadField(forms.JSONField):
    """A JSON field that redisplays the submitted text: the parsed value may not be printable."""

    def to_python(self, value: Any) -> Any:
        if self.disabled or not isinstance(value, str):
            return super().to_python(value)
        try:
            return read_json(value) if value.strip() else None
        except ParseError as error:
            raise ValidationError(error.translated, code="invalid") from None

    def bound_data(self, data: Any, initial: Any) -> Any:
        return initial if self.disabled else InvalidJSONInput(data or "")


def _date_field(label: Any, help_text: Any) -> forms.CharField:
    """Return a text field, because Django's would read the time in the user's zone."""
    return forms.CharField(
        label=label, help_text=help_text, required=False, widget=AdminTextInputWidget
    )


class ScheduleForm(forms.ModelForm):  # type: ignore[type-arg]
    """Validates a schedule the same way as one that is declared in code."""

    #: The user whose tenants the arguments may name.
    actor: Actor = None

    start_at = _date_field(
        gettext_lazy("Start date"),
        gettext_lazy(
            "No runs before this, such as 2027-01-04 09:00 in the schedule's time zone. For an "
            "interval, it is the first run, and is saved in the expression."
        ),
    )
    end_at = _date_field(
        gettext_lazy("End date"),
        gettext_lazy("No runs after this. A date without a time includes that day."),
    )

    class Meta:
        model = CronSchedule
        fields: ClassVar[Any] = (
            "name",
            "enabled",
            "cron_expression",
            "timezone",
            "start_at",
            "end_at",
            "job_name",
            "tenant_id",
            "payload",
            "queue_name",
            "priority",
            "max_attempts",
            "catch_up",
            "catch_up_limit",
            "overlap",
            "jitter",
            "expires",
        )
        field_classes: ClassVar[Any] = {
            "payload": PayloadField,
            "jitter": ShortDurationField,
            "expires": ShortDurationField,
        }
        widgets: ClassVar[Any] = {
            "payload": forms.Textarea({"rows": 8, "cols": 60}),
            "job_name": AdminTextInputWidget({"list": "pg-suggestions"}),
        }
        help_texts: ClassVar[Any] = {
            "cron_expression": gettext_lazy(
                "Minute, hour, day of month, month and day of week, such as 30 6 * * 1-5. "
                "Or an interval, such as @every 90 minutes."
            ),
            "timezone": gettext_lazy("The time zone of the expression, such as Europe/Vienna."),
            "job_name": gettext_lazy("A job's full or short name."),
            "payload": gettext_lazy('The job\'s arguments as a JSON object, such as {"days": 7}.'),
        }

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        # The time zone that the cron expression itself names, as with a CRON_TZ= prefix.
        self._zone_in_expression: str | None = None
        for name, value in zip(_DATES, local_dates(self.instance), strict=True):
            self.initial[name] = f"{value:%Y-%m-%d %H:%M:%S}" if value else ""
        self._offer_one_at_a_time()
        stored = self.instance.payload
        self._encrypted_names = encrypted_names(stored) if isinstance(stored, dict) else set()
        # The stored arguments in their current form, and the error if they can't all be read.
        self._stored_arguments, self._payload_error = _current_payload(self.instance)
        # The field is missing for users who may not view payloads.
        if "payload" in self.fields:
            if self.instance.pk:
                self.initial["payload"] = self._stored_arguments
        elif self._encrypted_names:
            # Such a user must not have the arguments decrypted for another job or tenant either.
            for name in self.fields.keys() & {"job_name", "tenant_id"}:
                self.fields[name].disabled = True

    def _offer_one_at_a_time(self) -> None:
        """Add the ``overlap`` choice "run, but one at a time", if it is in use.

        It isn't a value of the column ``overlap``. It is stored as "allow" with ``one_at_a_time``.
        """
        field: Any = self.fields.get("overlap")
        # Offer it if this schedule has it, or if it is the default for a schedule that doesn't
        # set ``overlap``, which is what the function ``one_at_a_time`` returns here.
        if field and (self.instance.one_at_a_time or one_at_a_time(declares_overlap=False)):
            field.choices = [(_ONE_AT_A_TIME_CHOICE, ONE_AT_A_TIME), *field.choices]
            if self.instance.one_at_a_time:
                self.initial["overlap"] = _ONE_AT_A_TIME_CHOICE
            elif not self.instance.pk:
                self.initial.setdefault("overlap", _ONE_AT_A_TIME_CHOICE)

    def clean_overlap(self) -> str:
        choice: str = self.cleaned_data["overlap"]
        self.instance.one_at_a_time = True if choice == _ONE_AT_A_TIME_CHOICE else None
        return Overlap.ALLOW.value if choice == _ONE_AT_A_TIME_CHOICE else choice

    def clean_name(self) -> str:
        return _validate_name(self.cleaned_data["name"])

    def clean_job_name(self) -> str:
        name = _validate_name(self.cleaned_data["job_name"])
        try:
            return name if name == self.instance.job_name else full_job_name(name)
        except OperationError as error:
            raise ValidationError(str(error)) from None

    def clean_tenant_id(self) -> int:
        return with_entered_key(self.cleaned_data["tenant_id"], str(self["tenant_id"].data))

    def clean_cron_expression(self) -> str:
        expression: str = self.cleaned_data["cron_expression"]
        try:
            expression, self._zone_in_expression = read_timing(expression, None)
            if expression != self.instance.cron_expression:
                refuse_ambiguous_days(expression)
        except InvalidSchedule as error:
            raise ValidationError(str(error)) from None
        return expression

    def clean_timezone(self) -> str:
        try:
            zone = parse_time_zone(self.cleaned_data["timezone"]).key
        except ParseError as error:
            raise ValidationError(error.translated) from None
        if self._zone_in_expression is None:
            return zone
        # A CRON_TZ= prefix replaces the zone that the form was shown with, but not a typed one.
        initial_zone = self.instance.timezone if self.instance.pk else settings.TIME_ZONE
        if zone not in {self._zone_in_expression, initial_zone}:
            text = _("The cron expression names another time zone: %(zone)s.")
            raise ValidationError(text % {"zone": self._zone_in_expression})
        if self._zone_in_expression != initial_zone and "timezone" not in self.changed_data:
            # Only changed fields are saved.
            self.changed_data.append("timezone")
        return self._zone_in_expression or zone

    def clean_jitter(self) -> timedelta:
        jitter: timedelta = self.cleaned_data["jitter"]
        if jitter and not timedelta(0) <= jitter <= LONGEST_JITTER:
            raise ValidationError(_("Enter a duration from 0 to 24 hours."))
        return jitter

    def clean_queue_name(self) -> str:
        name: str = self.cleaned_data["queue_name"]
        if name:
            # Any valid expression will do, because only the queue is being checked.
            _validate_options(cron="@daily", queue=name)
        return name

    def clean_payload(self) -> dict[str, Any]:
        payload = self.cleaned_data["payload"]
        payload = {} if payload is None else payload
        if not isinstance(payload, dict):
            raise ValidationError(_("The payload must be a JSON object, {…}."))
        try:
            encode_payload(payload, max_bytes=get_settings().max_payload_bytes)
        except InvalidPayload as error:
            raise ValidationError(str(error)) from None
        return payload

    def clean(self) -> dict[str, Any]:
        """Reject a schedule that cannot fire, or whose job would reject its arguments."""
        values: dict[str, Any] = super().clean() or {}
        texts = {name: values.pop(name, "") for name in _DATES}
        if not self.errors:
            dates = {
                name: self._read_date(name, texts[name], values["timezone"]) for name in _DATES
            }
            start, end = dates.values()
            if start and end and end < start:
                raise ValidationError({"end_at": _("The end date is before the start date.")})
            _validate_options(**{_OPTIONS[name]: values[name] for name in _OPTIONS}, **dates)
            self._set_dates(dates, values)
            self._check_arguments(values)
            _validate_shard(values)
        return values

    def _read_date(self, name: str, text: str, timezone: str) -> datetime | None:
        """Read a date. An untouched one stays as stored, unless its time zone has changed."""
        is_untouched = text == self.initial[name] and timezone == self.instance.timezone
        if is_untouched or self.add_prefix(name) not in self.data:
            stored: datetime | None = self.instance.dates[_DATES.index(name)]
            return stored
        return read_typed_date(name, text, timezone)

    def _set_dates(self, dates: dict[str, datetime | None], values: dict[str, Any]) -> None:
        """Put the start and end into ``values``, and mark those that differ as changed.

        A new start of an interval is its first run, so it is saved in the expression instead.
        """
        stored = dict(zip(_DATES, self.instance.dates, strict=True))
        interval = read_interval(values["cron_expression"])
        start = dates["start_at"]
        # Only changed fields are saved.
        changed = [name for name in self.changed_data if name not in _DATES]
        new_start = start if start != stored["start_at"] else None
        if new_start and interval and interval.start_at in {None, self._stored_first_run()}:
            first = new_start.astimezone(parse_time_zone(values["timezone"]))
            options = ScheduleOptions(every=interval.every, start_at=first)
            values["cron_expression"] = stored_expression(options)
            dates = dates | {"start_at": None}
            changed.append("cron_expression")
        changed += [name for name in _DATES if dates[name] != stored[name]]
        # Without duplicates.
        self.changed_data[:] = dict.fromkeys(changed)
        values |= {name: value and to_model_datetime(value) for name, value in dates.items()}

    def _stored_first_run(self) -> datetime | None:
        """Return the start in the stored expression, if that is a valid interval with one."""
        with suppress(CronError):
            if interval := read_interval(self.instance.cron_expression):
                return interval.start_at
        return None

    def _check_arguments(self, values: dict[str, Any]) -> None:
        """Validate the arguments against the job's signature, and set the payload to store.

        This also encrypts the payload, and may take the tenant from the arguments.
        """
        # A user who may not view the payload has no field for it, but can still change the job.
        payload = values.get("payload", self._stored_arguments)
        # If the stored arguments couldn't be read, report that error, unless they were replaced.
        if self._payload_error and payload == self._stored_arguments:
            raise ValidationError(self._payload_error)
        definition = registry.find(values["job_name"])
        if definition is None:
            # Without a job definition to say what to encrypt, keep the same arguments encrypted.
            if names_to_encrypt := self._encrypted_names - encrypted_names(payload):
                owner = {name: values[name] for name in ("job_name", "tenant_id")}
                payload = encrypt_arguments(payload, names_to_encrypt, **owner)
            warn_if_arguments_look_secret(values["job_name"], payload)
            self._set_payload(payload, values)
            return
        try:
            arguments = self._decode_arguments(definition, payload)
            is_same_job = self.instance.job_name == definition.name and not self._payload_error
            previous_arguments = (
                decode_payload(json.dumps(self._stored_arguments)) if is_same_job else {}
            )
            arguments = _convert_arguments(definition, arguments, previous_arguments)
            self._check_tenant_access(definition, arguments, previous_arguments)
            values["tenant_id"] = self._choose_tenant(definition, arguments, previous_arguments)
            limit = get_settings().max_payload_bytes
            # Encode them again, because the job's schema may have converted them.
            encoded = json.loads(encode_payload(arguments, max_bytes=limit))
            columns = {"job_name": definition.name, "payload": encoded}
            payload_to_store = encrypted_columns(columns, values["tenant_id"])["payload"]
        except ParseError as error:
            raise ValidationError({"payload": error.translated}) from None
        except (InvalidPayload, InvalidSchedule, UndecodablePayload) as error:
            raise ValidationError(without_signature(error, definition)) from None
        self._set_payload(payload_to_store, values)
        self.instance.payload_version = definition.payload_version

    def _decode_arguments(self, definition: JobDefinition, payload: Any) -> dict[str, Any]:
        """Return the arguments in a payload. If it was edited, parse them by their annotations."""
        arguments = decode_payload(json.dumps(payload))
        if "payload" not in self.changed_data:
            return arguments
        # Start again from the payload, because the JSON round trip has lost digits of decimals.
        entered = {name: decode_stored(payload[name]) for name in arguments}
        # ``receiver`` is the function or schema that has the annotations.
        return read_arguments(definition.receiver, entered)

    def _check_tenant_access(
        self,
        definition: JobDefinition,
        arguments: dict[str, Any],
        previous_arguments: dict[str, Any],
    ) -> None:
        """Refuse a new value of the ``tenant_by`` argument if the user can't access its tenant."""
        name = definition.tenant_by
        if name is None:
            return
        if name in previous_arguments and previous_arguments[name] == arguments.get(name):
            return
        if find_forbidden_tenant(self.actor, definition, arguments) is not None:
            raise PermissionDenied(_("You don't have access to this tenant."))

    def _choose_tenant(
        self,
        definition: JobDefinition,
        arguments: dict[str, Any],
        previous_arguments: dict[str, Any],
    ) -> int:
        """Return the tenant that was entered, or else that of the job's ``tenant_by``."""
        entered: int = self.cleaned_data["tenant_id"]
        if definition.tenant_by is None or "tenant_id" in self.changed_data:
            return entered
        if self.instance.pk:
            tenant = tenant_after_edit(definition, entered, previous_arguments, arguments)
        else:
            tenant = entered or tenant_of_arguments(definition, arguments)
        if tenant != entered:
            # Only changed fields are saved.
            self.changed_data.append("tenant_id")
        return tenant

    def _set_payload(self, payload: dict[str, Any], values: dict[str, Any]) -> None:
        if "payload" in values:
            values["payload"] = payload
        self.instance.payload = payload


def _convert_arguments(
    definition: JobDefinition, arguments: dict[str, Any], previous_arguments: dict[str, Any]
) -> dict[str, Any]:
    """Validate the entered arguments, and return them in the form that a schedule stores."""
    # Refuse, or warn of, values that are meant to be generated for each job, because every run
    # would get the same one.
    check_scheduled(definition.receiver, arguments)
    # Convert what the user entered to the handler's types.
    typed = from_person(definition.receiver, arguments, previous_arguments)
    # Validate the arguments, without converting the unedited ones a second time.
    validated = definition.bind_again(typed, previous_arguments)
    return from_schedule(definition.receiver, validated)


def _current_payload(schedule: CronSchedule) -> tuple[Any, str | None]:
    """Return the payload, decrypted and upcast, or else its readable part and the error."""
    if not schedule.pk:
        return schedule.payload, None
    try:
        limit = get_settings().max_payload_bytes
        return json.loads(encode_payload(upcast_arguments(schedule), max_bytes=limit)), None
    except (EncryptionKeyMissing, InvalidPayload, UndecodablePayload) as error:
        return decrypted_payload(schedule), str(error)


def _validate_name(name: str) -> str:
    if len(name.encode()) > MAX_NAME_BYTES:
        raise ValidationError(_("The name must be at most %d bytes long.") % MAX_NAME_BYTES)
    return name


def _validate_shard(values: dict[str, Any]) -> None:
    try:
        shard = route_schedule(
            values["name"], values["tenant_id"], values["queue_name"], values["job_name"]
        )
    except OperationError as error:
        raise ValidationError(str(error)) from None
    if shard != get_settings().database:
        text = _("This schedule belongs on shard %(shard)s. Switch to that shard first.")
        raise ValidationError(text % {"shard": shard})


def _validate_options(**options: Any) -> None:
    try:
        ScheduleOptions(**options)
    except InvalidSchedule as error:
        raise ValidationError(str(error)) from None


def read_typed_date(name: str, text: str, timezone: str) -> datetime | None:
    """Read ``start_at`` or ``end_at`` in the schedule's time zone, or raise a ValidationError."""
    if not text:
        return None
    try:
        return in_utc(read_date(name, _parse_date_or_datetime(text, timezone), timezone), timezone)
    except ParseError as error:
        raise ValidationError({name: error.translated}) from None
    except InvalidSchedule:
        raise ValidationError({name: _("%(value)s is out of range.") % {"value": text}}) from None


def _parse_date_or_datetime(text: str, timezone: str) -> date:
    try:
        return parse_date(text)
    except ParseError:
        return parse_datetime(text, zone=get_zone(timezone))
