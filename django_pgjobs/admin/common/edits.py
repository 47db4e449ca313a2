"""A form saves only what its user changed, whatever others have changed since it was opened.

Handle its POST inside ``lock_row()``, read the row there, and save the form's ``changed_data``.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from hashlib import sha256
from typing import Any

from django import forms
from django.db import models, transaction
from django.utils.html import format_html, html_safe
from django.utils.safestring import SafeString
from django.utils.text import Truncator

from ...conf import get_connection, get_settings, get_shards
from ...exceptions import ShardUnavailable
from ...store.operations import edits
from ...utils.translation import gettext as _
from .shards import ask_first_available


@html_safe
class _RememberingField(forms.BoundField):
    """A field that posts back a hash of the stored value with which it was shown."""

    @property
    def is_stored(self) -> bool:
        """Whether it edits a stored value, in a single input."""
        widget = self.field.widget
        has_parts = isinstance(widget, forms.MultiWidget | forms.SelectMultiple)
        return self.name in self.form.initial and not (self.field.disabled or has_parts)

    @property
    def stored_text(self) -> str:
        return _as_text(self.field.prepare_value(self.initial))

    @property
    def hash_name(self) -> str:
        return f"shown-{self.html_name}"

    def __str__(self) -> SafeString:
        if not self.is_stored:
            return super().__str__()
        html = '{}<input type="hidden" name="{}" value="{}" autocomplete="off">'
        return format_html(html, super().__str__(), self.hash_name, _hash(self.stored_text))


class ChangeFormMixin(forms.BaseForm):
    """Merges the user's changes into ``initial``, which must have the row's current values.

    A field that the user didn't touch takes its current value before the form is validated, so it
    isn't in ``changed_data``. A field that both the user and someone else have changed gets an
    error, once.
    """

    bound_field_class = _RememberingField

    #: The fields that someone else has changed since the form was opened.
    changed_by_others: frozenset[str] = frozenset()

    def full_clean(self) -> None:
        conflicts = self._merge() if self.is_bound else []
        super().full_clean()
        for field in conflicts:
            text = _(
                "Someone else changed this to “%(value)s” after you opened the form. Nothing was "
                "saved. Save again to replace their value."
            )
            value = Truncator(field.stored_text).chars(500)
            self.add_error(field.name, text % {"value": value})

    def _merge(self) -> list[_RememberingField]:
        """Put the changes of others into ``data``, and return the fields that conflict."""
        merged: Any = self.data.copy()  # type: ignore[attr-defined]
        conflicts = []
        for field in self:
            if not (isinstance(field, _RememberingField) and field.is_stored):
                continue
            stored = _hash(field.stored_text)
            shown = self.data.get(field.hash_name, stored)
            if shown == stored:
                continue
            self.changed_by_others |= {field.name}
            entered = _hash(_as_text(field.data))
            if entered == shown:
                merged[field.html_name] = field.stored_text
            elif entered != stored:
                conflicts.append(field)
        self.data = merged
        return conflicts


def _as_text(value: object) -> str:
    return "" if value is None else str(value)


def _hash(text: str) -> str:
    # Browsers change or drop the line breaks in a field.
    return sha256(text.replace("\r", "").replace("\n", "").encode()).hexdigest()[:16]


@contextmanager
def lock_row(
    model: type[models.Model], key: object, *, is_on_all_shards: bool = False
) -> Iterator[None]:
    """Run a block in a transaction that has locked a row, which doesn't have to exist yet.

    A row that is written to all shards is locked on the first that responds. If each page locked
    its own shard, two could wait for each other, and no server would see that deadlock.
    """
    outage = None
    with ExitStack() as held:

        def lock() -> None:
            with ExitStack() as attempt:
                attempt.enter_context(transaction.atomic(using=get_settings().database))
                edits.lock_edit(get_connection(), f"{model._meta.db_table} {key}")
                model._default_manager.select_for_update(no_key=True).filter(pk=key).first()
                held.push(attempt.pop_all())

        ask_first_available(lock, get_shards() if is_on_all_shards else [get_settings().database])
        try:
            yield
        except ShardUnavailable as error:
            # Commit, because the user is told that the other shards have the change.
            outage = error
    if outage:
        raise outage
