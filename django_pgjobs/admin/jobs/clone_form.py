"""The form for cloning a job: one field per handler parameter, validated by the signature."""

from __future__ import annotations

import inspect
from typing import Any, Final

from django import forms
from django.http import QueryDict
from django.utils.translation import gettext as _

from ...definitions.arguments.encryption import upcast_arguments
from ...definitions.arguments.files import files_of
from ...definitions.arguments.typed_text import kinds_of, text_of, value_of
from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...exceptions import AttemptError, EncryptionKeyMissing, InvalidPayload, UndecodablePayload
from ...models.jobs import BaseJob

#: Longer values get a textarea.
_LINE: Final = 60


class CloneForm(forms.Form):
    """Edits a job's arguments. ``cleaned_data["arguments"]`` has the result, by name."""

    prefix = "arg"

    def __init__(self, job: BaseJob, data: QueryDict | None = None) -> None:
        super().__init__(data)
        self.definition = registry.load(job.job_name)
        self.job = job
        self.in_files = files_of(job.payload).keys()
        self.original = _arguments_of(job)
        names = list(self.original)
        if self.definition is not None:
            function = self.definition.function
            self.kinds = kinds_of(function, self.original)
            names = list(dict.fromkeys([*_parameters_of(self.definition), *names]))
        for name in names:
            if name not in self.in_files:
                self.fields[name] = _field_of(name, self.original, self.definition)

    def clean(self) -> dict[str, Any]:
        """Parse each value by its type, then validate all of them against the signature."""
        if self.definition is None:
            raise forms.ValidationError(
                _("This job is not registered in this process. Is its app in INSTALLED_APPS?")
            )
        arguments = self._read_files()
        for name in self.fields:
            if name not in self.errors:
                self._read(name, arguments)
        if not self.errors:
            try:
                self.definition.bind((), arguments)
            except InvalidPayload as error:
                raise forms.ValidationError(str(error)) from None
        return {"arguments": arguments}

    def _read_files(self) -> dict[str, Any]:
        """Return the arguments stored in files. They are too large to edit, so they are copied."""
        try:
            stored = upcast_arguments(self.job) if self.in_files else {}
        except AttemptError as error:
            raise forms.ValidationError(str(error)) from None
        return {name: value for name, value in stored.items() if name not in self.original}

    def _read(self, name: str, arguments: dict[str, Any]) -> None:
        text = self.cleaned_data[name].replace("\r\n", "\n")
        kind = self.kinds[name]
        if not text and not (kind is str and self.original.get(name) is not None):
            # An empty field keeps an original None; otherwise the handler's default applies.
            if name in self.original and self.original[name] is None:
                arguments[name] = None
            return
        try:
            arguments[name] = value_of(text, kind)
        except ValueError:
            wanted = kind.__name__ if kind else "JSON"
            self.add_error(name, _("Enter a valid %(type)s value.") % {"type": wanted})


def _arguments_of(job: BaseJob) -> dict[str, Any]:
    try:
        return upcast_arguments(job, with_files=False)
    except (EncryptionKeyMissing, UndecodablePayload):
        return {}


def _parameters_of(definition: JobDefinition) -> list[str]:
    parameters = definition.signature.parameters.values()
    return [one.name for one in parameters if one.kind is not inspect.Parameter.VAR_KEYWORD]


def _field_of(
    name: str, original: dict[str, Any], definition: JobDefinition | None
) -> forms.CharField:
    value = original.get(name)
    text = "" if value is None else text_of(value)
    parameter = definition.signature.parameters.get(name) if definition else None
    has_default = parameter is not None and parameter.default is not inspect.Parameter.empty
    attrs = {"placeholder": repr(parameter.default)} if parameter and has_default else {}
    is_long = len(text) > _LINE or "\n" in text
    widget = forms.Textarea({**attrs, "rows": 4}) if is_long else forms.TextInput(attrs)
    return forms.CharField(label=name, initial=text, required=False, strip=False, widget=widget)
