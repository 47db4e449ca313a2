"""The caller's transactions, which a write on another shard can't join."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from django.db import DEFAULT_DB_ALIAS, connections

from ..conf import get_shards
from ..exceptions import EnqueueError


def check_transactions(aliases: Iterable[str], what: str = "job") -> None:
    """Reject a write that would commit at once although the caller expects a rollback to undo it.

    Raises:
        EnqueueError: the caller has a transaction, but not on one of these shards.
    """
    busy = list_transactions()
    for alias in aliases:
        if busy and alias not in busy:
            raise EnqueueError(
                f"The job belongs on the shard {alias!r}, but the open transaction is on "
                f"{busy[0]!r}, so the {what} would survive a rollback. Check the job's tenant and "
                f"queue, or make this call in transaction.atomic(using={alias!r}) or in "
                f"transaction.on_commit(..., using={busy[0]!r})."
            )


def list_transactions() -> list[str]:
    """Return the databases, among the shards and ``default``, that have an open transaction."""
    aliases = dict.fromkeys([*get_shards(), DEFAULT_DB_ALIAS])
    return [alias for alias in aliases if has_transaction(alias)]


def after_commits(aliases: Iterable[str], function: Callable[[], object]) -> None:
    """Call a function once the transactions on all of these databases have committed.

    It doesn't wait for a database with ``AUTOCOMMIT = False``, where Django runs no commit hooks.
    """
    waiting = {alias for alias in aliases if connections.settings[alias]["AUTOCOMMIT"]}
    if not waiting:
        function()
    for alias in list(waiting):
        _CommitHook(alias, waiting, function).register()


@dataclass(frozen=True, eq=False)
class _CommitHook:
    """Calls the function if its database is the last of ``waiting`` to commit."""

    alias: str
    waiting: set[str]
    function: Callable[[], object]

    def register(self) -> None:
        connection = connections[self.alias]
        connection.on_commit(self)
        # captureOnCommitCallbacks() finds the hooks of its block by their position.
        if not _is_from_testcase(connection.atomic_blocks[0]):
            # Go ahead of the project's hooks, because one that raises skips those after it.
            connection.run_on_commit.sort(key=lambda hook: not isinstance(hook[1], _CommitHook))

    def __call__(self) -> None:
        self.waiting.discard(self.alias)
        if not self.waiting:
            self.function()


def has_transaction(alias: str) -> bool:
    connection = connections[alias]
    if not connection.in_atomic_block:
        # Not get_autocommit(), which would connect to each shard.
        return connection.connection is not None and not connection.autocommit
    # Ignore the blocks that TestCase opens on every database, so tests fail as production would.
    return not all(map(_is_from_testcase, connection.atomic_blocks))


def _is_from_testcase(block: object) -> bool:
    return getattr(block, "_from_testcase", False)
