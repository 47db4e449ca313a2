"""The confirmation that pauses a schedule."""

from __future__ import annotations

from typing import Final

from django.utils.translation import gettext as _

from ...administration.access.actors import User
from ...administration.operations import schedules
from ...models import CronSchedule
from ..confirmations.base import Prompt, RowConfirmation


def _pause_prompt(schedule: CronSchedule) -> Prompt:
    return Prompt(
        title=_("Pause schedule %(name)s?") % {"name": schedule.name},
        paragraphs=[
            _("It will enqueue no jobs until it is resumed. Missed runs are not made up later."),
            _("Jobs that are already running will continue."),
        ],
        button=_("Pause schedule"),
    )


def _pause(user: User, schedule: CronSchedule, reason: str) -> str:
    schedules.pause_schedule(user, schedule.pk, reason=reason)
    return _("Schedule %(name)s is paused.") % {"name": schedule.name}


PAUSE: Final = RowConfirmation(
    permission=schedules.PAUSE_SCHEDULE, prompt=_pause_prompt, run=_pause
)
