"""The package's side of a game: its workers, its maintenance, and what its tables say."""

from __future__ import annotations

from datetime import timedelta

from django.apps import apps
from django.db import connection
from psycopg.rows import dict_row

from django_pgjobs import operations
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.testing.session import CallersSession
from django_pgjobs.testing.worker import InlineWorker
from tests.model.jobs import WEEK

try:
    from django_pgjobs.maintenance.unblocking.gate_changes import GateWatcher
    from django_pgjobs.maintenance.unblocking.gates import GateKeeper, GatePruner
except ModuleNotFoundError:
    # The model also plays against older releases.
    from django_pgjobs.maintenance.gate_changes import GateWatcher
    from django_pgjobs.maintenance.gates import GateKeeper, GatePruner

_ALL = 10_000

_JOBS = " UNION ALL ".join(
    f"""
    SELECT id, status::text, rtrim(job_name, '''') AS kind, queue_name AS queue,
        tenant_id AS tenant, priority,
        (payload ->> 'amount')::int AS amount, attempt AS attempts, {gate} AS gate,
        greatest(0, round(extract(epoch FROM scheduled_at - now()) / 604800))::int AS due_in,
        round(extract(epoch FROM expires_at - now()) / 604800)::int AS expires_in
    FROM {table}
    """
    for table, gate in (("jobs_active", "coalesce(held_by, '')"), ("jobs_completed", "''"))
)

_OVERDUE = """
    SELECT id FROM jobs_active
    WHERE least(expires_at, lease_expires) < now() OR starts_with(held_by, 'key ')
"""


def query(sql, params=None):
    with connection.connection.cursor(row_factory=dict_row) as cursor:
        cursor.execute(sql, params)
        return cursor.fetchall() if cursor.description else None


class Product:
    """Starts with empty tables. Every call commits, so commit hooks and triggers run."""

    def __init__(self):
        self.session = CallersSession("default")
        tables = {m._meta.db_table for m in apps.get_app_config("django_pgjobs").get_models()}
        # The audit log rejects deletes.
        tables = sorted(tables - {"admin_audit_log"})
        query("; ".join(f"DELETE FROM {table}" for table in tables))
        operations.pause("hooks")
        self.watcher = GateWatcher(listen=False)
        self.running = {}
        self.idle = InlineWorker(get_settings(), registry)
        self.idle.maintain()

    def close(self):
        for worker in [self.idle, *(worker for worker, _, _ in self.running.values())]:
            worker.close()

    def restart(self):
        self.idle.close()
        self.idle = InlineWorker(get_settings(), registry)
        self.idle.maintain()

    def start(self):
        """Claim a job and call its handler, without recording the outcome yet; return its id."""
        worker = self.idle
        worker.maintain()
        if (attempt := worker.claim()) is None:
            return None
        self.running[attempt.job.id] = worker, attempt, worker.execute(attempt)
        self.idle = InlineWorker(get_settings(), registry)
        # Otherwise replace would wait, to see whether a job that was just claimed really starts.
        query(
            "UPDATE jobs_active SET locked_at = locked_at - interval '5s' WHERE id = %s",
            [attempt.job.id],
        )
        return attempt.job.id

    def finish(self, job_id, *, crashes):
        worker, attempt, ended = self.running.pop(job_id)
        if crashes:
            worker.abandon(attempt)
        else:
            worker.finish(ended)
        worker.close()

    def settle(self):
        """Run maintenance until it has nothing left to do."""
        self._check_changed_gates()
        if query(_OVERDUE):
            self.idle.maintain()
            GateKeeper(listen=False).run_once(self.session.connection, batch_size=_ALL)
            self._check_changed_gates()

    def _check_changed_gates(self):
        while query("SELECT gate FROM pgjobs_gate_changes LIMIT 1"):
            self.watcher.run_once(self.session.connection, batch_size=_ALL)

    def apply_retention(self, weeks, *, drops_partitions):
        retention = max(timedelta(0), (weeks - 0.5) * WEEK)
        service = Partitioner(days_ahead=0, retention=retention, ddl=drops_partitions)
        # One run each gives old rows a partition, drops that, and deletes the unused batches.
        session = Session("default", "maintenance")
        for _ in range(3):
            service.run_once(session.connection, batch_size=_ALL)
        session.close()
        GatePruner().run_once(self.session.connection, batch_size=_ALL)

    def read_jobs(self):
        return {row.pop("id"): row for row in query(f"{_JOBS} ORDER BY id")}

    def take_hooks(self, ids):
        """Delete hook jobs, and return the id of the job that each was enqueued for."""
        if not ids:
            return []
        for table in ("jobs_active", "jobs_completed"):
            query(f"DELETE FROM {table} WHERE id = ANY (%s)", [ids])
        query(
            "INSERT INTO pgjobs_gate_changes (gate) "
            "SELECT held_by FROM jobs_active WHERE held_by = ANY (%s)",
            [[f"job {hook}" for hook in ids]],
        )
        edges = query(
            "DELETE FROM job_dependencies WHERE job_id = ANY (%s) RETURNING parent_id", [ids]
        )
        return [edge["parent_id"] for edge in edges]
