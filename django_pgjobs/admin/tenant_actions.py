"""The confirmations that pause, resume, cap, offboard and erase a tenant, on all shards."""

from __future__ import annotations

from abc import abstractmethod
from datetime import timedelta
from typing import Any, Final, NamedTuple

from django import forms
from django.contrib.admin.utils import flatten_fieldsets
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, QueryDict

from ..exceptions import OperationError
from ..models import TenantConfig
from ..monitoring.tenant_keys import read_tenant_labels
from ..operations.access.actors import has_permission
from ..operations.access.tenants import may_access_tenant
from ..operations.actions import CANCEL_JOB, tenant_caps
from ..operations.actions.erasure import ERASE_JOB
from ..operations.actions.tenant_caps import ADD_TENANT, CHANGE_TENANT, LARGEST_CAP
from ..operations.actions.tenant_erasure import erase_tenant, preview_tenant
from ..operations.actions.tenant_offboarding import OFFBOARD_PERMISSIONS, offboard_tenant
from ..operations.tenant_names import find_tenant_id, format_tenant
from ..shards import on_shard
from ..utils.translation import gettext as _
from ..utils.translation import gettext_lazy
from .common.base import ExtraPagesAdmin, may_see_payloads, reason_field
from .common.fields import IntegerField
from .common.links import parse_url_id
from .common.tabs import tenant_url
from .common.tenancy import is_being_moved
from .confirmations.base import Prompt, SettingConfirmation, describe_pause
from .confirmations.bulk_forms import BulkForm
from .job_names.actions import PauseJobForm

#: How long an offboarding waits for running jobs to stop.
_TIMEOUT: Final = timedelta(seconds=10)


class Tenant(NamedTuple):
    """The tenant of a confirmation, with its settings and the cap that its link proposes."""

    id: int
    label: str
    config: TenantConfig
    proposed: int | None


class CapForm(forms.Form):
    """Asks for the cap and an optional reason."""

    max_concurrent_jobs = IntegerField(
        label=gettext_lazy("Max concurrent jobs"),
        help_text=gettext_lazy("0 pauses these jobs."),
        min_value=0,
        max_value=LARGEST_CAP,
    )
    reason = reason_field(required=False)


class OffboardForm(forms.Form):
    """Asks whether failure hooks run, and for a required reason."""

    run_hooks = forms.BooleanField(
        label=gettext_lazy("Run the failure hooks of the cancelled jobs"), required=False
    )
    reason = reason_field(required=True)


class TenantConfirmation(SettingConfirmation[Tenant]):
    """Confirms an action on the tenant in ``?tenant=``."""

    def may_change(
        self, page: ExtraPagesAdmin, request: HttpRequest, config: TenantConfig | None
    ) -> bool:
        """Return whether the user may take the action on the tenant with these settings."""
        return _may_edit_cap(page, request, config)

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        tenant_id = find_tenant_id(request.GET.get("tenant", ""))
        if tenant_id is None or not may_access_tenant(request.user, tenant_id):
            raise Http404("There is no such tenant.")
        config = page.get_object(request, str(tenant_id))
        if config is None and TenantConfig.objects.filter(pk=tenant_id).exists():
            # A subclass's get_queryset() hides the row.
            raise Http404("There is no such tenant.")
        if not self.may_change(page, request, config):
            raise PermissionDenied
        names = read_tenant_labels([tenant_id], shows_payloads=may_see_payloads(request))
        tenant = Tenant(
            tenant_id,
            format_tenant(tenant_id, names),
            config or TenantConfig(tenant_id),
            parse_url_id(request.GET.get("max_concurrent_jobs", "")),
        )
        return self.confirm(page, request, tenant)

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: Tenant
    ) -> dict[str, Any]:
        with on_shard(None):
            prompt = self.prompt(request, subject)
        return prompt._asdict() | {"title": prompt.title % {"tenant": subject.label}}

    def back(self, request: HttpRequest, tenant: Tenant) -> str:
        return tenant_url(request, tenant.id)

    @abstractmethod
    def prompt(self, request: HttpRequest, tenant: Tenant) -> Prompt:
        """Return the page's texts. The title has the placeholder ``tenant``."""


def _may_edit_cap(
    page: ExtraPagesAdmin, request: HttpRequest, config: TenantConfig | None
) -> bool:
    """Return whether the tenant's form allows it, which a project's subclass may restrict."""
    if config is None:
        may_save = has_permission(request.user, ADD_TENANT) and page.has_add_permission(request)
    else:
        # The operation refuses a tenant that is being moved, and says why.
        may_save = page.has_change_permission(request, None if is_being_moved(config) else config)
    form_fields = set(flatten_fieldsets(page.get_fieldsets(request, config)))
    editable = form_fields.difference(page.get_readonly_fields(request, config))
    return may_save and "max_concurrent_jobs" in editable


class _Pause(TenantConfirmation):
    def prompt(self, request: HttpRequest, tenant: Tenant) -> Prompt:
        effect = _("Its running jobs continue, and the others wait, in every queue.")
        pause = describe_pause(tenant.config if tenant.config.is_paused else None)
        return Prompt(_("Pause tenant %(tenant)s?"), [pause or effect], _("Pause tenant"))

    def run(self, request: HttpRequest, tenant: Tenant, data: dict[str, Any]) -> tuple[bool, str]:
        if tenant_caps.pause_tenant(request.user, tenant.id, **data):
            return True, describe_cap(tenant.label, 0)
        return False, describe_pause(tenant.config, is_refused=True)


class _Resume(TenantConfirmation):
    def prompt(self, request: HttpRequest, tenant: Tenant) -> Prompt:
        cap = describe_cap(tenant.label, tenant.config.cap)
        return Prompt(_("Resume tenant %(tenant)s?"), [cap], _("Resume"))

    def run(self, request: HttpRequest, tenant: Tenant, data: dict[str, Any]) -> tuple[bool, str]:
        if tenant_caps.resume_tenant(request.user, tenant.id, **data):
            return True, _("Tenant %(tenant)s was resumed.") % {"tenant": tenant.label}
        return False, _("Tenant %(tenant)s is not paused.") % {"tenant": tenant.label}


class _Cap(TenantConfirmation):
    def make_form(self, subject: Tenant, data: QueryDict | None) -> forms.Form:
        return CapForm(data, initial={"max_concurrent_jobs": subject.proposed})

    def prompt(self, request: HttpRequest, tenant: Tenant) -> Prompt:
        effect = _(
            "The cap applies to all of the tenant's jobs, in every queue. Running jobs continue, "
            "and the others wait for their turn."
        )
        paragraphs = [describe_cap(tenant.label, tenant.config.max_concurrent_jobs), effect]
        return Prompt(_("Cap tenant %(tenant)s?"), paragraphs, _("Cap tenant"))

    def run(self, request: HttpRequest, tenant: Tenant, data: dict[str, Any]) -> tuple[bool, str]:
        cap = data.get("max_concurrent_jobs")
        tenant_caps.change_tenant(request.user, tenant.id, cap=cap, reason=data["reason"])
        text = describe_cap(tenant.label, cap)
        if cap != 0 and tenant.config.is_paused:
            return False, " ".join([text, _("It stays paused until it is resumed.")])
        return True, text


class _Uncap(_Cap):
    def make_form(self, subject: Tenant, data: QueryDict | None) -> forms.Form:
        return self.form(data)

    def prompt(self, request: HttpRequest, tenant: Tenant) -> Prompt:
        effect = _("Without a cap, its jobs start as fast as the workers can take them.")
        paragraphs = [describe_cap(tenant.label, tenant.config.max_concurrent_jobs), effect]
        return Prompt(_("Remove the cap of %(tenant)s?"), paragraphs, _("Remove cap"))


class _Offboard(TenantConfirmation):
    def is_allowed(self, request: HttpRequest) -> bool:
        return all(has_permission(request.user, name) for name in OFFBOARD_PERMISSIONS)

    def may_change(
        self, page: ExtraPagesAdmin, request: HttpRequest, config: TenantConfig | None
    ) -> bool:
        may_delete = page.has_delete_permission(request, config)
        return may_delete and super().may_change(page, request, config)

    def prompt(self, request: HttpRequest, tenant: Tenant) -> Prompt:
        effect = _(
            "This pauses the tenant, deletes its schedules, cancels its jobs, and then deletes "
            "its settings and quotas. Lock the customer out first, because new jobs would run."
        )
        try:
            found = offboard_tenant(request.user, tenant.id, dry_run=True)
        except OperationError as error:
            extent = str(error)
        else:
            extent = _("Unfinished jobs: %(jobs)d. Schedules: %(schedules)d.") % {
                "jobs": len(found.cancelled),
                "schedules": len(found.schedules),
            }
        return Prompt(_("Offboard tenant %(tenant)s?"), [effect, extent], _("Offboard tenant"))

    def run(self, request: HttpRequest, tenant: Tenant, data: dict[str, Any]) -> tuple[bool, str]:
        result = offboard_tenant(request.user, tenant.id, timeout=_TIMEOUT, **data)
        if result.remaining:
            text = _(
                "Tenant %(tenant)s is paused, but some of its jobs have not ended yet. "
                "Offboard it again when they have."
            )
        else:
            text = _("Tenant %(tenant)s was offboarded.")
        return not result.remaining, text % {"tenant": tenant.label}


class _Erase(TenantConfirmation):
    def is_allowed(self, request: HttpRequest) -> bool:
        return super().is_allowed(request) and has_permission(request.user, CANCEL_JOB)

    def may_change(
        self, page: ExtraPagesAdmin, request: HttpRequest, config: TenantConfig | None
    ) -> bool:
        """Return True: an erasure leaves the tenant's settings alone."""
        return True

    def prompt(self, request: HttpRequest, tenant: Tenant) -> Prompt:
        effect = _(
            "This cancels the tenant's jobs, deletes its schedules, and erases all that its jobs "
            "stored. It can't be undone."
        )
        try:
            found = preview_tenant(request.user, tenant.id, lists_jobs=False)
        except OperationError as error:
            extent = str(error)
        else:
            counts = {"jobs": found.jobs, "schedules": found.schedules}
            extent = _("Jobs: %(jobs)d. Schedules: %(schedules)d.") % counts
        return Prompt(_("Erase the data of tenant %(tenant)s?"), [effect, extent], _("Erase data"))

    def run(self, request: HttpRequest, tenant: Tenant, data: dict[str, Any]) -> tuple[bool, str]:
        result = erase_tenant(request.user, tenant.id, **data)
        is_done = not (result.running or result.declared or result.kept_files or result.unreached)
        if is_done:
            text = _("The data of tenant %(tenant)s was erased.")
        else:
            text = _(
                "The erasure of tenant %(tenant)s is incomplete. Run pgjobs_erase --tenant to see "
                "what is left."
            )
        return is_done, text % {"tenant": tenant.label}


PAUSE: Final = _Pause(permission=CHANGE_TENANT, label=gettext_lazy("Pause…"), form=PauseJobForm)
RESUME: Final = _Resume(permission=CHANGE_TENANT, label=gettext_lazy("Resume…"))
CAP: Final = _Cap(permission=CHANGE_TENANT, label=gettext_lazy("Change cap…"))
UNCAP: Final = _Uncap(permission=CHANGE_TENANT)
ERASE: Final = _Erase(
    permission=ERASE_JOB, label=gettext_lazy("Erase…"), form=BulkForm, is_dangerous=True
)
OFFBOARD: Final = _Offboard(
    permission=CHANGE_TENANT, label=gettext_lazy("Offboard…"), form=OffboardForm, is_dangerous=True
)


def describe_cap(tenant: str, cap: int | None) -> str:
    """Say how many jobs a tenant may run at once."""
    if cap is None:
        text = _("Tenant %(tenant)s has no cap.")
    elif cap == 0:
        text = _("Tenant %(tenant)s is paused.")
    else:
        text = _("Tenant %(tenant)s is capped at a concurrency of %(most)d.")
    return text % {"tenant": tenant, "most": cap}
