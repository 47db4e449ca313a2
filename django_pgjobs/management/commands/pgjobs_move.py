"""``manage.py pgjobs_move``: move waiting jobs to another queue or job name."""

from __future__ import annotations

from argparse import ArgumentParser
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

from django.core.management.base import CommandError

from ...administration.filters import UnfinishedFilter
from ...administration.operations.moves import (
    JobMove,
    check_destination,
    foresee_refusals,
    iter_moves,
    move,
)
from ...states import FINAL, JobStatus
from ..arguments import add_period_options
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand
from ..names import explain_queue, find_unknown_queues, list_ids, resolve_job


class Command(MatchingCommand[UnfinishedFilter, JobMove]):
    help = "Move waiting jobs to another queue or job name. Exits with 1 if any is refused."
    verb = "move"
    filters = ("job", "queue", "tenant", "status", "since", "until")
    question = "Move {jobs}?"
    _refused = 0

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument("--to-queue", metavar="QUEUE", help="The new queue.")
        parser.add_argument("--to-job", metavar="JOB", help="The new job name.")
        ended = {*FINAL, JobStatus.RUNNING}
        add_status_option(parser, (status for status in JobStatus if status not in ended))
        add_period_options(parser, "enqueued")

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        queue, job = options["to_queue"], options["to_job"]
        if queue is None and job is None:
            raise CommandError("Specify where to move the jobs: --to-queue, --to-job or both.")
        queue, job = queue and queue.strip(", "), job and resolve_job(job)
        check_destination(queue, job)
        for name, known in find_unknown_queues([queue] if queue else []).items():
            self.warn(explain_queue(name, known))
        return super().prepare(options) | {"to_queue": queue, "to_job": job}

    def handle(self, *args: Any, **options: Any) -> None:
        self._refused = 0
        super().handle(*args, **options)
        if self._refused:
            raise CommandError(f"Jobs that were refused: {self._refused}.")

    def action_options(self, options: dict[str, Any]) -> dict[str, Any]:
        return {name: options[f"to_{name}"] for name in ("queue", "job") if options[f"to_{name}"]}

    def make_filter(self, filters: dict[str, Any], options: dict[str, Any]) -> UnfinishedFilter:
        return UnfinishedFilter(**filters)

    def apply(self, ids: list[int], options: dict[str, Any]) -> JobMove:
        return move(self.actor, ids, reason=options["reason"], **self.action_options(options))

    def apply_in_batches(
        self, wanted: UnfinishedFilter, options: dict[str, Any]
    ) -> Iterator[JobMove]:
        destination = self.action_options(options)
        return iter_moves(self.actor, wanted, reason=options["reason"], **destination)

    def report(self, results: list[JobMove], options: dict[str, Any]) -> None:
        done = JobMove.sum(results)
        self._refused = len(done.refused)
        lines = [f"moved: {len(done.moved)}", *_lines_of("refused", done.refused)]
        if done.skipped:
            lines.append(f"skipped (already there, running or finished): {len(done.skipped)}")
        self.write(done, lines, options)

    def report_dry_run(self, totals: dict[UnfinishedFilter, int], options: dict[str, Any]) -> None:
        total, to = sum(totals.values()), self.action_options(options)
        refused = [one for wanted in totals for one in foresee_refusals(self.actor, wanted, **to)]
        lines = [f"would move: {total - len(refused)}", *_lines_of("would refuse", refused)]
        self.write({"matching": total, "refused": refused}, lines, options)


def _lines_of(label: str, refused: Iterable[tuple[int, str]]) -> list[str]:
    by_reason = defaultdict(list)
    for job_id, reason in refused:
        by_reason[reason].append(job_id)
    return [f"{label}: {len(ids)} ({list_ids(ids)}). {why}" for why, ids in by_reason.items()]
