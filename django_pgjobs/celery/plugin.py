"""A plugin of the ``celery`` command, which lets it accept ``pgjobs://`` as a broker URL.

``celery inspect``, ``status`` and ``call`` don't set up Django, so no other code of ours runs
before they connect. Celery loads plugins before the project, which may have to monkey patch before
Django is imported. Importing our package would import Django, so the build installs this file as
the top-level module ``_django_pgjobs_celery``.
"""

from __future__ import annotations

import click
from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["pgjobs"] = "django_pgjobs.celery:Transport"

#: Celery requires a plugin to be a command.
command = click.Command(
    "pgjobs", help="Adds the broker URL pgjobs://.", hidden=True, no_args_is_help=True
)
