"""Warnings about stored schedules that fire, but probably not as intended."""

from __future__ import annotations

from collections.abc import Iterator

from django.db import DatabaseError, transaction
from django.db.models import Count, Min
from django.utils.translation import gettext as _

from ...conf import get_settings
from ...definitions.registry import registry
from ...definitions.schedules.mistakes import find_mistakes
from ...models import CronSchedule
from ...parsing.suggestions import nearest


def warnings_of(schedule: CronSchedule) -> list[str]:
    """Return the warnings about a schedule's job and its expression."""
    if schedule.removed_at is not None:
        return []
    # The jobs of another codebase are not registered here.
    is_ours = schedule.owner in {"", get_settings().schedule_owner}
    missing = _of_job(schedule.job_name) if is_ours else []
    return missing + find_mistakes(schedule.cron_expression)


def find_warnings(alias: str) -> Iterator[tuple[str, str]]:
    """Yield the subject and text of each warning about a shard's schedules that aren't in code.

    Schedules that share a cause, such as one per tenant, get one warning.
    """
    rows = CronSchedule.objects.using(alias).filter(enabled=True, owner="")
    for column, warn in (("job_name", _of_job), ("cron_expression", find_mistakes)):
        groups = rows.values_list(column).annotate(Min("name"), Count("pk")).order_by(column)
        try:
            with transaction.atomic(using=alias):
                found = list(groups)
        except DatabaseError:
            # migrate runs the checks before it creates the table.
            return
        for value, name, count in found:
            subject = f"Schedule {name!r}" + (f" and {count - 1} more" if count > 1 else "")
            yield from ((subject, warning) for warning in warn(value))


def _of_job(name: str) -> list[str]:
    if registry.load(name) is not None:
        return []
    text = _(
        "No job named %(name)s is registered, but the schedule keeps enqueueing it while it is "
        "active. If the job was renamed, add the old name to its former_names. Otherwise change "
        "or delete the schedule."
    ) % {"name": name}
    if close := nearest(name, registry.names):
        text += " " + _("Did you mean %(name)s?") % {"name": close}
    return [text]
