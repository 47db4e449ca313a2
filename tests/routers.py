"""Database routers for ``DATABASE_ROUTERS``."""

from __future__ import annotations

OURS = "django_pgjobs.routers.PgJobsRouter"


class ReadsFromReplica:
    """Sends every read to an alias that does not exist: no read of ours may go there."""

    def db_for_read(self, model, **hints):
        return "replica"
