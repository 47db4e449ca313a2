"""The confirmations that cap a tenant's concurrency and remove its cap."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from django import forms
from django.contrib import messages
from django.contrib.admin.utils import flatten_fieldsets
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict

from ..administration.access.actors import has_permission
from ..administration.access.tenants import may_access_tenant
from ..administration.operations.tenant_caps import ADD_TENANT, CHANGE_TENANT, set_cap
from ..exceptions import OperationError
from ..models import TenantConfig
from ..observability.tenant_keys import read_tenant_labels
from ..observability.tenant_names import find_tenant_id, format_tenant
from ..translation import gettext as _
from ..translation import gettext_lazy
from .common.base import ExtraPagesAdmin, may_see_payloads, reason_field
from .common.fields import IntegerField
from .common.links import overview_url, parse_url_id
from .confirmations.base import Confirmation
from .tenants import is_being_moved


class Tenant(NamedTuple):
    """The tenant of a confirmation, with its cap and the one that its link proposes."""

    id: int
    label: str
    cap: int | None
    proposed: int | None


class CapForm(forms.Form):
    """Asks for the cap and an optional reason."""

    max_concurrent_jobs = IntegerField(
        label=gettext_lazy("Max concurrent jobs"),
        help_text=gettext_lazy("0 pauses these jobs."),
        min_value=0,
        max_value=2**31 - 1,
    )
    reason = reason_field(required=False)


class _CapConfirmation(Confirmation[Tenant]):
    """Changes the cap of the tenant in ``?tenant=``.

    Like the tenant's settings form, it applies only to the page's shard.
    """

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        tenant_id = find_tenant_id(request.GET.get("tenant", ""))
        if tenant_id is None or not may_access_tenant(request.user, tenant_id):
            raise Http404("There is no such tenant.")
        config = page.get_object(request, str(tenant_id))
        if config is None and TenantConfig.objects.filter(pk=tenant_id).exists():
            # A subclass's get_queryset() hides the row.
            raise Http404("There is no such tenant.")
        if not _may_edit_cap(page, request, config):
            raise PermissionDenied
        names = read_tenant_labels([tenant_id], shows_payloads=may_see_payloads(request))
        tenant = Tenant(
            tenant_id,
            format_tenant(tenant_id, names),
            None if config is None else config.max_concurrent_jobs,
            parse_url_id(request.GET.get("max_concurrent_jobs", "")),
        )
        return self.confirm(page, request, tenant)

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: Tenant, form: forms.Form
    ) -> HttpResponse | None:
        cap = form.cleaned_data.get("max_concurrent_jobs")
        try:
            set_cap(request.user, subject.id, cap, form.cleaned_data["reason"])
        except OperationError as error:
            form.add_error(None, str(error))
            return None
        page.message_user(request, describe_cap(subject.label, cap), messages.SUCCESS)
        return HttpResponseRedirect(overview_url(request))


def _may_edit_cap(
    page: ExtraPagesAdmin, request: HttpRequest, config: TenantConfig | None
) -> bool:
    """Return whether the tenant's form allows it, which a project's subclass may restrict."""
    if config is None:
        may_save = has_permission(request.user, ADD_TENANT) and page.has_add_permission(request)
    else:
        # set_cap() refuses a tenant that is being moved, and says why.
        may_save = page.has_change_permission(request, None if is_being_moved(config) else config)
    form_fields = set(flatten_fieldsets(page.get_fieldsets(request, config)))
    editable = form_fields.difference(page.get_readonly_fields(request, config))
    return may_save and "max_concurrent_jobs" in editable


class _Cap(_CapConfirmation):
    def make_form(self, subject: Tenant, data: QueryDict | None) -> forms.Form:
        return CapForm(data, initial={"max_concurrent_jobs": subject.proposed})

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: Tenant
    ) -> dict[str, Any]:
        effect = _(
            "The cap applies to all of the tenant's jobs, in every queue. Running jobs continue, "
            "and the others wait for their turn."
        )
        return {
            "title": _("Cap tenant %(tenant)s?") % {"tenant": subject.label},
            "paragraphs": [describe_cap(subject.label, subject.cap), effect],
            "button": _("Cap tenant"),
            "back": overview_url(request),
        }


class _Uncap(_CapConfirmation):
    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: Tenant
    ) -> dict[str, Any]:
        is_paused = subject.cap == 0
        title = _("Resume tenant %(tenant)s?") if is_paused else _("Remove the cap of %(tenant)s?")
        effect = _("Without a cap, its jobs start as fast as the workers can take them.")
        return {
            "title": title % {"tenant": subject.label},
            "paragraphs": [describe_cap(subject.label, subject.cap), effect],
            "button": _("Resume") if is_paused else _("Remove cap"),
            "back": overview_url(request),
        }


CAP: Final[_Cap] = _Cap(permission=CHANGE_TENANT)
UNCAP: Final[_Uncap] = _Uncap(permission=CHANGE_TENANT)


def describe_cap(tenant: str, cap: int | None) -> str:
    """Say how many jobs a tenant may run at once."""
    if cap is None:
        text = _("Tenant %(tenant)s has no cap.")
    elif cap == 0:
        text = _("Tenant %(tenant)s is paused.")
    else:
        text = _("Tenant %(tenant)s is capped at a concurrency of %(most)d.")
    return text % {"tenant": tenant, "most": cap}
