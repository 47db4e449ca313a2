"""Erase from ``django_admin_log``, where the admin notes the name of each row that it changes.

That table is the project's. It may be in another database, and closed to this process's role.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from django.apps import apps
from django.db import DatabaseError, router, transaction
from django.db.models import QuerySet

from ...models import CronSchedule

_ERASED: Final = "[erased]"


def erase_names(select: Callable[[QuerySet[Any]], QuerySet[Any]], unreached: list[str]) -> int:
    """Remove the names from the selected entries about our models, and count those entries.

    If the table can't be used, add it to ``unreached``.
    """
    if not apps.is_installed("django.contrib.admin"):
        return 0
    model = apps.get_model("admin", "LogEntry")
    alias = router.db_for_write(model)
    ours = model.objects.using(alias).filter(content_type__app_label=CronSchedule._meta.app_label)
    try:
        with transaction.atomic(using=alias):
            return select(ours.exclude(object_repr=_ERASED)).update(object_repr=_ERASED)
    except DatabaseError:
        if (place := f"table {model._meta.db_table}") not in unreached:
            unreached.append(place)
        return 0
