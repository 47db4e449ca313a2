"""The stored form of a Celery message. Nothing here imports Celery or unpickles.

A task's job has two arguments. Both are text, so that keys keep their order and NUL survives:

- ``envelope``: JSON with the message's headers, properties and content type.
- ``body``: JSON, or base64 if the message is compressed or has another serializer.

The job's meta has the task's id, and the hashes of its stamps.

A *stamp* is a header by which Celery marks tasks, so that they can be revoked together.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Any, Final

from ..schema.job_meta import TASK_ID

#: Tells the hash of a stamp from a task id.
STAMP_PREFIX: Final = "stamp:"


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskCall:
    """What a message says, as far as it can be read safely.

    Attributes:
        args: None if the body isn't JSON, like ``kwargs``.
        args_repr: The sender's shortened description, which it may have chosen to hide secrets.
        embed: The callbacks, errbacks, chain and chord. Empty if the body isn't JSON.
    """

    id: str
    name: str
    args: list[Any] | None
    kwargs: dict[str, Any] | None
    args_repr: str
    kwargs_repr: str
    content_type: str
    retries: int
    headers: dict[str, Any]
    embed: dict[str, Any]


def find_task_id(meta: Any) -> str | None:
    """Return the task id in a job's meta, or None if the job isn't a Celery task."""
    task_id = meta.get(TASK_ID) if isinstance(meta, Mapping) else None
    return task_id if isinstance(task_id, str) else None


def read_call(arguments: Mapping[str, Any]) -> TaskCall | None:
    """Return the call in a job's decoded arguments, or None if they aren't a Celery message."""
    try:
        envelope = json.loads(arguments["envelope"])
        headers = envelope["headers"]
        args, kwargs, embed = _read_body(arguments.get("body") if envelope["is_text"] else None)
        return TaskCall(
            id=str(headers["id"]),
            name=str(headers["task"]),
            args=args,
            kwargs=kwargs,
            args_repr=str(headers.get("argsrepr") or ""),
            kwargs_repr=str(headers.get("kwargsrepr") or ""),
            content_type=str(envelope["content-type"]),
            retries=int(headers.get("retries") or 0),
            headers=headers,
            embed=embed,
        )
    except (LookupError, RecursionError, TypeError, ValueError):
        return None


def _read_body(body: Any) -> tuple[list[Any] | None, dict[str, Any] | None, dict[str, Any]]:
    try:
        match json.loads(body):
            case [list(args), dict(kwargs), embed]:
                return args, kwargs, embed if isinstance(embed, dict) else {}
    except (RecursionError, TypeError, ValueError):
        pass
    return None, None, {}


def hash_stamps(stamps: Mapping[str, Any]) -> list[str]:
    """Return a hash for each value of each stamp. A hash is short, and meta isn't encrypted."""
    hashes = []
    for header, stamped in stamps.items():
        values = stamped if isinstance(stamped, list | tuple) else [stamped]
        for value in values:
            if value is not None:
                text = json.dumps([header, value], sort_keys=True, default=str)
                hashes.append(STAMP_PREFIX + sha256(text.encode()).hexdigest())
    return hashes


def read_stamp_hashes(headers: Mapping[str, Any]) -> list[str] | None:
    """Return the hashes of a message's stamps, or None if it has none."""
    if not (names := headers.get("stamped_headers")):
        return None
    stamps = headers.get("stamps") or {}
    return hash_stamps({name: stamps.get(name) for name in names}) or None
