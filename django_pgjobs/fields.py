"""The model fields that the job tables need, beyond Django's own.

Some are PostgreSQL types, such as the enum ``job_status`` and arrays. The others change how a
standard column is read or assigned. Their ``deconstruct()`` names Django's own class, so that
migrations see no difference.
"""

from __future__ import annotations

import ast
import json
from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from django.core.checks import CheckMessage
from django.db import models
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models.query_utils import DeferredAttribute
from django.db.models.sql.compiler import SQLCompiler

from .parsing.tenants import HashedTenant, plain_tenant, tenant_id_with_key
from .states import JobStatus
from .utils.decimals import own_arithmetic

if TYPE_CHECKING:
    # The base classes are generic for the type checker only.
    TextField = models.CharField[Any, Any]
    TextBase = models.TextField[Any, Any]
    ListField = models.Field[Any, Any]
    InstantBase = models.DateTimeField[Any, Any]
    IntervalBase = models.DurationField[Any, Any]
    TenantBase = models.BigIntegerField[Any, Any]
else:
    TextField = models.CharField
    TextBase = models.TextField
    ListField = models.Field
    InstantBase = models.DateTimeField
    IntervalBase = models.DurationField
    TenantBase = models.BigIntegerField


class JobStatusField(TextField):
    """A column of the enum type ``job_status``."""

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
    """A ``timestamptz`` that may be outside Python's range, such as infinity or the year 20000.

    Such values are clamped when they are read, because one of them would break every query that
    returns its row. A CHECK constraint would make each enqueue a tenth slower.
    """

    def select_format(self, compiler: SQLCompiler, sql: str, params: Any) -> Any:
        bounded = (
            f"CASE WHEN {sql} >= '9999-01-01' THEN '9999-01-01'::timestamptz "
            f"WHEN {sql} < '0002-01-01' THEN '0002-01-01'::timestamptz ELSE {sql} END"
        )
        return bounded, (*params, *params, *params)

    def deconstruct(self) -> tuple[str, str, Sequence[Any], dict[str, Any]]:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.DateTimeField", args, kwargs


class IntervalField(IntervalBase):
    """An ``interval`` that is read as seconds, because psycopg knows only one IntervalStyle."""

    def select_format(self, compiler: SQLCompiler, sql: str, params: Any) -> Any:
        if compiler.query.subquery:
            return sql, params
        return f"extract(epoch FROM {sql})", params

    def from_db_value(self, value: Any, *args: Any) -> Any:
        """Convert the seconds. A raw query returns the interval itself."""
        if not isinstance(value, Decimal):
            return value
        with own_arithmetic():
            return timedelta(microseconds=int(value * 10**6))

    def deconstruct(self) -> tuple[str, str, Sequence[Any], dict[str, Any]]:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.DurationField", args, kwargs


class _TenantAttribute(DeferredAttribute):
    def __set__(self, instance: models.Model, value: Any) -> None:
        # Converted on assignment, so that validation, signals and routing see the id.
        tenant = value if type(value) is int else tenant_id_with_key(value)
        if type(tenant) is HashedTenant:
            # A schedule stores the key when it is saved.
            vars(instance)["_hashed_tenant"] = tenant
            tenant = int(tenant)
        vars(instance)[self.field.attname] = tenant

    def __delete__(self, instance: models.Model) -> None:
        del vars(instance)[self.field.attname]


class TenantIdField(TenantBase):
    """A ``bigint`` that also takes a UUID, a string or a model instance, and stores its id."""

    descriptor_class = _TenantAttribute

    def get_prep_value(self, value: Any) -> Any:
        return super().get_prep_value(plain_tenant(value))

    def deconstruct(self) -> tuple[str, str, Sequence[Any], dict[str, Any]]:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.BigIntegerField", args, kwargs


def tenant_id_field(*args: Any, **kwargs: Any) -> TenantBase:
    """Return a plain ``BigIntegerField`` that converts tenants as a ``TenantIdField`` does.

    Libraries such as model-bakery look a field up by its exact class, and refuse a subclass.
    """
    field = TenantBase(*args, **kwargs)
    converter = TenantIdField(name="tenant_id")
    vars(field).update(
        descriptor_class=converter.descriptor_class, get_prep_value=converter.get_prep_value
    )
    return field


class VerbatimField(TextBase):
    """Text that ``dumpdata`` quotes, because XML strips whitespace and has no control codes."""

    def value_to_string(self, obj: models.Model) -> str:
        return json.dumps(self.value_from_object(obj))

    def to_python(self, value: Any) -> Any:
        return json.loads(value)

    def get_prep_value(self, value: Any) -> Any:
        """Return the text as it is. The base class would call ``to_python``."""
        return value

    def deconstruct(self) -> tuple[str, str, Sequence[Any], dict[str, Any]]:
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.TextField", args, kwargs


class ArrayColumn(ListField):
    """A PostgreSQL array, as a list.

    Django's own ArrayField needs django.contrib.postgres in INSTALLED_APPS.
    """

    def to_python(self, value: Any) -> Any:
        """Also accept the ``str()`` of a list, which is what ``dumpdata`` writes."""
        return ast.literal_eval(value) if isinstance(value, str) else value


class TextListField(ArrayColumn):
    """A ``text[]`` column, as a list of strings."""

    def db_type(self, connection: BaseDatabaseWrapper) -> str:
        return "text[]"


class IdListField(ArrayColumn):
    """A ``bigint[]`` column, as a list of integers.

    The ``within`` lookup matches arrays whose elements are all in the given list.
    """

    def db_type(self, connection: BaseDatabaseWrapper) -> str:
        return "bigint[]"


@IdListField.register_lookup
class Within(models.Lookup):
    """Array containment: the operator ``<@``."""

    lookup_name = "within"

    def as_sql(
        self, compiler: SQLCompiler, connection: BaseDatabaseWrapper
    ) -> tuple[str, tuple[Any, ...]]:
        column, params = self.process_lhs(compiler, connection)
        return f"{column} <@ %s::bigint[]", (*params, self.rhs)


class ComputedField(models.GeneratedField):
    """A generated column, created by our own SQL.

    Django's check of this field connects to the server to detect its features, which would make
    ``manage.py check`` fail without a database.
    """

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        return []
