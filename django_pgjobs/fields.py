"""Model fields for PostgreSQL types: the enum ``job_status``, ``text[]``, any ``timestamptz``."""

from __future__ import annotations

import ast
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from django.core.checks import CheckMessage
from django.db import models
from django.db.backends.base.base import BaseDatabaseWrapper

from .states import JobStatus

if TYPE_CHECKING:
    # Generic for the type checker only.
    TextField = models.CharField[Any, Any]
    ListField = models.Field[Any, Any]
    InstantBase = models.DateTimeField[Any, Any]
else:
    TextField = models.CharField
    ListField = models.Field
    InstantBase = models.DateTimeField


class JobStatusField(TextField):
    """A field of the enum ``job_status``."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs.setdefault("max_length", 9)
        kwargs.setdefault("choices", JobStatus.choices)
        super().__init__(*args, **kwargs)

    def db_type(self, connection: BaseDatabaseWrapper) -> str:
        return "job_status"

    def deconstruct(self) -> tuple[str, str, Sequence[Any], dict[str, Any]]:
        name, path, args, kwargs = super().deconstruct()
        kwargs.pop("choices", None)
        kwargs.pop("max_length", None)
        return name, path, args, kwargs


class InstantField(InstantBase):
    """A ``timestamptz`` that may hold what Python does not have: infinity, or the year 20000.

    It is read as the nearest year that there is. A CHECK would cost each enqueue a tenth more, and
    one such row would make every list fail that has it.
    """

    def select_format(self, compiler: Any, sql: str, params: Any) -> Any:
        """Return the expression to select."""
        bounded = (
            f"CASE WHEN {sql} >= '9999-01-01' THEN '9999-01-01'::timestamptz "
            f"WHEN {sql} < '0002-01-01' THEN '0002-01-01'::timestamptz ELSE {sql} END"
        )
        return bounded, (*params, *params, *params)

    def deconstruct(self) -> tuple[str, str, Sequence[Any], dict[str, Any]]:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.DateTimeField", args, kwargs


class ArrayColumn(ListField):
    """A PostgreSQL array, as a list.

    Django's own ArrayField needs django.contrib.postgres in INSTALLED_APPS.
    """

    def to_python(self, value: Any) -> Any:
        """Return the list, also from the ``str()`` of it that ``dumpdata`` writes."""
        return ast.literal_eval(value) if isinstance(value, str) else value


class TextListField(ArrayColumn):
    """A field of the type ``text[]``, as a list of strings."""

    def db_type(self, connection: BaseDatabaseWrapper) -> str:
        """Return the type of the column."""
        return "text[]"


class IdListField(ArrayColumn):
    """A field of the type ``bigint[]``, as a list of whole numbers.

    The lookup ``within`` finds the lists that have no other elements than those given.
    """

    def db_type(self, connection: BaseDatabaseWrapper) -> str:
        """Return the type of the column."""
        return "bigint[]"


@IdListField.register_lookup
class Within(models.Lookup):
    """Array containment: the operator ``<@``."""

    lookup_name = "within"

    def as_sql(self, compiler: Any, connection: Any) -> tuple[str, tuple[Any, ...]]:
        """Return the condition."""
        column, params = self.process_lhs(compiler, connection)
        return f"{column} <@ %s::bigint[]", (*params, self.rhs)


class ComputedField(models.GeneratedField):
    """A generated column, created by our own SQL.

    Django's own check of such a field connects to the server to learn its features, so that
    ``manage.py check`` would fail without a server.
    """

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        """Return no problems."""
        return []
