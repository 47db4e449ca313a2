"""``manage.py pgjobs_show``: print a job with its arguments, its attempts and its result.

A job's *facts* are a dict of its fields, attempts and steps. ``--json`` prints that dict, and the
text output is formatted from it.
"""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...arguments.version_stamps import unstamp_payload, unstamp_value
from ...celery.display import readable_arguments, show_call
from ...celery.messages import find_task_id, read_call
from ...definitions.privacy.encryption import decrypt_automatic
from ...definitions.privacy.masking import mask, redact_arguments, show_arguments
from ...exceptions import OperationError
from ...handler.encryption import RESULT, show_log
from ...handler.typed_results import result_data_for_display
from ...models import ActiveJob, CompletedJob, JobAttempt
from ...models.jobs import JobHistory
from ...models.steps import steps_with_status
from ...monitoring.database.schema import require_schema
from ...monitoring.jobs.output import show_output
from ...monitoring.jobs.steps import describe_wait, find_wait
from ...monitoring.tenant_keys import visible_tenant_keys
from ...operations.actions.inspections import inspect_job
from ...operations.tenant_names import format_tenant, read_tenant_names
from ...schema.job_meta import TENANT_KEY
from ...store.monitoring.tenant_keys import StoredKey
from ..arguments import add_ids_argument
from ..interaction import shell_user
from ..job_facts import shown_status, summarize_job
from ..names import refuse_unknown_ids
from ..output import as_json, one_line, printable, write_table
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Show a job with its arguments, attempts, log and output, and its result or error."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_ids_argument(parser, "One or more job ids.")
        parser.add_argument(
            "--stack",
            action="store_true",
            help="Ask the worker of a running job for the handler's stack and its log so far.",
        )

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        # Decide this before the ids are divided among shards, so that all print the same format.
        return options | {"is_list": len(options["id"]) > 1}

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema()
        histories = {job_id: ActiveJob.objects.history_of(job_id) for job_id in options["id"]}
        facts_by_id = {
            job_id: _history_facts(history) for job_id, history in histories.items() if history
        }
        errors = []
        if options["stack"]:
            for job_id in facts_by_id:
                try:
                    inspection = inspect_job(shell_user(), job_id)
                    facts_by_id[job_id] |= {"stack": inspection.stack, "log": inspection.log}
                except OperationError as error:
                    errors.append(str(error))
        jobs = list(facts_by_id.values())
        if not options["json"]:
            for index, facts in enumerate(jobs):
                separator = "\n" if index else ""
                self.stdout.write(separator, ending="")
                self._print(_prepare_for_display(facts))
        elif options["is_list"] or jobs:
            self.stdout.write(as_json(jobs if options["is_list"] else jobs[0]))
        refuse_unknown_ids([job_id for job_id in histories if job_id not in facts_by_id])
        if errors:
            raise CommandError(" ".join(errors))

    def _print_fields(self, facts: dict[str, Any]) -> None:
        for name, value in facts.items():
            # A Celery task's arguments are the readable part of its payload.
            is_redundant = name == "payload" and "arguments" in facts
            if value is not None and not is_redundant:
                text = shown_status(value) if name == "status" else _format_value(value)
                self.stdout.write(f"{name}: {printable(text)}")

    def _print_table(self, rows: list[dict[str, Any]]) -> None:
        if rows:
            self.stdout.write("")
            titles = [name.upper() for name in rows[0]]
            write_table(self.stdout, titles, (row.values() for row in rows))

    def _print(self, facts: dict[str, Any]) -> None:
        attempts = facts.pop("attempts")
        log = facts.pop("log", None)
        stack = facts.pop("stack", None)
        steps = facts.pop("steps", [])
        output = facts.pop("output", None)
        self._print_fields(facts)
        self._print_table(steps)
        # Logs and tracebacks are too long for the table. Take them out, and print them below it.
        logs = {f"log of claim {attempt['claim']}": attempt.pop("log") for attempt in attempts}
        tracebacks = [text for attempt in attempts if (text := attempt.pop("traceback"))]
        self._print_table(attempts)
        if output:
            title = "output (cut at its size limit)" if output.get("is_cut") else "output"
            self.stdout.write(f"\n{title}:\n{printable(output['text'])}")
        # The job's own log may be that of its last attempt. Don't print it twice.
        if log not in logs.values():
            logs["log"] = log
        for title, text in logs.items():
            if text:
                self.stdout.write(f"\n{title}:\n{printable(text)}")
        if tracebacks:
            self.stdout.write(f"\n{printable(tracebacks[-1])}")
        if stack:
            self.stdout.write(f"\nstack:\n{printable(stack)}")


def _prepare_for_display(facts: dict[str, Any]) -> dict[str, Any]:
    """Mask secrets and name the tenant. JSON output keeps the values, which scripts may need."""
    # Only attempts were found, and no row of the job itself.
    if "payload" not in facts:
        return facts
    key = StoredKey(facts["tenant"], (facts["meta"] or {}).get(TENANT_KEY))
    names = read_tenant_names([key.tenant_id]) or visible_tenant_keys([key], shows_payloads=True)
    masked = {"meta": mask(facts["meta"]), "tenant": format_tenant(key.tenant_id, names)}
    if "arguments" in facts and (call := read_call(facts["payload"])):
        masked["arguments"] = show_call(call)
    else:
        masked["payload"] = show_arguments(facts["job"], unstamp_payload(facts["payload"]))
    return facts | masked


def _history_facts(history: JobHistory) -> dict[str, Any]:
    facts: dict[str, Any] = {}
    if history.job is not None:
        facts = summarize_job(history.job) | _job_details(history.job) | _step_facts(history.job)
    return facts | {"attempts": [_attempt_facts(attempt) for attempt in history.attempts]}


def _job_details(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return a job's arguments, result, error, log and output, and a Celery task's call."""
    names = ("payload", "result", "progress", "meta", "held_by", "error_class", "error_message")
    causes = ("end_reason", "cause_id", "cause_gate")
    details = {name: getattr(job, name, None) for name in (*names, *causes, "log")}
    details["idempotency_key"] = job.idempotency_key
    # Declared encryption hides an argument from this command. A password is only masked.
    payload = job.payload
    if isinstance(payload, dict):
        payload = payload | decrypt_automatic(payload)
    details["payload"] = redact_arguments(job.job_name, payload)
    details["result"] = result_data_for_display(RESULT.show(job.pk, details["result"]))
    details["log"] = show_log(job.pk, details["log"])
    output = show_output(job)
    details["output"] = output if output["text"] else None
    if (task_id := find_task_id(job.meta)) is None:
        return details
    call = read_call(payload)
    readable = {"retries": call.retries, "arguments": readable_arguments(call)} if call else {}
    return {"task_id": task_id, **readable, **details}


def _step_facts(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return a workflow's steps, and a description of what it is waiting for, if anything."""
    wait = find_wait(job)
    names = (
        "name",
        "kind",
        "status",
        "started_at",
        "finished_at",
        "deadline",
        "timed_out",
        "result",
    )
    # Like the payload, an encrypted result stays encrypted.
    steps = []
    for step in steps_with_status(job.pk).values(*names):
        result = None if step["status"] == "failed" else unstamp_value(step["result"] or "null")
        steps.append(step | {"result": result})
    return {"wait": wait and describe_wait(wait), "steps": steps}


def _attempt_facts(attempt: JobAttempt) -> dict[str, Any]:
    return {
        "claim": attempt.claim,
        "outcome": str(attempt.outcome),
        "started_at": attempt.started_at,
        "finished_at": attempt.finished_at,
        "worker": attempt.worker_id,
        "error": attempt.error_message or attempt.error_class,
        "traceback": attempt.traceback,
        "log": show_log(attempt.job_id, attempt.log),
    }


def _format_value(value: Any) -> str:
    return as_json(value) if isinstance(value, (dict, list)) else one_line(value)
