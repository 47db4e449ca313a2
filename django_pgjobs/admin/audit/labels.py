"""Display labels for the audit log, which stores actions under fixed, untranslated names."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from ...models import AuditEntry
from ...operations.access.actors import display_actor_name
from ...schema.gate_names import gate_label
from ...states import JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy

#: The most job ids that are shown in place of a missing subject.
_IDS_SHOWN: Final = 3

_LABELS: Final = {
    "accept copy": gettext_lazy("let workers use this copy of the database"),
    "adopt copy": gettext_lazy("adopted a copy of the database"),
    "ask to cancel": gettext_lazy("asked to cancel jobs"),
    "cancel batch": gettext_lazy("cancelled batch"),
    "cancel jobs": gettext_lazy("cancelled jobs"),
    "change limit": gettext_lazy("changed limit"),
    "change pause": gettext_lazy("changed the pause of the jobs named"),
    "change priority": gettext_lazy("changed the priority of jobs"),
    "change queue": gettext_lazy("changed queue"),
    "change quota": gettext_lazy("saved quota"),
    "change schedule": gettext_lazy("saved schedule"),
    "change tenant": gettext_lazy("changed tenant"),
    "clear environment": gettext_lazy("removed the mark of environment"),
    "clone job": gettext_lazy("cloned job"),
    "close breaker": gettext_lazy("closed breaker"),
    "delete queue": gettext_lazy("deleted the settings of queue"),
    "delete quota": gettext_lazy("deleted quota"),
    "delete schedule": gettext_lazy("deleted schedule"),
    "delete tenant": gettext_lazy("deleted the settings of tenant"),
    "drain worker": gettext_lazy("drained worker"),
    "enqueue job": gettext_lazy("enqueued job"),
    "erase jobs": gettext_lazy("erased personal data in jobs"),
    "erase traces": gettext_lazy("erased personal data outside jobs"),
    "force stop job": gettext_lazy("force stopped job"),
    "hold tenant": gettext_lazy("put a hold on tenant"),
    "mark environment": gettext_lazy("marked the database with environment"),
    "move jobs": gettext_lazy("moved jobs"),
    "move tenant": gettext_lazy("moved a tenant to this shard:"),
    "mute error": gettext_lazy("muted error"),
    "offboard tenant": gettext_lazy("offboarded tenant"),
    "open breaker": gettext_lazy("opened breaker"),
    "pause job": gettext_lazy("paused the jobs named"),
    "pause queue": gettext_lazy("paused queue"),
    "pause schedule": gettext_lazy("paused schedule"),
    "pause tenant": gettext_lazy("paused tenant"),
    "probe breaker": gettext_lazy("probed breaker"),
    "purge jobs": gettext_lazy("deleted jobs"),
    "redrive from step": gettext_lazy("retried a job from step"),
    "redrive jobs": gettext_lazy("retried jobs"),
    "release tenant": gettext_lazy("released the hold on tenant"),
    "replay jobs": gettext_lazy("replayed workflows"),
    "reschedule jobs": gettext_lazy("rescheduled jobs"),
    "send message": gettext_lazy("sent message"),
    "resume job": gettext_lazy("resumed the jobs named"),
    "resume queue": gettext_lazy("resumed queue"),
    "resume schedule": gettext_lazy("resumed schedule"),
    "resume tenant": gettext_lazy("resumed tenant"),
    "resume worker": gettext_lazy("resumed worker"),
    "run jobs of silent worker": gettext_lazy("recovered the jobs of unresponsive worker"),
    "run schedule": gettext_lazy("ran schedule"),
    "set target": gettext_lazy("set the target wait time of queue"),
    "stop to cancel jobs": gettext_lazy("stopped cancelling jobs"),
    "stop to move jobs": gettext_lazy("stopped moving jobs"),
    "stop to purge jobs": gettext_lazy("stopped deleting jobs"),
    "stop to redrive jobs": gettext_lazy("stopped retrying jobs"),
    "stop to replay jobs": gettext_lazy("stopped replaying workflows"),
    "stop to reschedule jobs": gettext_lazy("stopped rescheduling jobs"),
    "unmute error": gettext_lazy("unmuted error"),
    "write schedule": gettext_lazy("saved schedule"),
}

#: The actions whose subject is a list of job ids or a filter, with their labels for one job.
_LABELS_FOR_ONE_JOB: Final = {
    "ask to cancel": gettext_lazy("asked to cancel job"),
    "cancel jobs": gettext_lazy("cancelled job"),
    "change priority": gettext_lazy("changed the priority of job"),
    "erase jobs": gettext_lazy("erased personal data in job"),
    "move jobs": gettext_lazy("moved job"),
    "force stop job": gettext_lazy("force stopped job"),
    "purge jobs": gettext_lazy("deleted job"),
    "redrive jobs": gettext_lazy("retried job"),
    "replay jobs": gettext_lazy("replayed workflow"),
    "reschedule jobs": gettext_lazy("rescheduled job"),
}


def action_label(action: str) -> str:
    """Return an action in the past tense, such as "paused queue". Unknown names are kept."""
    return str(_LABELS.get(action, action))


def describe_entry(entry: AuditEntry) -> str:
    """Describe an entry, such as "paused queue email" or "cancelled jobs #17, #18"."""
    # Only a request has a subject: a running job may still complete, also in a bulk action.
    act = "ask to cancel" if entry.act == "cancel jobs" and entry.subject else entry.act
    label = action_label(act)
    subject = entry.subject
    if not subject and (ids := entry.details.get("ids")):
        subject = ", ".join(map(str, ids[:_IDS_SHOWN]))
        if len(ids) > _IDS_SHOWN:
            subject += " …"
    if not subject:
        return label
    if entry.act.endswith(" breaker"):
        subject = gate_label(subject)
    if entry.act.removeprefix("stop to ") in _LABELS_FOR_ONE_JOB:
        if subject.isdecimal():
            label = str(_LABELS_FOR_ONE_JOB.get(act, label))
        if subject[0].isdecimal():
            # A list of ids. Without "#", an id reads like a count.
            subject = re.sub(r"\d+", r"#\g<0>", subject)
        else:
            subject = _describe_filter(subject)
    return _("%(action)s %(subject)s") % {"action": label, "subject": subject}


def _describe_filter(subject: str) -> str:
    """Shorten ``status:dead job:a.b since:…`` to "(dead, a.b)". The entry's page has all of it."""
    conditions = dict(re.findall(r"(\w+):(\S+)", subject))
    texts = {
        "job": conditions.get("job"),
        "queue": _("Queue") + f" {conditions.get('queue')}",
        "tenant": _("Tenant") + f" {conditions.get('tenant')}",
        "batch": _("Batch") + f" {conditions.get('batch')}",
        "wait": _("Wait") + f" {conditions.get('wait')}",
        "fingerprint": _("with the same error"),
    }
    parts = [
        str(label) for status, label in JobStatus.choices if status == conditions.get("status")
    ]
    parts += [str(text) for name, text in texts.items() if name in conditions]
    return f"({', '.join(parts) or subject})"


def reason_to_stop(stopped: Mapping[str, Any]) -> str:
    """Explain why a bulk action stopped early."""
    if "by" in stopped:
        return _("Stopped by %(actor)s.") % {"actor": display_actor_name(stopped["by"])}
    if "dead" in stopped:
        return _("Stopped when a job of the trial died or was cancelled.")
    return _("Stopped when %(failed)d of %(of)d jobs had failed again.") % stopped
