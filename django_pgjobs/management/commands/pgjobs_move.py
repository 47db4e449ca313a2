"""``manage.py pgjobs_move``: move waiting jobs to another queue or job name."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...administration.operations.forecasts import ALREADY_THERE, FINISHED, RUNNING
from ...administration.operations.moves import (
    JobMove,
    check_destination,
)
from ...states import FINAL, JobStatus
from ...store.execute import JobId
from ..arguments import add_period_options
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand, list_reasons
from ..names import explain_queue, find_unknown_queues, resolve_job


class Command(MatchingCommand[JobMove]):
    help = "Move waiting jobs to another queue or job name. Exits with 1 if any is refused."
    verb = "move"
    question = "Move {jobs}?"
    _refused = 0

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument("--to-queue", metavar="QUEUE", help="The new queue.")
        parser.add_argument("--to-job", metavar="JOB", help="The new job name.")
        unmovable = {*FINAL, JobStatus.RUNNING}
        add_status_option(parser, (status for status in JobStatus if status not in unmovable))
        add_period_options(parser, "enqueued")

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        queue = options["to_queue"]
        job = options["to_job"]
        if queue is None and job is None:
            raise CommandError("Specify where to move the jobs: --to-queue, --to-job or both.")
        queue = queue and queue.strip(", ")
        job = job and resolve_job(job)
        check_destination(queue, job)
        for name, known_queues in find_unknown_queues([queue] if queue else []).items():
            self.warn(explain_queue(name, known_queues))
        return super().prepare(options) | {"to_queue": queue, "to_job": job}

    def handle(self, *args: Any, **options: Any) -> None:
        self._refused = 0
        super().handle(*args, **options)
        if self._refused:
            raise CommandError(f"Jobs that were refused: {self._refused}.")

    def action_options(self, options: dict[str, Any]) -> dict[str, Any]:
        return {name: options[f"to_{name}"] for name in ("queue", "job") if options[f"to_{name}"]}

    def report(self, results: list[JobMove], options: dict[str, Any]) -> None:
        total = JobMove.sum(results)
        self._refused = len(total.refused)
        lines = [f"moved: {len(total.moved)}", *list_reasons("refused", total.refused)]
        if total.skipped:
            lines.append(f"skipped (already there, running or finished): {len(total.skipped)}")
        self.write(total, lines, options)

    def summarize_skips(self, skips: list[tuple[JobId, str]]) -> dict[str, Any]:
        refused = [(pk, why) for pk, why in skips if why not in {ALREADY_THERE, FINISHED, RUNNING}]
        return super().summarize_skips(skips) | {"refused": refused}
