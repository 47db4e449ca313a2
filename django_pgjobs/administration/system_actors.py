"""Deputies: who acts with the project's rights, under the name of somebody else."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SystemActor:
    """Maintenance that acts for a user, or a command that somebody runs.

    Attributes:
        name: of the person, for records.
        tenants: to which he was limited when he asked for it; None for all.
        entry_id: of what he asked for, in the audit log; None if it is done at once.
    """

    name: str
    tenants: frozenset[int] | None = None
    entry_id: int | None = None

    def get_username(self) -> str:
        """Return the name of the person."""
        return self.name

    def has_perm(self, permission: str) -> bool:
        """Return True: it was checked before, or there was nobody to check."""
        return True
