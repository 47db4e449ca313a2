"""Remember what the open transaction has written, which other connections can't see yet."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from django.db.backends.base.base import BaseDatabaseWrapper

from ..store.celery_tasks import read_transaction_id


@dataclass(frozen=True, slots=True)
class UncommittedKeys:
    """A set of keys for each transaction, kept in an ``attribute`` of its connection.

    Django reports no rollback, so only the server can tell whether the transaction is the same.
    """

    attribute: str

    def add(self, connection: BaseDatabaseWrapper, keys: Iterable[str]) -> None:
        """Remember keys in a transaction that has written something."""
        current = read_transaction_id(connection)
        transaction_id, written_keys = getattr(connection, self.attribute, (None, set[str]()))
        if transaction_id != current:
            written_keys = set()
        written_keys.update(keys)
        setattr(connection, self.attribute, (current, written_keys))

    def has_any(self, connection: BaseDatabaseWrapper, keys: Iterable[str]) -> bool:
        """Return whether the open transaction has any of the keys. Unknown keys cost no query."""
        transaction_id, written_keys = getattr(connection, self.attribute, (None, set[str]()))
        if written_keys.isdisjoint(keys):
            return False
        return transaction_id == read_transaction_id(connection)
