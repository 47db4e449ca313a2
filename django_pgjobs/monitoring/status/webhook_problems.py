"""The problem that no customer gets their webhooks.

One receiver that fails is its customer's matter. If new events fail on several hosts and none is
delivered, the fault is probably the site's, such as a bad payload after a deploy.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ...states import EVENT_JOBS
from ...store.execute import Executor
from ...store.monitoring.stuck import Failures
from ...store.monitoring.webhooks import read_refused_webhooks
from ...utils.translation import gettext as _
from ..errors import is_muted
from .job_problems import describe_release, error_name
from .lateness import MANY_HOSTS, RECENT, ROWS_AT_MOST
from .problems import Kind, Problem, Subject, build_problem, problem_key
from .remedies import remedy

#: When an event goes to all customers, the broken receivers may answer before the working ones.
_MIN_AGE: Final = timedelta(minutes=1)


@dataclass(frozen=True, slots=True)
class WebhookOutage:
    """On how many hosts webhooks fail, for how long, and their most common error."""

    hosts: int
    age: timedelta | None
    error: Failures


def find_webhook_outage(
    connection: Executor, now: datetime, failures: Iterable[Failures], muted: Mapping[str, int]
) -> WebhookOutage | None:
    """Return the outage if events that were published after the last delivery fail widely."""
    errors = {
        failure.fingerprint: failure
        for failure in failures
        if failure.job_name == EVENT_JOBS[0]
        and not is_muted(failure.fingerprint, dead=0, muted=muted)
    }
    if not errors:
        return None
    refused = read_refused_webhooks(
        connection, errors, since=now - RECENT, min_age=_MIN_AGE, most=ROWS_AT_MOST
    )
    if refused.fingerprint is None or refused.hosts < MANY_HOSTS:
        return None
    return WebhookOutage(refused.hosts, refused.age, errors[refused.fingerprint])


def webhook_outage_problem(outage: WebhookOutage) -> Problem:
    """Report that customers' webhooks fail, and that none is delivered."""
    error = outage.error
    text = _("Webhooks to customers fail on %(hosts)d hosts, and none is delivered: %(error)s.")
    advice = _(
        "The fault is probably yours, so check the events' data, their signatures and the "
        "network. After the fix, redrive any events that have died."
    )
    return build_problem(
        text % {"hosts": outage.hosts, "error": error_name(error.error_class, error.fingerprint)},
        describe_release(error.release),
        remedy(advice),
        kind=Kind.FAILING,
        key=problem_key(Kind.FAILING, "webhooks"),
        subject=Subject.FAILING_JOBS,
        name=error.job_name,
        is_error=True,
        age=outage.age,
        size=outage.hosts,
        message=error.message,
    )
