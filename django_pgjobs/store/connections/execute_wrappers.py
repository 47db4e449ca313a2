"""Coexist with execute wrappers that rewrite SQL, such as those of django-pghistory.

They expect Django's default cursor, which binds on the client, and so accepts several statements
in one text. Our statements bind on the server, which doesn't. Every wrapper still sees them and
may edit them, but an edit that the server would reject is left out.

Django calls the wrappers as a *chain*: each receives an ``execute`` function, which calls the next
wrapper or, at the end, the database. We put our own wrapper first. It rebuilds the rest of the
chain, with a check after each wrapper that compares the query that came out with the one that went
in.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import ClientCursor

#: Takes the SQL, its parameters, ``many`` and the context. A wrapper takes an ``Execute`` first.
Execute = Callable[..., Any]


@contextmanager
def single_statements(
    connection: BaseDatabaseWrapper, is_ours: Callable[[Any], bool]
) -> Iterator[None]:
    """Keep wrappers from adding statements to the queries whose SQL ``is_ours`` accepts."""

    def supervise(execute: Execute, sql: Any, *rest: Any) -> Any:
        if is_ours(sql):
            execute = _with_checked_edits(execute)
        return execute(sql, *rest)

    wrappers = connection.execute_wrappers
    try:
        wrappers.insert(0, supervise)
        yield
    finally:
        wrappers[:] = [wrapper for wrapper in wrappers if wrapper is not supervise]


def with_last_wrapper(execute: Execute, last: Execute) -> Execute:
    """Return a chain of wrappers in which ``last`` runs after all the others."""
    if isinstance(execute, partial):
        wrapper, rest = _split(execute)
        return partial(wrapper, with_last_wrapper(rest, last))
    return partial(last, execute)


def _split(execute: partial[Any]) -> tuple[Execute, Execute]:
    """Return the first wrapper of a chain and the rest. Django links them with ``partial``."""
    # Each link is partial(wrapper, rest). If the wrapper is itself a partial, Python has merged
    # the two, and the wrapper's own arguments come before ``rest``.
    *arguments, rest = execute.args
    return partial(execute.func, *arguments, **execute.keywords), rest


def _with_checked_edits(execute: Execute) -> Execute:
    """Return the chain with a check after each wrapper.

    Each wrapper is checked separately, so that dropping its edit keeps the edits of the others.
    """
    if not isinstance(execute, partial):
        return execute
    wrapper, rest = _split(execute)
    return partial(_call_checked, wrapper, _with_checked_edits(rest))


def _call_checked(wrapper: Execute, execute: Execute, sql: Any, params: Any, *rest: Any) -> Any:
    """Call one wrapper, with an ``execute`` that first checks what it has done to the query."""
    return wrapper(partial(_check_edit, (sql, params), execute), sql, params, *rest)


def _check_edit(  # noqa: PLR0917 - Django sets the last five
    original: tuple[Any, Any], execute: Execute, sql: Any, params: Any, many: bool, context: Any
) -> Any:
    """Execute a wrapper's edit of a query, or the ``original`` if the edit can't be bound."""
    original_sql, original_params = original
    text = as_text(context["connection"].connection, sql)
    before, has_original, after = text.partition(original_sql.strip("; \n"))
    adds_statement = ";" in before or ";" in after.rstrip("; \n")
    loses_names = isinstance(original_params, Mapping) and not isinstance(params, Mapping)
    # Undo an edit that adds a statement, or that turns named parameters into positional ones. A
    # text without the original query is no edit, but a separate statement of the wrapper's own.
    if has_original and (adds_statement or loses_names):
        text, params = original
    return execute(text, params, many, context)


def as_text(connection: Any, query: Any, params: Any = None) -> str:
    """Return a query with its values written out, as Django's default cursor would send it."""
    if params is None and isinstance(query, str):
        return query
    return ClientCursor(connection).mogrify(query, params)
