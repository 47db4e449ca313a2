"""The operator actions of the admin and the commands, as functions.

Each function takes the acting ``user`` as an optional keyword. That user needs the same permission
as in the admin, or ``PermissionRequired`` is raised. If they are limited to some tenants, other
tenants' jobs are treated as if they didn't exist. Without a user, everything is allowed. Invalid
input raises ``OperationError``.
Every change is recorded in the audit log, with its ``reason``, and joins the caller's transaction
if one is open. ``jobs`` is an id, handle, task result or model instance, or an iterable of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..utils.lazy_api import forward_to_api

if TYPE_CHECKING:
    from .api import *  # noqa: F403
else:
    __getattr__, __dir__ = forward_to_api(__name__)
