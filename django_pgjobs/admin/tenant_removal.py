"""The confirmations that offboard a tenant and erase its data, on all shards."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Final

from django import forms
from django.http import HttpRequest

from ..exceptions import OperationError
from ..models import TenantConfig
from ..operations.access.actors import has_permission
from ..operations.actions import CANCEL_JOB
from ..operations.actions.erasure import ERASE_JOB
from ..operations.actions.tenant_caps import CHANGE_TENANT
from ..operations.actions.tenant_erasure import erase_tenant, preview_tenant
from ..operations.actions.tenant_offboarding import OFFBOARD_PERMISSIONS, offboard_tenant
from ..utils.translation import gettext as _
from ..utils.translation import gettext_lazy
from .common.base import ExtraPagesAdmin, reason_field
from .confirmations.base import Prompt
from .tenant_caps import Tenant, TenantConfirmation

#: How long a request waits for running jobs to stop.
_TIMEOUT: Final = timedelta(seconds=10)


class EraseForm(forms.Form):
    """Asks for a required reason."""

    reason = reason_field(required=True)


class OffboardForm(forms.Form):
    """Asks whether failure hooks run, and for a required reason."""

    run_hooks = forms.BooleanField(
        label=gettext_lazy("Run the failure hooks of the cancelled jobs"), required=False
    )
    reason = reason_field(required=True)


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
            found = preview_tenant(request.user, tenant.id)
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


ERASE: Final = _Erase(
    permission=ERASE_JOB, label=gettext_lazy("Erase…"), form=EraseForm, is_dangerous=True
)
OFFBOARD: Final = _Offboard(
    permission=CHANGE_TENANT, label=gettext_lazy("Offboard…"), form=OffboardForm, is_dangerous=True
)
