"""``manage.py pgjobs_stats``: print the backlog and throughput of each queue."""

from __future__ import annotations

from typing import Any

from django.db.models import Count

from ...conf import get_connection, get_settings
from ...models import ActiveJob
from ...monitoring.database.schema import require_schema
from ...monitoring.durations import duration
from ...monitoring.scaling import wanted_slots
from ...monitoring.status.health import read_queue_states
from ...monitoring.status.problems import COUNT_AT_MOST
from ...store.monitoring.queues import QueueState
from ...store.monitoring.statistics import read_history, read_statistics
from ..output import as_json, write_table
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Show the backlog, wait time, workers and throughput of each queue."

    def handle(self, *args: Any, **options: Any) -> None:
        settings = get_settings()
        require_schema(settings.database)
        connection = get_connection()
        histories = {history.queue_name: history for history in read_history(connection)}
        queues = read_queue_states(connection, unresponsive_after=settings.unresponsive_after)
        blocked_jobs = ActiveJob.objects.filter(held_by__isnull=False)
        blocked = dict(blocked_jobs.values_list("queue_name").annotate(Count("pk")))
        unlisted_queues = blocked.keys() - {queue.queue_name for queue in queues}
        queues += map(QueueState, sorted(unlisted_queues))
        slots_wanted = wanted_slots(queues, histories.values(), read_statistics(connection))
        rows = []
        for queue in queues:
            history = histories.get(queue.queue_name)
            row = {
                "queue": queue.queue_name,
                "pending": queue.pending,
                "running": queue.running,
                "blocked": blocked.get(queue.queue_name, 0),
                "oldest": queue.oldest_pending_age,
                "workers": queue.workers,
                "slots": queue.slots,
                "wanted_slots": slots_wanted[queue.queue_name],
                "per_minute": history.completed_per_minute if history else 0.0,
                "dead_this_hour": sum(history.dead) if history else 0,
                "paused": queue.is_paused,
            }
            rows.append(row | (_json_values(queue) if options["json"] else _text_values(queue)))
        if options["json"]:
            self.stdout.write(as_json(rows))
        elif rows:
            titles = [name.upper().replace("_", " ") for name in rows[0]]
            write_table(self.stdout, titles, (row.values() for row in rows))


def _json_values(queue: QueueState) -> dict[str, Any]:
    """Return the values that ``--json`` replaces in a queue's row, or adds to it."""
    age = queue.oldest_pending_age
    return {
        "oldest": age.total_seconds() if age else age,
        "has_more_pending": queue.pending >= COUNT_AT_MOST,
    }


def _text_values(queue: QueueState) -> dict[str, Any]:
    """Return the values that the table replaces in a queue's row."""
    age = queue.oldest_pending_age
    has_more = queue.pending >= COUNT_AT_MOST
    return {
        "pending": str(queue.pending) + ("+" if has_more else ""),
        "oldest": duration(age) if age else age,
        "paused": "yes" if queue.is_paused else "",
    }
