"""Store results in the form that the site's previous release reads, for deploys and rollbacks.

JSON has no tuples, sets or dicts with integer keys, so they are stored with type tags. No form
suits every release of this package: versions 0.4 to 0.6 need the tags, and 0.3 raises an error for
them. If 0.3 may read the database, such a result gets a *guard*, which makes it look to 0.3 like a
result that wasn't stored.
"""

from __future__ import annotations

import logging
from functools import cache

import psycopg

from ....conf import get_settings
from ....migrations._origin import FROM_0_3
from ....store.connections.sessions import SessionOptions, connect
from ....store.migrations import list_applied_migrations
from ...outages import describe

logger = logging.getLogger("django_pgjobs")


def has_legacy_results(alias: str) -> bool:
    """Return whether 0.3 may read a database's results.

    Unless ``PGJOBS["LEGACY_RESULTS"]`` decides, assume so if the database was upgraded from 0.3.
    Each process asks the database once.
    """
    if (choice := get_settings().legacy_results) is not None:
        return choice
    try:
        return _is_from_0_3(alias)
    except psycopg.Error as error:
        logger.warning("Could not read the migrations of %r: %s", alias, describe(error))
        return False


@cache
def _is_from_0_3(alias: str) -> bool:
    # The handler's own connection may be in a failed transaction, or in another thread.
    with connect(alias, "pgjobs inquiry", SessionOptions(keeps_state=False)) as connection:
        return FROM_0_3 in list_applied_migrations(connection)
