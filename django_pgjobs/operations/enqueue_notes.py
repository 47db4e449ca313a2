"""Notes and warnings for an operator who enqueues a job in the admin or with ``pgjobs_enqueue``.

They help the operator notice a typing mistake, such as a misspelled queue or a wrong date.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any

from django.db import connections
from django.utils import timezone

from ..conf import get_settings
from ..definitions.definition import JobDefinition
from ..definitions.privacy.masking import mask_arguments
from ..definitions.privacy.protection import names_to_encrypt
from ..parsing import short_repr
from ..shards import shard_for
from ..store.monitoring.queues import read_queues
from ..utils.translation import gettext as _


def describe_input(
    job: JobDefinition,
    arguments: Mapping[str, Any],
    at: datetime | None,
    *,
    is_private: bool = False,
) -> str:
    """Describe the parsed input. Of a private, encrypted or masked argument, show only a type."""
    hidden = names_to_encrypt(job, arguments, by_default=get_settings().encrypt)
    shown = []
    for name, value in mask_arguments(job.name, dict(arguments)).items():
        if is_private or name in hidden or value != arguments[name]:
            shown.append(f"{name}=<{type(arguments[name]).__name__}>")
        else:
            shown.append(f"{name}={short_repr(value)}")
    listed = ", ".join(shown)
    text = _("Arguments: %(arguments)s. Earliest start: %(start)s.")
    return text % {"arguments": listed or _("none"), "start": _format(at) if at else _("now")}


def warn_of_start(at: datetime | None) -> Iterator[str]:
    """Warn if a start time is more than a minute in the past."""
    if at and at < datetime.now(at.tzinfo) - timedelta(minutes=1):
        yield _("%(start)s is in the past, so the job is due immediately.") % {
            "start": _format(at)
        }


def warn_of_options(job: JobDefinition, options: Mapping[str, Any]) -> Iterator[str]:
    """Warn if an enqueue with these options starts in the past, or in an unserved queue."""
    queue = options.get("queue") or job.queue or get_settings().default_queue
    yield from warn_of_start(options.get("at"))
    yield from warn_of_queue(queue, shard_for(tenant=options.get("tenant", 0), queue=queue))


def warn_of_queue(queue: str, shard: str) -> Iterator[str]:
    """Warn if no worker claims jobs from a queue."""
    after = get_settings().unresponsive_after
    states = read_queues(connections[shard], limit=1, unresponsive_after=after, queue=queue)
    if not any(state.workers for state in states):
        yield _("No worker serves queue %(queue)s yet.") % {"queue": queue}


def _format(at: datetime) -> str:
    return f"{timezone.localtime(at):%Y-%m-%d %H:%M:%S %Z}"
