"""``manage.py pgjobs_list``: print the newest jobs, unfinished or finished."""

from __future__ import annotations

from argparse import ArgumentParser
from heapq import merge
from itertools import islice
from typing import Any, Final

from ...conf import get_settings
from ...models import ActiveJob, CompletedJob
from ...observability.durations import local_time
from ...observability.schema import require_schema
from ...states import FINAL, JobStatus
from ..arguments import add_job_filter_options, positive
from ..job_facts import LARGE, add_status_option, facts_of, shown_status, since, stored_status
from ..output import add_json_option, as_json, write_table
from ..shard_command import ShardCommand

_FILTERS: Final = {
    "status": "status",
    "queue": "queue_name",
    "job": "job_name",
    "tenant": "tenant_id",
}


class Command(ShardCommand):
    help = "List finished and unfinished jobs, newest first."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_status_option(parser, JobStatus)
        add_job_filter_options(parser)
        parser.add_argument(
            "--limit", type=positive, default=50, help="Maximum number of jobs. Defaults to 50."
        )
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        options["status"] = options["status"] and stored_status(options["status"])
        jobs = _newest(options)
        if options["json"]:
            self.stdout.write(as_json([facts_of(job) for job in jobs]))
            return
        write_table(
            self.stdout,
            ("ID", "STATUS", "SINCE", "QUEUE", "TENANT", "JOB"),
            (
                (
                    job.pk,
                    shown_status(job.status),
                    f"{local_time(since(job)):%Y-%m-%d %H:%M:%S}",
                    job.queue_name,
                    job.tenant_id or None,
                    job.job_name,
                )
                for job in jobs
            ),
        )


def _newest(options: dict[str, Any]) -> list[ActiveJob | CompletedJob]:
    wanted = {
        column: options[name] for name, column in _FILTERS.items() if options[name] is not None
    }
    status = options["status"]
    models = [
        model
        for model, is_final in ((ActiveJob, False), (CompletedJob, True))
        if status is None or (status in FINAL) == is_final
    ]
    found = (
        model.objects.filter(**wanted)
        .defer(*(field.name for field in model._meta.fields if field.name in LARGE))
        .order_by("-pk")[: options["limit"]]
        for model in models
    )
    newest = merge(*found, key=lambda job: job.pk, reverse=True)
    return list(islice(newest, options["limit"]))
