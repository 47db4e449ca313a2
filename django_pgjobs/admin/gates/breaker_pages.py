"""The page of a circuit breaker, and the confirmations that open and close it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from django.http import HttpRequest

from ...models import Breaker
from ...operations import actions
from ...operations.access.actors import User, has_permission
from ...operations.job_names import without_included
from ...operations.tenant_names import replace_hashed_ids
from ...utils.translation import gettext as _
from ..common.tenancy import visible_tenant_labels
from ..common.timeouts import with_timeout
from ..confirmations.base import Prompt, RowConfirmation
from ..errors import ErrorRow, read_recent_errors
from .breakers import BreakerAdmin
from .limit_pages import COUNT_AT_MOST, describe_breakers

#: The most job names whose errors a breaker's page reads.
_NAMES_AT_MOST: Final = 5


def _open_prompt(breaker: Breaker) -> Prompt:
    effect = _("These jobs will be blocked until the breaker is closed manually: %(jobs)s.")
    return Prompt(
        title=_("Open breaker %(name)s?") % {"name": breaker.label},
        paragraphs=[effect % {"jobs": ", ".join(breaker.job_names)}],
        button=_("Open breaker"),
    )


def _open(user: User, breaker: Breaker, reason: str) -> str:
    actions.open_breaker(user, breaker.pk, reason=reason)
    return _("Breaker %(name)s is open.") % {"name": breaker.label}


def _close_prompt(breaker: Breaker) -> Prompt:
    return Prompt(
        title=_("Close breaker %(name)s?") % {"name": breaker.label},
        paragraphs=[
            _("All jobs that it blocks will start as fast as the workers can take them."),
            _("To test the service first, probe the breaker instead. That runs only a few jobs."),
        ],
        button=_("Close breaker"),
    )


def _close(user: User, breaker: Breaker, reason: str) -> str:
    actions.close_breaker(user, breaker.pk, reason=reason)
    return _("Breaker %(name)s is closed.") % {"name": breaker.label}


OPEN: Final[RowConfirmation[Breaker]] = RowConfirmation(
    permission=actions.MANAGE_BREAKER,
    prompt=_open_prompt,
    run=_open,
    is_dangerous=True,
)
CLOSE: Final[RowConfirmation[Breaker]] = RowConfirmation(
    permission=actions.MANAGE_BREAKER, prompt=_close_prompt, run=_close
)


def read_breaker(page: BreakerAdmin, request: HttpRequest, breaker: Breaker) -> dict[str, Any]:
    """Return a breaker's state, and the recent errors of its jobs."""
    summaries = with_timeout(lambda: describe_breakers([breaker]))
    names = summaries[0].job_names if summaries else breaker.job_names
    sees_errors = has_permission(request.user, "django_pgjobs.view_jobattempt")
    tenant_names = visible_tenant_labels(request, [breaker.name])
    return {
        "title": _("Breaker %(name)s") % {"name": replace_hashed_ids(breaker.label, tenant_names)},
        "breaker": breaker,
        "tenant_names": tenant_names,
        "line": summaries[0] if summaries else None,
        "job_names": names,
        "sees_errors": sees_errors,
        "errors": _read_errors(request, names) if sees_errors else None,
        "may_manage": page.has_manage_permission(request),
        "counted": COUNT_AT_MOST,
    }


def _read_errors(request: HttpRequest, job_names: Sequence[str]) -> list[ErrorRow] | None:
    """Return the errors of a breaker's first jobs in the last hour, or None on a timeout."""
    rows: list[ErrorRow] = []
    for name in without_included(job_names)[:_NAMES_AT_MOST]:
        errors = read_recent_errors(request, name)
        if errors is None:
            return None
        rows += errors
    return rows
