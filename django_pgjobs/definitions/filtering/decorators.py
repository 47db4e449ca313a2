"""The decorator of the lookups. Every process defines them, but few compile one."""

from __future__ import annotations

from functools import wraps
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models.sql.compiler import SQLCompiler

from . import encrypted_filters


def reads_arguments(as_postgresql: encrypted_filters.Compile) -> encrypted_filters.Compile:
    """Decorate the method that compiles a lookup, so that it goes through ``compile_guarded``."""

    @wraps(as_postgresql)
    def guarded(lookup: Any, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        return encrypted_filters.compile_guarded(as_postgresql, lookup, compiler, connection)

    return guarded
