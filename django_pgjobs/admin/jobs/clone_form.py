"""Form of a clone: a field for each parameter of the handler, checked by its signature."""

from __future__ import annotations

import inspect
from typing import Any, Final

from django import forms
from django.utils.translation import gettext as _

from ...definitions.arguments.encryption import upcast_arguments
from ...definitions.arguments.files import files_of
from ...definitions.arguments.typed_text import kinds_of, text_of, value_of
from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...exceptions import AttemptError, EncryptionKeyMissing, InvalidPayload, UndecodablePayload

#: Longer texts get several lines.
_LINE: Final = 60


class CloneForm(forms.Form):
    """The arguments of a job, to be changed. ``cleaned_data["arguments"]`` has them by name."""

    prefix = "arg"

    def __init__(self, job: Any, data: Any = None) -> None:
        super().__init__(data)
        self.definition = registry.load(job.job_name)
        self.job = job
        self.in_files = files_of(job.payload).keys()
        self.now = _arguments_of(job)
        names = list(self.now)
        if self.definition is not None:
            function = self.definition.function
            self.kinds = kinds_of(function, self.now)
            names = list(dict.fromkeys([*_parameters_of(self.definition), *names]))
        for name in names:
            if name not in self.in_files:
                self.fields[name] = _field_of(name, self.now, self.definition)

    def clean(self) -> dict[str, Any]:
        """Read each value by its type, and check all of them by the signature."""
        if self.definition is None:
            raise forms.ValidationError(
                _("This process has no code for that job: is its app in INSTALLED_APPS?")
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
        """Return the arguments that are too large for a field: the clone has them as they are."""
        try:
            stored = upcast_arguments(self.job) if self.in_files else {}
        except AttemptError as error:
            raise forms.ValidationError(str(error)) from None
        return {name: value for name, value in stored.items() if name not in self.now}

    def _read(self, name: str, arguments: dict[str, Any]) -> None:
        text = self.cleaned_data[name].replace("\r\n", "\n")
        kind = self.kinds[name]
        if not text and not (kind is str and self.now.get(name) is not None):
            # As it was: None, or else the default of the handler.
            if name in self.now and self.now[name] is None:
                arguments[name] = None
            return
        try:
            arguments[name] = value_of(text, kind)
        except ValueError:
            wanted = kind.__name__ if kind else "JSON"
            self.add_error(name, _("This is no %(type)s.") % {"type": wanted})


def _arguments_of(job: Any) -> dict[str, Any]:
    try:
        return upcast_arguments(job, with_files=False)
    except (EncryptionKeyMissing, UndecodablePayload):
        return {}


def _parameters_of(definition: JobDefinition) -> list[str]:
    parameters = definition.signature.parameters.values()
    return [one.name for one in parameters if one.kind is not inspect.Parameter.VAR_KEYWORD]


def _field_of(name: str, now: dict[str, Any], definition: JobDefinition | None) -> forms.CharField:
    value = now.get(name)
    text = "" if value is None else text_of(value)
    parameter = definition.signature.parameters.get(name) if definition else None
    has_default = parameter is not None and parameter.default is not inspect.Parameter.empty
    attrs = {"placeholder": repr(parameter.default)} if parameter and has_default else {}
    is_long = len(text) > _LINE or "\n" in text
    widget = forms.Textarea({**attrs, "rows": 4}) if is_long else forms.TextInput(attrs)
    return forms.CharField(label=name, initial=text, required=False, strip=False, widget=widget)
