"""Base class for the commands that select jobs by id or by filter, such as pgjobs_cancel.

An option such as ``--queue`` takes several values, but a filter holds only one of each. So a
command makes a filter for each combination, and ``totals`` maps each filter to its number of jobs.
"""

from __future__ import annotations

from argparse import ArgumentParser
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import fields, replace
from itertools import chain, product
from typing import Any, ClassVar, Generic, TypeVar
from uuid import uuid4

from django.core.management.base import CommandError

from ..exceptions import OperationError
from ..models import ActiveJob, CompletedJob
from ..monitoring.database.schema import require_schema
from ..operations.access.audit import record
from ..operations.access.system_actors import SystemActor
from ..operations.actions import count_matching
from ..operations.actions.forecasts import Batches, Forecast
from ..operations.actions.reasons import check_reason
from ..operations.actions.selection import BATCH, find_batches, throttled
from ..operations.bulk import KINDS, Pace, ask
from ..operations.bulk.requests import describe
from ..operations.dependents import describe_dependents
from ..operations.filters import (
    ChosenJobs,
    JobFilter,
    UnfinishedFilter,
    UnsuccessfulFilter,
    refuse_none,
)
from ..operations.schedules.overlapping_runs import describe_overlap
from ..states import FINAL
from ..store.execute import JobId
from ..utils.terminal import note_progress
from .arguments import add_ids_argument, add_job_filter_options, add_reason_option, check_period
from .interaction import add_no_input_option, shell_user, showing_progress, uninterrupted
from .names import check_queues, find_unknown_ids, list_ids, refuse_unknown_ids, resolve_jobs
from .shard_command import ShardCommand

Result = TypeVar("Result")


class MatchingCommand(ShardCommand, Generic[Result]):
    """Applies an action to the jobs given by id, or to all jobs that match a filter.

    Attributes:
        verb: the key of the action in ``KINDS``, such as "cancel".
        filters: the options that make up the filter.
        question: the confirmation to ask before a filter is applied, such as "Cancel {jobs}?".
            If it is empty, the command doesn't ask.
        actor: the user to record in the audit log.
    """

    verb: str
    filters: ClassVar[tuple[str, ...]] = ("job", "queue", "tenant", "status", "since", "until")
    question: str = ""
    actor: SystemActor

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_ids_argument(parser, f"Ids of the jobs to {self.verb}. Or use filters.", nargs="*")
        add_job_filter_options(parser)
        parser.add_argument("--all", action="store_true", help="Select jobs without a filter.")
        parser.add_argument(
            "--dry-run", action="store_true", help="Show what would happen, and change nothing."
        )
        add_reason_option(parser)
        parser.add_argument(
            "--background",
            action="store_true",
            help="Hand the work to the maintenance process as a bulk action, and exit.",
        )
        add_no_input_option(parser)

    def execute(self, *args: Any, **options: Any) -> Any:
        check_tenant_keyword(options)
        return super().execute(*args, **options)

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        has_filter = any(options[name] for name in self.filters)
        selectors = [options["id"], has_filter, options["all"]]
        if len([selector for selector in selectors if selector]) != 1:
            raise CommandError("Specify exactly one of: job ids, filters such as --job, or --all.")
        for name in ("background", "rate"):
            if options["id"] and options.get(name):
                self.warn(f"--{name} is ignored: jobs that are listed by id are handled at once.")
        check_reason(options["reason"])
        check_period(options)
        check_queues(options["queue"], self.warn)
        return options | {
            "job": resolve_jobs(options["job"], self.warn),
            "request_id": uuid4().hex,
        }

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema()
        self.actor = shell_user()
        self._warn_of_effects(options)
        if options["id"]:
            self._apply_to_ids(options)
            return
        totals = {
            job_filter: count_matching(None, job_filter)
            for job_filter in self._make_filters(options)
        }
        total = sum(totals.values())
        if options["dry_run"]:
            self._report_dry_run(self._find_batches(totals, options), total, options)
            return
        if total and self.needs_confirmation(options):
            self._ask_about(total)
        if options["background"]:
            self._request_bulk_actions(totals, options)
        else:
            self._apply_to_matches(totals, options)

    def _warn_of_effects(self, options: dict[str, Any]) -> None:
        """Warn of other jobs that the action affects, and of runs that it may let overlap."""
        model = CompletedJob if self.verb == "redrive" else ActiveJob
        ids = tuple(options["id"] or ())
        selections: list[JobFilter] = [ChosenJobs(ids)] if ids else self._make_filters(options)
        for selection in selections:
            for text in describe_dependents(self.verb, selection, ActiveJob.objects.all()):
                self.warn(text)
            for text in describe_overlap(self.verb, selection, model.objects.all()):
                self.warn(text)

    def _ask_about(self, total: int) -> None:
        self.ask(self.question.format(jobs="1 job" if total == 1 else f"{total:,} jobs"))

    def _make_filters(self, options: dict[str, Any]) -> list[JobFilter]:
        """Return a filter for each combination of the listed values. No job matches two."""
        values_by_name = {}
        # Every command has ``--status``, even if it isn't one of ``filters``.
        for name in [*self.filters, "status"]:
            if value := options.get(name):
                values_by_name[name] = value if isinstance(value, list) else [value]
        return [
            self.make_filter(dict(zip(values_by_name, combination, strict=True)))
            for combination in product(*values_by_name.values())
        ]

    def _apply_to_ids(self, options: dict[str, Any]) -> None:
        unknown_ids = find_unknown_ids(options["id"])
        known_ids = sorted(set(options["id"]).difference(unknown_ids))
        if options["dry_run"]:
            self._report_dry_run([known_ids], len(known_ids), options)
        else:
            if known_ids and self.needs_confirmation(options):
                self._ask_about(len(known_ids))
            with uninterrupted():
                self.report([self.apply(options["id"], options)], options)
        refuse_unknown_ids(unknown_ids)

    def _apply_to_matches(self, totals: dict[JobFilter, int], options: dict[str, Any]) -> None:
        """Apply the action in this process, batch by batch, with a progress bar."""
        total = sum(totals.values())
        rate = options.get("rate")
        subject = "; ".join(describe(job_filter) for job_filter in totals)
        batch_size = min(rate or BATCH, BATCH)
        if total > batch_size:
            # The audit log gets one entry for the whole action, and each batch is part of it.
            entry = record(
                self.actor, f"{self.verb} jobs", subject, count=total, reason=options["reason"]
            )
            self.actor = replace(self.actor, entry_id=entry.pk)
        results: list[Result] = []
        try:
            with showing_progress(self.stderr, "Run the command again for the rest."):
                # Iterating runs the batches, and ``throttled`` sleeps between them.
                job_counts = self._run_batches(totals, results, options)
                for _ in throttled(job_counts, rate, size=lambda job_count: job_count):
                    pass
        except KeyboardInterrupt:
            if self.actor.entry_id:
                processed = sum(map(_count_jobs, results))
                record(shell_user(), f"stop to {self.verb} jobs", subject, count=processed)
            raise
        finally:
            # Report the finished batches even after Ctrl-C.
            self.report(results, options)

    def _run_batches(
        self, totals: dict[JobFilter, int], results: list[Result], options: dict[str, Any]
    ) -> Iterator[int]:
        """Add the result of each batch to ``results``, and yield its number of jobs."""
        batches = (self.apply(ids, options) for ids in self._find_batches(totals, options))
        processed = 0
        total = sum(totals.values())
        note_progress("Jobs processed", processed, total)
        while True:
            # Delay Ctrl-C, or a batch could be committed but missing from the report.
            with uninterrupted():
                if (result := next(batches, None)) is None:
                    return
                results.append(result)
                size = _count_jobs(result)
                processed += size
                note_progress("Jobs processed", processed, total)
            yield size

    def _find_batches(
        self, filters: Iterable[JobFilter], options: dict[str, Any]
    ) -> Iterator[list[JobId]]:
        # With a rate, a batch is one second's worth, because Ctrl-C stops only between batches.
        size = max(1, round(options.get("rate") or BATCH))
        return chain.from_iterable(
            find_batches(self.actor, job_filter, size=size) for job_filter in filters
        )

    def _report_dry_run(self, batches: Batches, total: int, options: dict[str, Any]) -> None:
        skips, notes = map(list, self.forecast(batches, options))
        data: dict[str, Any] = {"matching": total} | self.summarize_skips(skips)
        refused = dict(data.get("refused", ()))
        lines = [
            f"would {self.verb}: {max(0, total - len(skips))}",
            *list_reasons("would refuse", refused.items()),
            *list_reasons("would skip", (skip for skip in skips if skip[0] not in refused)),
            *list_reasons("note", notes),
        ]
        if notes:
            data["notes"] = notes
        self.write(data, lines, options)

    def _request_bulk_actions(self, totals: dict[JobFilter, int], options: dict[str, Any]) -> None:
        """Ask the maintenance process to do the work, with one bulk action for each filter."""
        # Skip the filters that match nothing, but keep one if none matches.
        matching = {job_filter: count for job_filter, count in totals.items() if count}
        if matching:
            totals = matching
        else:
            last_filter, count = totals.popitem()
            totals = {last_filter: count}
        # The actions run side by side, so they share the rate.
        rate = options.get("rate")
        pace = Pace(rate=rate / len(totals) if rate else rate)
        entries = [
            ask(
                self.actor,
                self.verb,
                job_filter,
                reason=options["reason"],
                options=self.action_options(options),
                pace=pace,
                total=total,
                request_id=options["request_id"],
            ).pk
            for job_filter, total in totals.items()
        ]
        total = sum(totals.values())
        listed = ", ".join(map(str, entries))
        text = f"maintenance will {self.verb}: {total} (audit log entry {listed})"
        self.write({"matching": total, "entry": entries[0], "entries": entries}, [text], options)

    def forecast(self, batches: Batches, options: dict[str, Any]) -> Forecast:
        """Return the jobs that the action would leave unchanged, and notes on the others."""
        return KINDS[self.verb].forecast(batches, **self.action_options(options))

    def summarize_skips(self, skips: list[tuple[JobId, str]]) -> dict[str, Any]:
        """Return the JSON keys for the jobs that a dry run would leave unchanged."""
        return {"unchanged": skips} if skips else {}

    def needs_confirmation(self, options: dict[str, Any]) -> bool:
        """Return whether to ask ``question``. By default: for a filter, at a terminal."""
        return bool(self.question) and not options["id"] and self.is_interactive(options)

    def action_options(self, options: dict[str, Any]) -> dict[str, Any]:
        """Return the action's own options, as a bulk action stores them."""
        return {}

    def make_filter(self, values: dict[str, Any]) -> JobFilter:
        """Return the filter with these values."""
        is_final = values.get("status") in FINAL
        filter_class = KINDS[self.verb].filter
        if filter_class is None:
            # The action takes either kind of filter, so the status decides.
            filter_class = UnsuccessfulFilter if is_final else UnfinishedFilter
        return filter_class(**values)

    def apply(self, ids: list[JobId], options: dict[str, Any]) -> Result:
        """Apply the action to the jobs with these ids."""
        action_options = self.action_options(options)
        result: Result = KINDS[self.verb].run(
            self.actor, ids, reason=options["reason"], **action_options
        )
        return result

    def report(self, results: list[Result], options: dict[str, Any]) -> None:
        """Print the combined results."""
        raise NotImplementedError


def check_tenant_keyword(options: dict[str, Any]) -> None:
    """Refuse ``call_command(…, tenant=None)``, which would select every tenant."""
    # Without the option, its value is an empty list.
    if options.get("tenant", []) is None:
        try:
            refuse_none("tenant")
        except OperationError as error:
            raise CommandError(str(error)) from None


def list_reasons(label: str, jobs: Iterable[tuple[int, str]]) -> list[str]:
    """Return a line for each reason, with the ids of its jobs."""
    by_reason = defaultdict(list)
    for job_id, reason in jobs:
        by_reason[reason].append(job_id)
    return [f"{label}: {len(ids)} ({list_ids(ids)}). {why}" for why, ids in by_reason.items()]


def _count_jobs(result: Any) -> int:
    """Return how many of the selected jobs a result lists. Dependents weren't selected."""
    return sum(
        len(getattr(result, field.name)) for field in fields(result) if field.name != "dependents"
    )
