"""Private names that rows, files or pickles contain. Renaming one would lose stored data."""

from __future__ import annotations

import ast
from dataclasses import fields
from pathlib import Path
from pkgutil import resolve_name

import pytest

import django_pgjobs

PACKAGE = Path(django_pgjobs.__file__).parent

#: Dataclasses that are stored as JSON objects. Some readers ignore a key that they don't know.
SAVED = {
    "operations.bulk.pace:Pace": "rate trial tolerance",
    "operations.filters:UnfinishedFilter": "job queue tenant batch status since until all wait",
    "operations.filters:UnsuccessfulFilter": (
        "status job queue tenant batch fingerprint since until all error_classes fault"
    ),
    "alerts:Alert": "id kind text detail is_error database started_at ended_at escalated_at",
    "monitoring.alerts.incidents:Growth": (
        "alerted_at active_at worse_at size threshold earlier lost total_lost was_capped "
        "has_spread spread_at"
    ),
    "monitoring.alerts.incidents:Incident": (
        "started_at seen_at is_relapse alert peak growth symptoms sequels"
    ),
    "monitoring.alerts.incidents:IncidentTracker": "incidents recovered",
    "monitoring.alerts.ledger:Delivery": "alert channels queued_at",
    "monitoring.alerts.ledger:Ledger": (
        "deliveries outage_id checked_at unheard_at unheard_channels"
    ),
    "handler.chunk_splits:Split": "part samples verdict",
    "handler.progress:JobProgress": "current total message",
    "handler.reruns:Streak": "count at lag period enqueued_for",
}

#: Dataclasses that a project may keep in its cache. A frozen one is pickled by position.
PICKLED = {
    "operations.filters:UnfinishedFilter": SAVED["operations.filters:UnfinishedFilter"],
    "operations.filters:UnsuccessfulFilter": SAVED["operations.filters:UnsuccessfulFilter"],
    "operations.actions.erasure:Erasure": (
        "jobs attempts schedules entries running declared unreadable lost_files undecoded "
        "uncertain kept_files unreached uncertain_records tenant_keys skipped_values"
    ),
    "handler.results:Misfit": "reason data",
    "definitions.schedules.slots:ScheduledSlot": "schedule at missed is_all",
    "outbox.events:Event": "id source type time data key address uid tenant_id",
    "producer.handles.enqueued:Batch": "id",
    "producer.handles.enqueued:EnqueuedJob": "id name created",
    "producer.handles.job_states:JobState": (
        "name tenant_id status database has_details progress result error unreadable tenant_key"
    ),
    "producer.handles.output:JobOutput": "text position is_restart is_cut is_finished status",
    "producer.handles.step_states:StepState": (
        "name kind status started_at finished_at deadline awaited_id result stopped_early"
    ),
    "producer.options:EnqueueOptions": (
        "queue priority max_attempts delay at tenant idempotency_key replace if_started "
        "if_missing group batch after after_ended after_failed expires tags meta allow_rerun "
        "unique_key"
    ),
    "store.job_rows:NewJob": (
        "job_name queue tenant_id priority payload payload_version max_attempts scheduled_at "
        "delay expires_at expires_in idempotency_key group_key meta batch_id dependencies "
        "key_policy shared_key id new_batch_id is_reservation may_be_next_run may_repeat_caller "
        "given"
    ),
    "views:ShownProgress": "state percent current total message is_cancelled",
}

#: Private exceptions whose path an attempt stores as its error class, and groups errors by.
ERROR_CLASSES = (
    "celery.outcomes:Continuation",
    "celery.results:_MemberFailed",
    "celery.runs:IgnoredFailure",
    "celery.runs:IgnoredInChord",
    "celery.transport:BrokerUnavailable",
    "arguments.builders:Misfit",
    "handler.denials:ConnectionFailed",
    "handler.denials:NoChildProcess",
    "handler.denials:PasswordRejected",
    "handler.denials:TooManyConnections",
    "definitions.gates.exhaustion:LimitExhausted",
    "mail.delivery:MessageRejected",
    "mail.delivery:Unanswered",
    "mail.serialization:DroppedAttribute",
    "outcomes:Expired",
    "outcomes:Postponed",
)

#: The modules, or single classes, that are stored under another path than their own.
STORED_AS = {
    "arguments.builders": "definitions.arguments.builders",
    "handler.denials": "definitions.attempts.denials",
    "handler.results": "definitions.attempts.results",
    "operations.actions.erasure": "administration.operations.erasure",
    "operations.filters:UnsuccessfulFilter": "administration.filters",
}


def stored_path(path):
    module, name = path.split(":")
    return f"{STORED_AS.get(path) or STORED_AS.get(module, module)}:{name}"


def load(path):
    return resolve_name(f"django_pgjobs.{path}")


def field_names(path):
    return [field.name for field in fields(load(path))]


@pytest.mark.parametrize("path", SAVED)
def test_a_saved_dataclass_keeps_its_fields(path):
    assert set(SAVED[path].split()) <= set(field_names(path))


@pytest.mark.parametrize("path", PICKLED)
def test_a_pickled_dataclass_keeps_its_fields_in_order(path):
    released = PICKLED[path].split()

    assert field_names(path)[: len(released)] == released


def test_a_pickled_handle_keeps_its_slots():
    assert {"_outcome", "_state"} <= set(dir(django_pgjobs.EnqueuedJob))


@pytest.mark.parametrize("path", [*PICKLED, "parsing.tenants:HashedTenant"])
def test_a_pickle_finds_its_class(path):
    assert load(stored_path(path)) is load(path)


@pytest.mark.parametrize("path", ERROR_CLASSES)
def test_an_error_class_keeps_its_path(path):
    if path.startswith("celery."):
        pytest.importorskip("celery")
    stored = load(path)

    assert f"{stored.__module__}:{stored.__qualname__}" == f"django_pgjobs.{stored_path(path)}"


def test_every_class_that_is_prepared_for_pickling_is_listed():
    prepared = set()
    for file in PACKAGE.rglob("*.py"):
        source = file.read_text(encoding="utf-8")
        if "adapters.pickles import" not in source:
            continue
        module = ".".join(file.relative_to(PACKAGE).with_suffix("").parts)
        for node in ast.parse(source).body:
            decorators = map(ast.unparse, getattr(node, "decorator_list", ()))
            if any("pickled_" in decorator for decorator in decorators):
                prepared.add(f"{module}:{node.name}")

    assert prepared
    assert prepared <= set(PICKLED)
