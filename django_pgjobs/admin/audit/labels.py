"""Words for the acts of the audit log, which stores them as programs name them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration.actors import shown

#: Ids that stand for the subject of an act that has none.
_IDS_NAMED: Final = 3

_WORDS: Final[Mapping[str, Any]] = {
    "cancel jobs": gettext_lazy("cancelled jobs"),
    "change limit": gettext_lazy("changed limit"),
    "change priority": gettext_lazy("changed the priority of jobs"),
    "change queue": gettext_lazy("changed queue"),
    "change quota": gettext_lazy("changed quota"),
    "change schedule": gettext_lazy("changed schedule"),
    "change tenant": gettext_lazy("changed tenant"),
    "clone job": gettext_lazy("cloned job"),
    "close breaker": gettext_lazy("closed breaker"),
    "delete quota": gettext_lazy("deleted quota"),
    "delete schedule": gettext_lazy("deleted schedule"),
    "delete tenant": gettext_lazy("deleted the settings of tenant"),
    "drain worker": gettext_lazy("drained worker"),
    "erase jobs": gettext_lazy("erased jobs with personal data"),
    "erase traces": gettext_lazy("erased personal data outside jobs"),
    "hold tenant": gettext_lazy("held the jobs of tenant"),
    "move tenant": gettext_lazy("moved a tenant here:"),
    "mute error": gettext_lazy("muted error"),
    "open breaker": gettext_lazy("opened breaker"),
    "pause queue": gettext_lazy("paused queue"),
    "pause schedule": gettext_lazy("paused schedule"),
    "probe breaker": gettext_lazy("probed breaker"),
    "purge jobs": gettext_lazy("deleted jobs"),
    "redrive jobs": gettext_lazy("redrove jobs"),
    "release tenant": gettext_lazy("released the jobs of tenant"),
    "reschedule jobs": gettext_lazy("rescheduled jobs"),
    "resume queue": gettext_lazy("resumed queue"),
    "resume schedule": gettext_lazy("resumed schedule"),
    "resume worker": gettext_lazy("let worker claim again"),
    "run jobs of silent worker": gettext_lazy("ran the jobs of silent worker"),
    "run schedule": gettext_lazy("ran schedule"),
    "set target": gettext_lazy("set the target of queue"),
    "stop to cancel jobs": gettext_lazy("stopped cancelling jobs"),
    "stop to purge jobs": gettext_lazy("stopped deleting jobs"),
    "stop to redrive jobs": gettext_lazy("stopped redriving jobs"),
    "stop to reschedule jobs": gettext_lazy("stopped rescheduling jobs"),
    "unmute error": gettext_lazy("unmuted error"),
    "write schedule": gettext_lazy("wrote schedule"),
}


def in_words(act: str) -> str:
    """Return an act in the past tense, as in "paused queue"; one that is not known as it is."""
    return str(_WORDS.get(act, act))


def sentence_of(entry: Any) -> str:
    """Return what an entry is about, as in "paused queue email" or "cancelled jobs 17, 18"."""
    ids = entry.details.get("ids", [])
    subject = entry.subject or ", ".join(map(str, ids[:_IDS_NAMED]))
    if not subject:
        return in_words(entry.act)
    text = _("%(act)s %(subject)s") % {"act": in_words(entry.act), "subject": subject}
    return f"{text} …" if not entry.subject and len(ids) > _IDS_NAMED else text


def reason_to_stop(stopped: Mapping[str, Any]) -> str:
    """Translate why a bulk act was stopped."""
    if "by" in stopped:
        return _("Stopped by %(actor)s.") % {"actor": shown(stopped["by"])}
    if "dead" in stopped:
        return _("It stopped when %(dead)d of the first %(of)d had died again.") % stopped
    return _("It stopped when %(failed)d of %(of)d had failed again.") % stopped
