"""Forms for arguments: one field per handler parameter, validated by the signature."""

from __future__ import annotations

import inspect
from collections.abc import Collection, Mapping
from enum import Enum
from typing import Any, Final

from django import forms
from django.http import QueryDict

from ...arguments.inputs import reject_edits_of_hidden_state
from ...arguments.typed_text import allows_none, format_input_text, read_argument
from ...definitions.definition import JobDefinition
from ...definitions.django_tasks import DjangoTaskDefinition
from ...definitions.files import referenced_files
from ...definitions.privacy.encryption import upcast_arguments
from ...definitions.privacy.masking import REDACTED, mask_arguments
from ...definitions.registry import registry
from ...exceptions import AttemptError, EncryptionKeyMissing, InvalidPayload, UndecodablePayload
from ...models.jobs import BaseJob
from ...parsing import ParseError
from ...utils.translation import gettext as _
from ..common.fields import without_signature

#: Longer values get a textarea.
_LINE_LENGTH: Final = 60


class ArgumentsForm(forms.Form):
    """Edits arguments. ``cleaned_data["arguments"]`` has the result, by name."""

    prefix = "arg"

    #: Arguments that are too large to edit.
    names_in_files: Collection[str] = ()

    def __init__(
        self,
        definition: JobDefinition | None,
        original: Mapping[str, Any] | None = None,
        data: QueryDict | None = None,
    ) -> None:
        super().__init__(data)
        self.definition = definition
        self.original = dict(original or {})
        signature = definition.signature if definition else inspect.Signature()
        # One of Django's tasks stores its call as "args" and "kwargs". If possible, show a field
        # for each parameter of its function instead.
        if (
            isinstance(definition, DjangoTaskDefinition)
            and definition.is_editable_by_name(self.original)
            and not self.names_in_files
        ):
            self.original = definition.by_name(self.original)
            signature = definition.call_signature
        # The arguments as they are shown, with ``REDACTED`` in place of secrets.
        self._masked = mask_arguments(definition.name if definition else "", self.original)
        for name in dict.fromkeys([*_parameter_names(signature), *self.original]):
            if name not in self.names_in_files:
                self.fields[name] = _argument_field(name, self._masked, signature)

    def clean(self) -> dict[str, Any]:
        """Parse each value by its type, then validate all of them against the signature."""
        if self.definition is None:
            raise forms.ValidationError(
                _("This job is not registered in this process. Is its app in INSTALLED_APPS?")
            )
        # Arguments that are stored in files have no field, and are copied unchanged.
        file_arguments = self._read_files()
        arguments: dict[str, Any] = {}
        for name in self.fields:
            if name not in self.errors:
                try:
                    arguments |= self._parse_argument(self.definition, name)
                except ParseError as error:
                    self.add_error(name, error.translated)
                except forms.ValidationError as error:
                    self.add_error(name, error)
        if not self.errors:
            try:
                # Refuse an edit of an object that the form has shown only in part. Then convert
                # the entered values to the handler's types, and check them against its signature.
                reject_edits_of_hidden_state(arguments, self.original)
                entered = self.definition.from_person(arguments, self.original)
                arguments = file_arguments | entered
                self.definition.bind((), self.definition.rebuild_arguments(arguments))
            except InvalidPayload as error:
                raise forms.ValidationError(without_signature(error, self.definition)) from None
        return {"arguments": arguments}

    def _read_files(self) -> dict[str, Any]:
        """Return the arguments that are stored in files. Only a clone has any."""
        return {}

    def _parse_argument(self, definition: JobDefinition, name: str) -> dict[str, Any]:
        """Return the field's argument, or nothing if the handler's default applies."""
        text = self.cleaned_data[name].replace("\r\n", "\n")
        stored_value = self.original.get(name)
        shown_text = self.fields[name].initial.replace("\r\n", "\n")
        if name in self.original and text == shown_text:
            if not (isinstance(stored_value, str) and stored_value):
                # Keep the original value: its text loses details, such as a time zone's name.
                return {name: stored_value}
            # Parse an unchanged string too, which corrects one that was enqueued for an int.
            text = stored_value
        elif REDACTED in text and self._masked.get(name) != stored_value:
            raise forms.ValidationError(
                _("To change this argument, replace %(mask)s with the real value.")
                % {"mask": REDACTED}
            )
        # ``annotation_source`` returns the function or schema that has this argument's annotation.
        source = definition.annotation_source(name)
        if text:
            return {name: read_argument(source, name, text, stored_value)}
        if not allows_none(source, name):
            return {name: ""} if isinstance(stored_value, str) else {}
        # The empty field shows the default, if there is one.
        parameter = definition.call_signature.parameters.get(name)
        is_required = parameter is not None and parameter.default is parameter.empty
        return {name: None} if is_required else {}


class CloneForm(ArgumentsForm):
    """Edits the arguments of an existing job."""

    def __init__(self, job: BaseJob, data: QueryDict | None = None) -> None:
        self.job = job
        self.names_in_files = referenced_files(job.payload).keys()
        super().__init__(registry.load(job.job_name), _read_arguments(job), data)

    def _read_files(self) -> dict[str, Any]:
        """Return the arguments stored in files. They are too large to edit, so they are copied."""
        try:
            stored = upcast_arguments(self.job) if self.names_in_files else {}
        except AttemptError as error:
            raise forms.ValidationError(str(error)) from None
        return {name: value for name, value in stored.items() if name not in self.original}


def _read_arguments(job: BaseJob) -> dict[str, Any]:
    try:
        return upcast_arguments(job, with_files=False)
    except (EncryptionKeyMissing, UndecodablePayload):
        return {}


def _parameter_names(signature: inspect.Signature) -> list[str]:
    parameters = signature.parameters.values()
    return [
        parameter.name
        for parameter in parameters
        if parameter.kind is not inspect.Parameter.VAR_KEYWORD
    ]


def _format_default(default: Any) -> str:
    return str(default.value) if isinstance(default, Enum) else repr(default)


def _argument_field(
    name: str, original: dict[str, Any], signature: inspect.Signature
) -> forms.CharField:
    value = original.get(name)
    text = "" if value is None else format_input_text(value)
    parameter = signature.parameters.get(name)
    attrs = {}
    if parameter is not None and parameter.default is not inspect.Parameter.empty:
        attrs["placeholder"] = _format_default(parameter.default)
    is_long = len(text) > _LINE_LENGTH or "\n" in text
    widget = forms.Textarea({**attrs, "rows": 4}) if is_long else forms.TextInput(attrs)
    return forms.CharField(label=name, initial=text, required=False, strip=False, widget=widget)
