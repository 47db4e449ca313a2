"""The form that overrides a limit for one tenant or key, and the confirmation that resumes it.

A limit with ``per_tenant`` or ``by`` is counted separately for each tenant, or for each value of
some arguments. The *stored key* is the text that identifies one of these parts: the tenant, if
any, followed by the arguments as JSON. An override replaces the limit's numbers for one key, and
an override of 0 pauses its jobs. Resuming removes those zeros, for all jobs or for one key.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, cast

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect

from ...conf import get_connection, get_shards
from ...definitions.definition import is_text
from ...definitions.gates.keys import LONGEST, shared_key, split_key
from ...definitions.gates.limits import Limit as Declaration
from ...exceptions import OperationError
from ...models import Limit
from ...models.internal import LimitOverride
from ...monitoring.durations import duration
from ...operations.access.actors import Actor
from ...operations.actions.limit_keys import find_limit_declarations, override_key, stored_key
from ...operations.actions.limits import CHANGE_LIMIT, COLUMNS, override_limit
from ...operations.typed_keys import read_key_part
from ...schema.gate_names import LIMIT
from ...shards import ask_each, on_shard
from ...store.gates.overrides import may_override_keys
from ...store.monitoring.stuck import list_limit_rules
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import ConfigAdmin, ExtraPagesAdmin, is_storable, reason_field
from ..common.edits import ChangeFormMixin
from ..common.fields import TenantField, count_field
from ..common.links import admin_url, overview_url
from ..common.timeouts import with_timeout
from ..confirmations.base import Confirmation, Prompt
from .limit_pages import is_in_use, read_key_label
from .limits import pause_removals, resume_field

_HELP: Final = gettext_lazy("Leave empty for no override. 0 pauses these jobs.")


class OverrideForm(ChangeFormMixin, forms.Form):
    """The numbers of an override."""

    concurrency = count_field(gettext_lazy("Concurrency override"), _HELP)
    per_period = count_field(gettext_lazy("Per-period override"), _HELP)
    resume = resume_field()
    reason = reason_field(required=False)

    def read_key(self) -> str:
        """Return the stored key to override."""
        return str(self.initial["key"])

    def read_numbers(self) -> dict[str, int | None]:
        """Return the changed numbers, or else both, for a shard that has missed them.

        None removes that number's override.
        """
        options = [option for option in COLUMNS if option in self.changed_data] or COLUMNS
        numbers: dict[str, int | None] = {option: self.cleaned_data[option] for option in options}
        return {**numbers, **pause_removals(self, COLUMNS)}


class NewOverrideForm(OverrideForm):
    """Also asks for the tenant or key, which doesn't need to have had a job yet."""

    def __init__(self, data: Any, declaration: Declaration) -> None:
        super().__init__(data)
        self._declaration = declaration
        fields: dict[str, forms.Field] = {}
        if declaration.per_tenant:
            help_text = _("Its name, id or UUID.")
            fields["tenant"] = TenantField(label=_("Tenant"), help_text=help_text, among=None)
        help_text = _("Text, an id or a UUID.")
        if declaration.per_tenant:
            help_text += " " + _("Leave empty for each of the tenant's keys.")
        for name in declaration.by:
            fields[f"arg-{name}"] = forms.CharField(
                label=name, help_text=help_text, required=not declaration.per_tenant
            )
        self.fields = fields | self.fields
        del self.fields["resume"]

    def read_key(self) -> str:
        """Return the stored key of what was entered, or raise OperationError."""
        # Without a tenant field, pass ``...``, which stands for "no tenant was given".
        tenant = self.cleaned_data.get("tenant", ...)
        values = tuple(self.cleaned_data[f"arg-{name}"] for name in self._declaration.by)
        if not any(values):
            return stored_key(self._declaration, tenant=tenant)
        if not all(values):
            raise OperationError(_("Fill in all parts of the key, or none."))
        typed = zip(self._declaration.by, values, strict=True)
        parts = tuple(read_key_part(self._declaration, name, text) for name, text in typed)
        key = parts if len(parts) > 1 else parts[0]
        return stored_key(self._declaration, tenant=tenant, key=key)

    def read_numbers(self) -> dict[str, int | None]:
        """Return only the filled fields.

        This form doesn't show the key's existing override, so an empty field must not remove it.
        """
        numbers = super().read_numbers()
        if all(number is None for number in numbers.values()):
            raise OperationError(_("Enter at least one number."))
        return {option: number for option, number in numbers.items() if number is not None}


def override_view(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """Override the limit ``name`` for a stored ``key``, or else for one that the user enters."""
    if not page.has_change_permission(request):
        raise PermissionDenied
    limit = _find_limit(page, request)
    if not page.has_change_permission(request, limit):
        raise PermissionDenied
    key = request.GET.get("key", "")
    data = request.POST if request.method == "POST" else None
    back = admin_url(request, "limit")
    with cast("ConfigAdmin", page).lock_if_posted(request, limit.name):
        form = _form_for_key(data, limit, key) if key else _form_for_new_key(data, limit)
        if form.is_valid():
            try:
                _save(page, request, limit, form)
            except OperationError as error:
                form.add_error(None, str(error))
            else:
                return HttpResponseRedirect(back)
    return page.render(
        request,
        "pgjobs/confirm.html",
        title=_("Override limit %(name)s") % {"name": limit.name},
        paragraphs=_describe(request, limit, key),
        form=form,
        button=_("Save override"),
        alternative={
            "url": admin_url(request, "limit", "change", limit.name),
            "label": _("Change for all"),
        },
        back=back,
    )


def _find_limit(page: ExtraPagesAdmin, request: HttpRequest) -> Limit:
    """Return the limit in ``?name=``, or raise Http404."""
    limit: Limit | None = page.get_object(request, request.GET.get("name", ""))
    if limit is None:
        raise Http404("There is no such limit.")
    return limit


def _check_key(key: str) -> None:
    """Raise Http404 unless a job can have this stored key."""
    tenant, arguments = split_key(key)
    if not is_storable(tenant or 0) or (arguments and not is_text(arguments, LONGEST)):
        raise Http404("No job can have this key.")


def _form_for_key(data: Any, limit: Limit, key: str) -> OverrideForm:
    _check_key(key)
    numbers = dict.fromkeys(COLUMNS) | _read_override(limit, key)
    return OverrideForm(data, initial={"key": key, **numbers})


def _read_override(limit: Limit, key: str) -> dict[str, Any]:
    """Return the numbers of a key's own override; empty if it has none."""
    if not may_override_keys(get_connection()):
        return {}
    stored = LimitOverride.objects.filter(gate=f"{LIMIT}{limit.name}/{key}")
    return dict(stored.values(*COLUMNS).first() or {})


def _form_for_new_key(data: Any, limit: Limit) -> OverrideForm:
    for declaration in find_limit_declarations(limit.name):
        if declaration.per_tenant or declaration.by:
            return NewOverrideForm(data, declaration)
    raise Http404("No job declares this limit with per_tenant or by.")


def _save(page: ExtraPagesAdmin, request: HttpRequest, limit: Limit, form: OverrideForm) -> None:
    key = form.read_key()
    reason = form.cleaned_data["reason"]
    resume = form.cleaned_data.get("resume", False)
    with on_shard(None):
        override_key(request.user, limit.name, key, reason, resume=resume, **form.read_numbers())
    text = _("Limit %(name)s was changed only for %(key)s.")
    values = {"name": limit.name, "key": read_key_label(request, key)}
    page.message_user(request, text % values, messages.SUCCESS)
    if resume:
        warn_if_paused(page, request, limit, key)
    if isinstance(form, NewOverrideForm) and _is_unused(limit, key):
        text = _("No job is using this key right now. If you expected one, check the spelling.")
        page.message_user(request, text, messages.WARNING)


def _is_unused(limit: Limit, key: str) -> bool:
    answers = ask_each(lambda: with_timeout(lambda: is_in_use(limit.name, key)), get_shards())
    # After a timeout, the answer is None.
    return all(answer is False for answer in answers.values())


def warn_if_paused(page: ExtraPagesAdmin, request: HttpRequest, limit: Limit, key: str) -> bool:
    """Warn if jobs that were just resumed still can't start. Return whether it warned."""
    subject = f"{limit.name}/{key}" if key else limit.name
    is_paused = any(rule.is_zero for rule in list_limit_rules(get_connection(), [subject]))
    if is_paused:
        text = _("The jobs are still paused: the limit is 0 for their tenant, or for all jobs.")
        page.message_user(request, text, messages.WARNING)
    return is_paused


def _describe(request: HttpRequest, limit: Limit, key: str) -> list[str]:
    """Say which jobs the form changes, and what applies to the others."""
    if key:
        scope = _("This changes the limit only for %(key)s.") % {
            "key": read_key_label(request, key)
        }
    else:
        scope = _("This changes the limit only for the jobs that you specify below.")
    # ``seats`` and ``uses`` are the limit's concurrency and its starts per period.
    others = _("Default concurrency: %(concurrency)s. Default rate: %(rate)s per %(period)s.") % {
        "concurrency": _("unlimited") if limit.seats is None else limit.seats,
        "rate": _("unlimited") if limit.uses is None else limit.uses,
        "period": duration(limit.period),
    }
    if 0 in {limit.at_a_time_override, limit.per_period_override}:
        others = _("The limit is paused for all jobs. An override applies once that is lifted.")
    tenant, arguments = split_key(key)
    # Without arguments, shared_key() returns the key that stands for the tenant as a whole.
    if arguments and _read_override(limit, shared_key({}, (), tenant_id=tenant)):
        inherited = _(
            "The tenant has an override too, on its own row. It applies where a field is empty, "
            "and its 0 pauses all keys."
        )
        return [scope, others, inherited]
    return [scope, others]


@dataclass(frozen=True, slots=True)
class PausedLimit:
    """A limit, and one of its stored keys. The key is empty for all jobs."""

    limit: Limit
    key: str

    def read_zero_options(self) -> list[str]:
        """Return the names of the options that are overridden with 0 on the current shard."""
        if self.key:
            numbers = _read_override(self.limit, self.key)
        else:
            row = Limit.objects.filter(pk=self.limit.pk).first()
            numbers = {option: getattr(row, column, None) for option, column in COLUMNS.items()}
        return [option for option, number in numbers.items() if number == 0]

    def resume(self, actor: Actor, reason: str) -> bool:
        """Remove the zeros on the current shard, and return whether there were any."""
        # Setting an option to None removes its override.
        removals: dict[str, Any] = dict.fromkeys(self.read_zero_options())
        if not removals:
            return False
        if self.key:
            override_key(actor, self.limit.name, self.key, reason, **removals)
        else:
            override_limit(actor, self.limit.name, reason, **removals)
        return True


class _Resume(Confirmation[PausedLimit]):
    """Removes only the overrides of 0. Another override may be what a customer's plan allows."""

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        limit = _find_limit(page, request)
        if not page.has_change_permission(request, limit):
            raise PermissionDenied
        key = request.GET.get("key", "")
        _check_key(key)
        return self.confirm(page, request, PausedLimit(limit, key))

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: PausedLimit
    ) -> dict[str, Any]:
        if subject.key:
            title = _("Resume limit %(name)s for %(key)s?")
            effect = _("This removes the override of 0. Any other override stays.")
        else:
            title = _("Resume limit %(name)s?")
            effect = _("This removes the override of 0. Paused tenants and keys stay paused.")
        values = {"name": subject.limit.name, "key": read_key_label(request, subject.key)}
        return Prompt(title % values, [effect], _("Resume"))._asdict()

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: PausedLimit, form: forms.Form
    ) -> HttpResponse | None:
        reason = form.cleaned_data["reason"]
        try:
            # A shard that was down during an earlier attempt has zeros that the others don't.
            answers = ask_each(lambda: subject.resume(request.user, reason), get_shards())
        except OperationError as error:
            form.add_error(None, str(error))
            return None
        lifted = any(answers.values())
        if not warn_if_paused(page, request, subject.limit, subject.key):
            text = _("The jobs were resumed.") if lifted else _("The jobs were not paused.")
            page.message_user(request, text, messages.SUCCESS if lifted else messages.INFO)
        return HttpResponseRedirect(overview_url(request))


RESUME: Final[_Resume] = _Resume(permission=CHANGE_LIMIT)
