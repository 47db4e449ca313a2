"""ORM lookups that search an argument's text. They are Django's, but skip ciphertext."""

from __future__ import annotations

from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models.fields import json
from django.db.models.sql.compiler import SQLCompiler

from .decorators import reads_arguments


class _InPlainText:
    @reads_arguments
    def as_postgresql(self: Any, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        return self.as_sql(compiler, connection)


class ArgumentIExact(_InPlainText, json.KeyTransformIExact):  # type: ignore[misc]
    """``payload__title__iexact=text``."""


class ArgumentIContains(_InPlainText, json.KeyTransformIContains):  # type: ignore[misc]
    """``payload__title__icontains=text``."""


class ArgumentStartsWith(_InPlainText, json.KeyTransformStartsWith):
    """``payload__title__startswith=text``."""


class ArgumentIStartsWith(_InPlainText, json.KeyTransformIStartsWith):  # type: ignore[misc]
    """``payload__title__istartswith=text``."""


class ArgumentEndsWith(_InPlainText, json.KeyTransformEndsWith):
    """``payload__title__endswith=text``."""


class ArgumentIEndsWith(_InPlainText, json.KeyTransformIEndsWith):  # type: ignore[misc]
    """``payload__title__iendswith=text``."""


class ArgumentRegex(_InPlainText, json.KeyTransformRegex):
    """``payload__title__regex=text``."""


class ArgumentIRegex(_InPlainText, json.KeyTransformIRegex):  # type: ignore[misc]
    """``payload__title__iregex=text``."""


TEXT_LOOKUPS: Final[tuple[Any, ...]] = tuple(_InPlainText.__subclasses__())
