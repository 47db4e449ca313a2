"""``manage.py pgjobs_cancel``: cancel jobs by id or by filter."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...exceptions import OperationError
from ...models import ActiveJob
from ...operations.actions import Cancellation, force_stop
from ...operations.actions.cancellations import cancel_with_children
from ...states import FINAL, JobStatus
from ...store.execute import JobId
from ..arguments import add_period_options
from ..interaction import shell_user
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand
from ..names import list_ids


class Command(MatchingCommand[Cancellation]):
    help = "Cancel unfinished jobs. Running jobs are asked to stop."
    verb = "cancel"
    question = "Cancel {jobs}?"

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        add_status_option(parser, (status for status in JobStatus if status not in FINAL))
        add_period_options(parser, "enqueued")
        parser.add_argument(
            "--force",
            action="store_true",
            help="Force stop running jobs: cancel them now, without waiting for their handlers.",
        )
        parser.add_argument(
            "--run-again",
            action="store_true",
            help="Force stop running jobs and run them again. Their dependents keep waiting.",
        )
        parser.add_argument(
            "--children",
            action="store_true",
            help="Also cancel the jobs that these workflows have enqueued. Needs job ids.",
        )
        parser.add_argument(
            "--skip-hooks",
            action="store_true",
            help="Run no on_failure hook of these jobs, or of those that are cancelled with them.",
        )

    def action_options(self, options: dict[str, Any]) -> dict[str, Any]:
        return {"skip_hooks": True} if options["skip_hooks"] else {}

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        if options["force"] and options["background"]:
            raise CommandError("--force can't be combined with --background.")
        if options["children"] and options["run_again"]:
            raise CommandError("--run-again can't be combined with --children.")
        for name, flag in (("children", "--children"), ("run_again", "--run-again")):
            if options[name] and (options["dry_run"] or not options["id"]):
                raise CommandError(f"{flag} works with job ids, not filters, --all or --dry-run.")
        return super().prepare(options)

    def needs_confirmation(self, options: dict[str, Any]) -> bool:
        return self.is_interactive(options) and (options["force"] or not options["id"])

    def handle(self, *args: Any, **options: Any) -> None:
        self._forced: list[int] = []
        self._errors: list[str] = []
        if options["run_again"]:
            self._run_again(options)
        else:
            super().handle(*args, **options)
        if self._errors:
            raise CommandError(" ".join(self._errors))

    def _run_again(self, options: dict[str, Any]) -> None:
        if self.is_interactive(options):
            self.ask(f"Stop {list_ids(options['id'])} and run again? Work may be done twice.")
        for job_id in dict.fromkeys(options["id"]):
            try:
                if force_stop(shell_user(), job_id, run_again=True, reason=options["reason"]):
                    self._forced.append(job_id)
                else:
                    self._errors.append(f"Job #{job_id} is not running.")
            except OperationError as error:
                self._errors.append(str(error))
        line = f"stopped to run again: {len(self._forced)}"
        self.write({"run_again": self._forced}, [line], options)

    def apply(self, ids: list[JobId], options: dict[str, Any]) -> Cancellation:
        arguments = {"reason": options["reason"], **self.action_options(options)}
        if options["children"]:
            result = cancel_with_children(self.actor, ids, **arguments)
        else:
            result = super().apply(ids, options)
        if not options["force"]:
            return result
        # Force stop the jobs that were only asked to stop. Try the skipped ones too, because a
        # running job is skipped if its own handler has locked its row.
        for job_ids in (result.requested, result.skipped):
            for job_id in job_ids.copy():
                try:
                    if force_stop(self.actor, job_id, **arguments):
                        job_ids.remove(job_id)
                        result.cancelled.append(job_id)
                        self._forced.append(job_id)
                except OperationError as error:
                    self._errors.append(str(error))
        return result

    def report(self, results: list[Cancellation], options: dict[str, Any]) -> None:
        total = Cancellation.sum(results)
        lines = [f"cancelled: {len(total.cancelled)}", f"asked to stop: {len(total.requested)}"]
        if self._forced:
            lines.append(
                f"of these force stopped: {len(self._forced)} (a thread can't be killed, so a "
                "handler in one may still be running)"
            )
        if total.skipped:
            lines.append(f"skipped (finished, not found or locked): {len(total.skipped)}")
        self.write(total, lines, options)
        if locked := ActiveJob.objects.filter(pk__in=total.skipped).values_list("pk", flat=True):
            self.warn(f"Locked jobs were not cancelled. Try again: {list_ids(sorted(locked))}")
