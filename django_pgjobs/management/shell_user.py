"""Shell user: the account that runs a command, for the audit log."""

from __future__ import annotations

import getpass
import socket

from ..administration.system_actors import SystemActor


def shell_user() -> SystemActor:
    """Return the user of the system, who may do everything."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError):
        # A container may run as a number without a name.
        name = "somebody"
    return SystemActor(name=f"{name}@{socket.gethostname()}")
