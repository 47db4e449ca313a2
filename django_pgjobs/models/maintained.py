"""The base of the models whose rows are written both by a project and by maintenance."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Self

from django.db import models, router, transaction


class MaintainedModel(models.Model):
    """A model whose ``save()`` doesn't undo what maintenance has written since the row was read.

    For example, a project reads a schedule, maintenance advances its ``next_run_at``, and the
    project saves a new priority. Django's ``save()`` would write the old ``next_run_at`` back.

    Maintenance writes the fields with ``editable=False``, so ``save()`` first reloads those. If
    the caller has changed one of them, the caller's value is saved.
    """

    #: The values of the non-editable fields when they were last read or saved.
    _as_read: tuple[tuple[str, Any], ...] = ()

    class Meta:
        abstract = True

    def save(self, *args: Any, **kwargs: Any) -> None:
        using = kwargs.get("using") or router.db_for_write(type(self), instance=self)
        # The non-editable fields that the caller hasn't changed since the row was read.
        untouched = [name for name, value in self._as_read if vars(self).get(name) == value]
        with transaction.atomic(using=using):
            if self.pk is None:
                # A copy must not inherit what maintenance has recorded about the original.
                blank = type(self)()
                vars(self).update({name: vars(blank)[name] for name in untouched})
            elif untouched:
                # Reload them under a row lock, so that saving writes back their current values.
                row = self._meta.base_manager.using(using).filter(pk=self.pk)
                vars(self).update(row.select_for_update().values(*untouched).first() or {})
            super().save(*args, **kwargs)
        update_fields = kwargs.get("update_fields")
        self._remember(None if update_fields is None else [*update_fields, *untouched])

    @classmethod
    def from_db(cls, *args: Any, **kwargs: Any) -> Self:
        row = super().from_db(*args, **kwargs)
        row._remember()
        return row

    def refresh_from_db(
        self, using: str | None = None, fields: Any = None, from_queryset: Any = None
    ) -> None:
        super().refresh_from_db(using, fields, from_queryset)
        self._remember(fields)

    def _remember(self, names: Iterable[str] | None = None) -> None:
        """Note the current values of the non-editable fields, or only of those in ``names``."""
        non_editable = {field.name for field in self._meta.fields if not field.editable}
        # Deferred fields are missing from vars().
        maintained = non_editable & vars(self).keys()
        refreshed = maintained if names is None else maintained.intersection(names)
        values = dict(self._as_read) | {name: vars(self)[name] for name in refreshed}
        self._as_read = tuple(values.items())
