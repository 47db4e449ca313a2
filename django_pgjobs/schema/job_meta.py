"""A job's ``meta`` column: the name of every key, and how to read its JSON text.

Features store what few jobs need in ``meta``, so that a plain job has none. The keys are stored,
so they can never change. The schema reference is generated from the comments below.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

#: The job's own metadata, which the handler reads as ``context.meta``.
DATA: Final = "data"
#: The language that was active when the job was enqueued.
LANGUAGE: Final = "language"
#: The time zone that was active when the job was enqueued: its name, or [seconds, label] if fixed.
ACTIVE_ZONE: Final = "active_zone"
#: The job's tags.
TAGS: Final = "tags"
#: The tags that it has inherited through a job that several people may share.
PARENT_TAGS: Final = "parent_tags"
#: The tags of the job whose failure it handles. Its children get them, but filters ignore them.
SOURCE_TAGS: Final = "source_tags"
#: What ``tenant_id`` stands for: ``uuid:…``, ``text:…``, or the digits of a large integer.
TENANT_KEY: Final = "tenant_key"
#: The order of dict keys in ``payload``.
KEY_ORDER: Final = "key_order"
#: For a hook: the failed job's ``key_order``, and for each argument, [is passed on, its dicts].
SOURCE_ORDER: Final = "source_order"
#: The order of the keys in ``result``, like ``key_order``.
RESULT_ORDER: Final = "result_order"
#: Which strings in ``payload`` are safe HTML, as from ``format_html()``.
SAFE_TEXT: Final = "safe_text"
#: Which strings in the ``result`` of a ``django.tasks`` task are safe HTML.
SAFE_RESULT: Final = "safe_result"
#: Its ``uid``, if that can't be derived from its row.
UID: Final = "uid"
#: The batch that it joined after its enqueue.
BATCH: Final = "batch"
#: The name and the outdated payload version of the failed job whose arguments this hook has.
OLDER_JOB: Final = "older_job"
#: The files that an erasure has yet to delete.
KEPT_FILES: Final = "kept_files"
#: Its tenant was offboarded after it had ended, so only a redrive by id brings it back.
OFFBOARDED: Final = "offboarded"

#: The schedule that enqueued it.
SCHEDULE: Final = "schedule"
#: Its scheduled time.
SLOT: Final = "slot"
#: The schedule's time zone.
TIMEZONE: Final = "timezone"
#: The missed scheduled times that this run makes up for.
MISSED: Final = "missed"
#: The id of its schedule, if the runs of that schedule must not overlap.
EXCLUSIVE: Final = "exclusive"
#: The run of a schedule that has led to it: the database, the tenant, the schedule and the time.
SOURCE_RUN: Final = "source_run"
#: The claim after which this run of a schedule, or this job with a key, got the default backoff.
DEFAULT_BACKOFF: Final = "default_backoff"
#: The seconds that were left of that backoff, if a scheduled time has interrupted it.
BACKOFF_LEFT: Final = "backoff_left"

#: The job's unique key, if that isn't in the unique index because other jobs may share it.
SHARED_KEY: Final = "shared_key"
#: The gate of a key that the unique index alone can't enforce.
KEY_GATE: Final = "key_gate"
#: That key's gates under former job names.
FORMER_GATES: Final = "former_gates"
#: The key that the job had until it was superseded.
FORMER_KEY: Final = "former_key"
#: The key that an enqueue took because the job was about to be cancelled. A redrive restores it.
EXPIRED_KEY: Final = "expired_key"
#: An enqueue took its key while it waited for a parent that had failed or was being cancelled.
FORFEITED: Final = "forfeited"
#: The seconds from its start time to its expiry, if it has a key and ``expires`` was a duration.
EXPIRES_IN: Final = "expires_in"
#: The job whose handler enqueued it as its next run.
PREVIOUS_RUN: Final = "previous_run"
#: The job with the same key that was being cancelled. The new job runs unless that one completes.
PREDECESSOR: Final = "predecessor"
#: How often in a row it has enqueued itself through ``save()``, and for which time.
RERUNS: Final = "reruns"

#: The workflows that it is a child of.
WORKFLOWS: Final = "workflows"
#: The jobs that led to it from a workflow.
ANCESTORS: Final = "ancestors"
#: The requests to cancel children that no longer apply after a redrive.
OVERRULED: Final = "overruled"
#: In a test, the seconds by which ``advance()`` has moved the clock of this workflow or child.
ADVANCED: Final = "advanced"

#: Its counts of unsuccessful attempts by cause: free retries, as after outages, and timeouts.
OUTAGES: Final = "outages"
#: Its part of a chunk that has failed and was split.
SPLIT: Final = "split"
#: Digests of the mail that its failed attempts have queued, which the next attempt doesn't repeat.
QUEUED_MAIL: Final = "queued_mail"
#: The retry after this claim must start by ``expires_at``.
EXPIRING_CLAIM: Final = "expiring_claim"
#: It continues earlier work, so its rate limits don't charge it again.
PREPAID: Final = "prepaid"
#: Its ``max_attempts`` is replaced when it starts, if the worker's code declares 1.
PROVISIONAL_ATTEMPTS: Final = "provisional_attempts"

#: The OpenTelemetry context of the enqueue.
TRACE: Final = "trace"
#: Sentry's trace headers of the enqueue.
SENTRY_TRACE: Final = "sentry"
#: The ``run_after`` of a ``django.tasks`` task.
RUN_AFTER: Final = "run_after"
#: The random part of the id of that task's result.
RESULT_TOKEN: Final = "result_token"  # noqa: S105
#: It is a customer's webhook, and the site is to blame for its latest failure.
OWN_ERROR: Final = "own_error"
#: It is a webhook, and this names the circuit breaker of its URL.
URL_DIGEST: Final = "url_digest"
#: It is a Celery task with this id.
TASK_ID: Final = "celery"
#: The hashes of that task's stamps.
STAMPS: Final = "celery_stamps"
#: The attempt in which that task last asked for a retry, and when the retry is due.
SAVED_RETRY: Final = "celery_retry"
#: What an erased Celery task keeps, to tell its chain or chord that it has ended.
OUTLINE: Final = "celery_outline"

# A claim adds these two times to the meta that it returns, if there is any. They aren't stored.
ENQUEUED_AT: Final = "enqueued_at"
BEGAN_AT: Final = "began_at"


class ClaimedMeta(str):
    """The JSON text of a claimed job's meta. It keeps its entries once they have been read."""

    entries: Mapping[str, Any] | None = None


def parse_meta(meta: str | None) -> dict[str, Any]:
    """Return the entries in a new dict, which the caller may change."""
    entries = json.loads(meta) if meta else None
    return entries if isinstance(entries, dict) else {}


def read_meta(meta: str | None) -> Mapping[str, Any]:
    """Return the entries. Those of a claimed job are shared, so don't change their values."""
    if not isinstance(meta, ClaimedMeta):
        return parse_meta(meta)
    if meta.entries is None:
        meta.entries = parse_meta(meta)
    return meta.entries


def read_meta_entry(meta: str | None, key: str, default: Any = None) -> Any:
    """Return one entry, like ``read_meta(meta).get()``."""
    # Searching is cheaper than parsing, and most jobs don't have the key.
    if meta is None or f'"{key}"' not in meta:
        return default
    return read_meta(meta).get(key, default)
