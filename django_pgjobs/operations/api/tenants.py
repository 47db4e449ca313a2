"""The operator actions on one tenant."""

from __future__ import annotations

from datetime import datetime
from types import EllipsisType

from ...utils.parsing import Duration
from ...utils.parsing.tenants import Tenant
from ..access.actors import Actor, require
from ..actions import tenant_caps, tenant_erasure, tenant_offboarding
from ..actions.erasure import ERASE_JOB, Erasure
from ..actions.tenant_offboarding import Offboarding
from ..inputs import read_duration, read_pause_end
from ..tenant_inputs import resolve_tenant


def pause_tenant(
    tenant: Tenant, *, until: datetime | str | None = None, reason: str = "", user: Actor = None
) -> bool:
    """Stop starting a tenant's jobs; running ones continue. ``tenant`` may also be its name.

    A second pause can extend the first, but never shortens it. Returns False if nothing changed.
    """
    return tenant_caps.pause_tenant(user, tenant, reason=reason, until=read_pause_end(until))


def resume_tenant(tenant: Tenant, *, reason: str = "", user: Actor = None) -> bool:
    """Resume a tenant, with the cap that it had. Return False if it wasn't paused."""
    return tenant_caps.resume_tenant(user, tenant, reason=reason)


def change_tenant(
    tenant: Tenant,
    *,
    cap: int | EllipsisType | None = ...,
    weight: int | EllipsisType | None = ...,
    reason: str = "",
    user: Actor = None,
) -> None:
    """Set how many of a tenant's jobs may run at once, its fair-share weight, or both.

    None restores the default. A paused tenant stays paused, and gets the cap when it is resumed.
    """
    given = {"cap": cap, "weight": weight}
    numbers = {name: number for name, number in given.items() if number is not ...}
    tenant_caps.change_tenant(user, tenant, reason=reason, **numbers)


def offboard_tenant(
    tenant: Tenant,
    *,
    timeout: Duration = 60,
    run_hooks: bool = False,
    dry_run: bool = False,
    reason: str = "",
    user: Actor = None,
) -> Offboarding:
    """Pause a tenant, delete its schedules, cancel its jobs, and then delete its settings.

    Waits up to ``timeout`` for running jobs, but not inside a transaction. The ``on_failure``
    hooks of its jobs run only with ``run_hooks``. ``dry_run`` returns what would be removed.
    """
    return tenant_offboarding.offboard_tenant(
        user,
        tenant,
        timeout=read_duration(timeout),
        run_hooks=run_hooks,
        dry_run=dry_run,
        reason=reason,
    )


def erase_tenant(
    tenant: Tenant, *, reason: str = "", user: Actor = None, all_files: bool = False
) -> Erasure:
    """Erase all that a tenant's jobs stored, cancel the unfinished ones, and delete its schedules.

    Safe to repeat. ``all_files`` is as in ``erase``.
    """
    require(user, ERASE_JOB)
    tenant_id = resolve_tenant(user, tenant)
    return tenant_erasure.erase_tenant(user, tenant_id, reason=reason, all_files=all_files)
