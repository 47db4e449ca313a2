"""The identity that background actions and commands use in permission checks and the audit log."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SystemActor:
    """An actor with all permissions, whose actions are recorded under a person's name.

    Attributes:
        name: of the user who requested a bulk action, or of the account that runs a command.
        tenants: the user's tenant scope at the time of the request; None for all tenants.
        entry_id: the audit entry of the request; None if the action is performed immediately.
    """

    name: str
    tenants: frozenset[int] | None = None
    entry_id: int | None = None

    def get_username(self) -> str:
        """Return the name to record in the audit log."""
        return self.name

    def has_perm(self, permission: str) -> bool:
        """Return True: the permission was checked earlier, or there is no user to check."""
        return True
