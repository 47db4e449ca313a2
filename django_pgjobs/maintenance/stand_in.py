"""The *stand-in*: maintenance in a worker that wasn't told whether to run it.

*Dedicated* maintenance was asked for: ``pgjobs_maintain``, ``--maintain``, and the maintenance of
Celery's and embedded workers. It may have settings and a role that plain workers lack. So:

- A stand-in leads only if its role may run maintenance.
- It gives way. Stand-ins compete for a lease of their own, which they can take or renew only while
  no other lease is held. Dedicated maintenance of any release therefore wins its election at once,
  and the stand-in steps down at its next renewal.
- It doesn't assume that the default ``HISTORY_RETENTION`` is what the site wants, until stand-ins
  have led for a week without dedicated maintenance. A retention in its own settings applies at
  once.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import replace
from time import monotonic
from typing import Any, Final, Self

import psycopg

from ..conf import PgJobsSettings, is_set
from ..definitions.registry import Registry
from ..store.connections.roles import may_maintain
from ..store.connections.sessions import Session
from ..store.maintenance.stand_in import take_stand_in_lease
from ..store.maintenance.upkeep import resign_leadership
from .cron.scheduler import SlotPruner
from .files import FileSweeper
from .maintainer import TERM, Maintainer, list_services, new_session
from .partitions import Partitioner
from .service import MaintenanceService
from .stand_in_week import AfterTheWeek

logger = logging.getLogger("django_pgjobs.maintenance")

#: Seconds until a role that may not run maintenance is checked again.
_RECHECK_ROLE_AFTER: Final = 60.0


class StandIn(Maintainer):
    """A maintainer that leads only while its role may, and no dedicated maintenance does.

    Args:
        with_ddl: whether the services need the privileges of the tables' owner.
    """

    lease_name = "stand-in"
    log_name = "stand-in for maintenance"

    def __init__(
        self, session: Session, services: Sequence[MaintenanceService], *, with_ddl: bool
    ) -> None:
        super().__init__(session, services)
        self._with_ddl = with_ddl
        self._is_permitted = False
        #: When it last checked its role, on the monotonic clock.
        self._role_checked_at: float | None = None

    @classmethod
    def from_settings(cls, settings: PgJobsSettings, registry: Registry) -> Self:
        """Return a stand-in with every service, configured from the project's settings."""
        services = list_services(settings, registry)
        if settings.history_retention is not None and not is_set("HISTORY_RETENTION"):
            services = [_postpone_deletion(service) for service in services]
        return cls(new_session(settings), services, with_ddl=settings.maintenance_ddl is not False)

    def _take_lease(self, connection: psycopg.Connection[Any]) -> bool:
        if not self._check_role(connection):
            return False
        leads = take_stand_in_lease(
            connection, name=self.lease_name, leader_id=self._leader_id, term=TERM
        )
        if self._is_leader and not leads:
            # Otherwise the health check could take this process for the leader.
            resign_leadership(connection, name=self.lease_name, leader_id=self._leader_id)
        return leads

    def _check_role(self, connection: psycopg.Connection[Any]) -> bool:
        """Return whether the role may run maintenance. Only a refusal is checked again."""
        checked_at = self._role_checked_at
        is_due = checked_at is None or monotonic() >= checked_at + _RECHECK_ROLE_AFTER
        if is_due and not self._is_permitted:
            self._is_permitted = may_maintain(connection, with_ddl=self._with_ddl)
            self._role_checked_at = monotonic()
            if checked_at is None and not self._is_permitted:
                logger.info(
                    "This worker's role may not run maintenance, so it leaves that to "
                    "pgjobs_maintain. database=%s",
                    self._session.alias,
                )
        return self._is_permitted


def _postpone_deletion(service: MaintenanceService) -> MaintenanceService:
    """Return a service that applies ``HISTORY_RETENTION`` only after the week."""
    if isinstance(service, Partitioner):
        return AfterTheWeek(service=service, meanwhile=replace(service, retention=None))
    if isinstance(service, SlotPruner | FileSweeper):
        return AfterTheWeek(service=service)
    return service
