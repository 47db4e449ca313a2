"""``manage.py pgjobs_move``: move waiting jobs to another queue, job name or tenant."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any, cast

from django.core.management.base import CommandError

from ...operations.actions import reassignments
from ...operations.actions.forecasts import ALREADY_THERE, FINISHED, RUNNING, Batches, Forecast
from ...operations.actions.moves import JobMove, check_destination
from ...operations.filters import UnfinishedFilter
from ...states import FINAL, JobStatus
from ...store.execute import JobId
from ..arguments import add_period_options
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand, list_reasons
from ..names import explain_queue, find_unknown_queues, resolve_job


class Command(MatchingCommand[JobMove]):
    help = "Move waiting jobs to another queue, name or tenant. Exits with 1 if any is refused."
    verb = "move"
    question = "Move {jobs}?"
    _refused = 0

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument("--to-queue", metavar="QUEUE", help="The new queue.")
        parser.add_argument("--to-job", metavar="JOB", help="The new job name.")
        parser.add_argument("--to-tenant", metavar="TENANT", help="The new tenant.")
        parser.add_argument(
            "--to-tenant-by",
            action="store_true",
            help="Give each job the tenant that its tenant_by argument names.",
        )
        unmovable = {*FINAL, JobStatus.RUNNING}
        add_status_option(parser, (status for status in JobStatus if status not in unmovable))
        add_period_options(parser, "enqueued")

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        queue = options["to_queue"]
        job = options["to_job"]
        if _changes_tenant(options):
            if options["background"]:
                raise CommandError("--background can't move jobs to another tenant.")
            tenant = reassignments.read_new_tenant(
                None, options["to_tenant"], tenant_by=options["to_tenant_by"], others=(queue, job)
            )
            return super().prepare(options) | {"new_tenant": tenant}
        if queue is None and job is None:
            raise CommandError(
                "Specify where to move the jobs: --to-queue, --to-job, --to-tenant or "
                "--to-tenant-by."
            )
        queue = queue and queue.strip(", ")
        job = job and resolve_job(job)
        check_destination(queue, job)
        for name, known_queues in find_unknown_queues([queue] if queue else []).items():
            self.warn(explain_queue(name, known_queues))
        return super().prepare(options) | {"to_queue": queue, "to_job": job}

    def handle(self, *args: Any, **options: Any) -> None:
        self._refused = 0
        super().handle(*args, **options)
        if options["to_tenant_by"] and not (options["id"] or options["dry_run"]):
            for wanted in self._make_filters(options):
                unfinished = cast(UnfinishedFilter, wanted)
                reassignments.copy_finished_keys(self.actor, unfinished, reason=options["reason"])
        if self._refused:
            raise CommandError(f"Jobs that were refused: {self._refused}.")

    def apply(self, ids: list[JobId], options: dict[str, Any]) -> JobMove:
        if not _changes_tenant(options):
            return super().apply(ids, options)
        tenant = options["new_tenant"]
        return reassignments.reassign(self.actor, ids, tenant, reason=options["reason"])

    def forecast(self, batches: Batches, options: dict[str, Any]) -> Forecast:
        if not _changes_tenant(options):
            return super().forecast(batches, options)
        return Forecast(reassignments.forecast_reassignment(batches, options["new_tenant"]))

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


def _changes_tenant(options: dict[str, Any]) -> bool:
    return options["to_tenant"] is not None or options["to_tenant_by"]
