"""Shell user: the account that runs a command, for the audit log."""

from __future__ import annotations

import getpass
import socket

from ..administration.access.system_actors import SystemActor


def shell_user() -> SystemActor:
    """Return the operating system's user as an actor with all permissions."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError):
        # A container may run under a numeric user id that has no name.
        name = "somebody"
    return SystemActor(name=f"{name}@{socket.gethostname()}")
