"""Build a job's *meta*: its tags, the project's own data and the locale, as one JSON text.

In this module, a job that is enqueued by a running job is that job's *child*, and the running job
is its *parent*. A child can inherit tags. If it descends from a *workflow*, which is a job with
steps, it also records its *lineage*: the workflows and jobs that have led to it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from ..arguments.dict_order import meta_with_key_order
from ..arguments.payloads import encode, encode_payload
from ..arguments.safe_text import Marks
from ..conf import PgJobsSettings, find_function
from ..definitions.definition import JobDefinition
from ..exceptions import InvalidOption, InvalidPayload
from ..handler.chunks import ChunkedJob
from ..handler.context import JobContext, claimed_meta, running_job
from ..handler.locales import describe_locale
from ..handler.submitted_calls import parent_job
from ..schema.job_meta import (
    ACTIVE_ZONE,
    ANCESTORS,
    DATA,
    KEY_ORDER,
    LANGUAGE,
    OVERRULED,
    PARENT_TAGS,
    SAFE_TEXT,
    SENTRY_TRACE,
    SOURCE_TAGS,
    TAGS,
    WORKFLOWS,
    parse_meta,
)
from ..sentry import find_reporter
from .keys.scheduled_periods import describe_source_run
from .options import MAX_TAGS, EnqueueOptions

#: The most nested workflows to record for a child. Without a bound the list could grow forever,
#: because each workflow may enqueue its own next run.
_ANCESTORS_AT_MOST: Final = 20

#: The entries that describe the payload, and so are replaced with it.
_OF_PAYLOAD: Final = (KEY_ORDER, SAFE_TEXT)


def encode_meta(
    options: EnqueueOptions,
    entries: Mapping[str, Any],
    conf: PgJobsSettings,
    *,
    is_foreign: bool,
    is_unique: bool = False,
    is_next_run: bool = False,
) -> str | None:
    """Return a new job's meta, or None if it is empty.

    Args:
        entries: the package's own entries.
        is_foreign: the job is a task of another framework, such as Celery.
        is_unique: the job has ``unique_by``.
        is_next_run: the running job is enqueueing itself, with the same key.

    Raises:
        InvalidOption: the project's data can't be stored.
    """
    if (reporter := find_reporter()) and (headers := reporter.trace_headers()):
        entries = {**entries, SENTRY_TRACE: headers}
    if (parent := parent_job()) is not None:
        # A child with a key is "shared": later enqueues may get it as their duplicate, so that it
        # does other people's work too. The key of a next run or of a foreign task doesn't count.
        is_shared = (is_unique and not is_next_run) or (options.key and not is_foreign)
        inherited = _tag_entries(parent, options.tags, is_shared=bool(is_shared))
        # A call in an executor's thread is no part of the workflow that has submitted it.
        lineage = _lineage(parent) if parent is running_job() else {}
        entries = {**entries, **lineage, **inherited, **describe_source_run(parent)}
    # KEEP_LANGUAGE may also be "jobs", which leaves out the tasks of other frameworks.
    keeps_language = conf.keep_language is True or (conf.keep_language and not is_foreign)
    if not (entries or options.tags or options.meta or conf.meta_processors or keeps_language):
        # The common case.
        return None
    meta = dict(entries)
    if options.tags:
        meta[TAGS] = [*options.tags, *entries.get(TAGS, ())][:MAX_TAGS]
    if options.meta or conf.meta_processors:
        data = _collect_data(options, conf)
        if data:
            meta[DATA] = _encodable(data, conf.max_payload_bytes)
    if keeps_language:
        meta.update(describe_locale())
    return encode(meta) if meta else None


def repeats_running_job(definition: JobDefinition, arguments: Mapping[str, Any]) -> bool:
    """Return whether a unique job is enqueueing itself, with the same key."""
    if definition.unique_by is None or (parent := running_job()) is None:
        return False
    if parent.name not in definition.names:
        return False
    running = definition.by_name(parent.arguments)
    requested = definition.by_name(arguments)
    return all(running.get(name) == requested.get(name) for name in definition.unique_by)


def meta_with_order(meta: str | None, order: str | None) -> str | None:
    """Return a job's JSON meta with ``order``, the order of dict items that jsonb would lose."""
    changed = meta_with_key_order(parse_meta(meta), order)
    return None if changed is None else encode(changed)


def meta_with_safe_text(meta: str | None, marks: Marks) -> str | None:
    """Return a job's JSON meta with the marks of the safe text in its arguments, if any."""
    return encode({**parse_meta(meta), SAFE_TEXT: marks}) if marks else meta


def meta_for_payload_of(meta: str | None, source: str | None) -> str | None:
    """Return the JSON meta of a job that takes the payload of a job whose meta is ``source``."""
    return _take_entries(meta, source, _OF_PAYLOAD)


def meta_for_replacement(meta: str | None, source: str | None) -> str | None:
    """Like ``meta_for_payload_of``, for a later enqueue, whose locale comes with its arguments."""
    return _take_entries(meta, source, (*_OF_PAYLOAD, LANGUAGE, ACTIVE_ZONE))


def _take_entries(meta: str | None, source: str | None, keys: tuple[str, ...]) -> str | None:
    entries = {key: value for key, value in parse_meta(meta).items() if key not in keys}
    entries |= {key: value for key, value in parse_meta(source).items() if key in keys}
    return encode(entries) if entries else None


def meta_with_lineage(meta: str | None) -> str | None:
    """Link a prepared job to the workflow that enqueues it.

    The running job may have become a workflow only after it called ``prepare()``.
    """
    if (parent := running_job()) is None or parent._journal is None:
        return meta
    return encode({**parse_meta(meta), **_lineage(parent)})


def _tag_entries(
    parent: JobContext, child_tags: tuple[str, ...], *, is_shared: bool
) -> dict[str, Any]:
    """Return the tags that a child inherits, as entries of its meta.

    A child that may do other people's work too (``is_shared``) gets them as ``parent_tags``, and
    so do its descendants. Erasing a person's jobs by tag only reports such a job.
    """
    tags = _inherited_tags(parent, TAGS, child_tags)
    tags += [tag for tag in _inherited_tags(parent, SOURCE_TAGS, child_tags) if tag not in tags]
    parent_tags = _inherited_tags(parent, PARENT_TAGS, child_tags)
    if is_shared:
        parent_tags = [*dict.fromkeys(tags + parent_tags)][:MAX_TAGS]
        tags = []
    inherited = {TAGS: tags, PARENT_TAGS: parent_tags}
    return {key: values for key, values in inherited.items() if values}


def _inherited_tags(parent: JobContext, key: str, child_tags: tuple[str, ...]) -> list[str]:
    """Return the parent's tags that a child inherits, from the entry ``key`` of its meta.

    A child's own tag overrides those with the same prefix: "customer:2" replaces "customer:1".
    """
    own_prefixes = {tag.partition(":")[:2] for tag in child_tags}
    # In a chunk, use only the tags that all jobs have: there is no telling which the child is for.
    chunk = parent.chunk if isinstance(parent, ChunkedJob) else []
    tags, *others = (claimed_meta(context).get(key, []) for context in (parent, *chunk))
    common = set(tags).intersection(*others)
    return [tag for tag in tags if tag in common and tag.partition(":")[:2] not in own_prefixes]


def _lineage(parent: JobContext) -> dict[str, list[str]]:
    """Return the meta entries that link a child of ``parent`` to its workflows.

    ``cancel(children=True)`` needs them to find the child (children.sql). ``WORKFLOWS`` has the
    workflows that it descends from, and ``ANCESTORS`` the jobs in between. ``OVERRULED`` has the
    cancellations that no longer apply, because of a redrive.
    """
    inherited = claimed_meta(parent)
    parent_id = str(parent.id)
    parent_workflows = inherited.get(WORKFLOWS, [])
    # Only a workflow has a journal, which holds its steps.
    is_parent_workflow = parent._journal is not None
    workflows = [*parent_workflows, parent_id] if is_parent_workflow else parent_workflows
    if not workflows:
        return {}
    ancestors = [*inherited.get(ANCESTORS, []), parent_id] if parent_workflows else []
    # Keep the oldest and the newest ancestors.
    del ancestors[_ANCESTORS_AT_MOST:-_ANCESTORS_AT_MOST]
    lineage = {
        WORKFLOWS: workflows[-_ANCESTORS_AT_MOST:],
        ANCESTORS: ancestors,
        OVERRULED: inherited.get(OVERRULED, []),
    }
    return {name: values for name, values in lineage.items() if values}


def _collect_data(options: EnqueueOptions, conf: PgJobsSettings) -> dict[str, Any]:
    """Merge the data from all processors with the enqueue's own, which takes precedence."""
    data: dict[str, Any] = {}
    for path in conf.meta_processors:
        data.update(find_function("META_PROCESSORS", path)() or {})
    data.update(options.meta or {})
    return data


def _encodable(data: dict[str, Any], max_bytes: int) -> Any:
    try:
        return json.loads(encode_payload(data, max_bytes=max_bytes))
    except InvalidPayload as error:
        message = str(error).replace("The argument ", "The meta ", 1)
        raise InvalidOption(message.replace("The arguments take", "The meta takes", 1)) from None
