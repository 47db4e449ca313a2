"""Privileges of the producer's database role, which may be allowed little more than to enqueue."""

from __future__ import annotations

from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.connections.roles import (
    databases_with_insert_functions,
    list_readable_meta,
    may_call_insert,
    may_read_results,
)
from ...store.gates.unblocking import may_unblock
from .uncounted import run_uncounted

#: The cached result of ``may_unblock_jobs`` for each connection.
_known: WeakKeyDictionary[psycopg.Connection[Any], bool] = WeakKeyDictionary()
#: The cached result of ``may_read_details`` for each connection.
_readers: WeakKeyDictionary[psycopg.Connection[Any], bool] = WeakKeyDictionary()
#: The cached result of ``tables_with_readable_meta`` for each connection.
_meta_tables: WeakKeyDictionary[psycopg.Connection[Any], list[str]] = WeakKeyDictionary()


def may_unblock_jobs(wrapper: BaseDatabaseWrapper) -> bool:
    """Return whether this role may unblock jobs. If not, maintenance does so within a second."""
    wrapper.ensure_connection()
    connection = wrapper.connection
    if connection not in _known:
        _known[connection] = may_unblock(wrapper)
    return _known[connection]


def may_read_details(wrapper: BaseDatabaseWrapper) -> bool:
    """Return whether this role may read the progress, results and errors of jobs."""
    wrapper.ensure_connection()
    connection = wrapper.connection
    if connection not in _readers:
        _readers[connection] = run_uncounted(wrapper, may_read_results)
    return _readers[connection]


def tables_with_readable_meta(wrapper: BaseDatabaseWrapper) -> list[str]:
    """Return the job tables whose meta this role may read.

    ``migrate`` doesn't change a role's grants, which may lack meta in the history.
    """
    wrapper.ensure_connection()
    connection = wrapper.connection
    if connection not in _meta_tables:
        _meta_tables[connection] = run_uncounted(wrapper, list_readable_meta)
    return _meta_tables[connection]


def has_insert_functions(wrapper: BaseDatabaseWrapper) -> bool:
    """Return whether the functions for single enqueues have been migrated and granted."""
    database = (wrapper.alias, wrapper.settings_dict["NAME"])
    if database not in databases_with_insert_functions and run_uncounted(wrapper, may_call_insert):
        databases_with_insert_functions.add(database)
    return database in databases_with_insert_functions
