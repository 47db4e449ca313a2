"""``manage.py pgjobs_show``: print a job with its arguments, its attempts and its result."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_settings
from ...models import ActiveJob, CompletedJob, JobAttempt
from ...observability.schema import require_schema
from ..arguments import identifier
from ..job_facts import facts_of, shown_status
from ..output import add_json_option, as_json, printable, write_table
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Show a job with its arguments, its attempts, and its result or error."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("id", type=identifier, help="The job id.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_jobs(options)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        history = ActiveJob.objects.history_of(options["id"])
        if history is None:
            raise CommandError(
                f"Job {options['id']} doesn't exist. It may be past the retention period."
            )
        facts = {} if history.job is None else facts_of(history.job) | _details_of(history.job)
        attempts = [_facts_of_attempt(attempt) for attempt in history.attempts]
        if options["json"]:
            self.stdout.write(as_json(facts | {"attempts": attempts}))
            return
        for name, value in facts.items():
            if value is not None:
                text = shown_status(value) if name == "status" else _text_of(value)
                self.stdout.write(f"{name}: {printable(text)}")
        if attempts:
            tracebacks = [text for attempt in attempts if (text := attempt.pop("traceback"))]
            self.stdout.write("")
            titles = [name.upper() for name in attempts[0]]
            write_table(self.stdout, titles, (attempt.values() for attempt in attempts))
            if tracebacks:
                self.stdout.write(f"\n{printable(tracebacks[-1])}")


def _details_of(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    names = ("payload", "result", "progress", "meta", "held_by", "error_class", "error_message")
    return {name: getattr(job, name, None) for name in names}


def _facts_of_attempt(attempt: JobAttempt) -> dict[str, Any]:
    return {
        "claim": attempt.claim,
        "outcome": str(attempt.outcome),
        "started_at": attempt.started_at,
        "finished_at": attempt.finished_at,
        "worker": attempt.worker_id,
        "error": attempt.error_message or attempt.error_class,
        "traceback": attempt.traceback,
    }


def _text_of(value: Any) -> str:
    return as_json(value) if isinstance(value, (dict, list)) else str(value)
