"""The caller's transactions, which a write on another shard can't join."""

from __future__ import annotations

from collections.abc import Iterable

from django.db import DEFAULT_DB_ALIAS, connections

from ..conf import get_shards
from ..exceptions import EnqueueError
from ..store.celery.tasks import read_transaction_id


def check_transactions(aliases: Iterable[str], what: str = "job") -> None:
    """Reject a write that would commit at once although the caller expects a rollback to undo it.

    Raises:
        EnqueueError: the caller has a transaction, but not on one of these shards.
    """
    open_on = list_transactions()
    for alias in aliases:
        if open_on and alias not in open_on:
            raise EnqueueError(
                f"The job belongs on the shard {alias!r}, but the open transaction is on "
                f"{open_on[0]!r}, so the {what} would survive a rollback. Check the job's tenant "
                f"and queue, or make this call in transaction.atomic(using={alias!r}) or in "
                f"transaction.on_commit(..., using={open_on[0]!r})."
            )


def list_transactions() -> list[str]:
    """Return the databases, among the shards and ``default``, that have an open transaction."""
    aliases = dict.fromkeys([*get_shards(), DEFAULT_DB_ALIAS])
    return [alias for alias in aliases if has_transaction(alias)]


def has_transaction(alias: str) -> bool:
    """Return whether the caller has a transaction open on a database. Doesn't connect."""
    connection = connections[alias]
    if not connection.in_atomic_block:
        # Not get_autocommit(), which would connect to each shard.
        return connection.connection is not None and not connection.autocommit
    # Ignore the blocks that TestCase opens on every database, so tests fail as production would.
    return not all(map(_is_from_testcase, connection.atomic_blocks))


def uses_autocommit(alias: str) -> bool:
    """Return whether a database has Django's default, ``AUTOCOMMIT = True``."""
    return bool(connections.settings[alias]["AUTOCOMMIT"])


def is_likely_to_commit(alias: str) -> bool:
    """Return whether the caller has a reason to commit its open transaction on a database.

    With ``AUTOCOMMIT = False``, any read opens a transaction, which the caller may never commit.
    """
    return uses_autocommit(alias) or read_transaction_id(connections[alias]) is not None


def _is_from_testcase(block: object) -> bool:
    return getattr(block, "_from_testcase", False)
