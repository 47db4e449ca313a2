"""Messages between a worker and its child processes: JSON text, never pickles.

::

    worker   -> process   a ClaimedJob
    process  -> worker    Ready, then for each job ProgressMessage, any number of times, and Done

A second, one-way pipe carries the worker's commands, which must not wait for a handler: cancel the
job, the worker stops. End of file there means that the worker is dead.
"""

from __future__ import annotations

import dataclasses
import json
from datetime import timedelta
from typing import Any, Final

from ...states import Outcome
from ...store.claim import ClaimedJob
from ...store.finish import AttemptOutcome, Ending, Recorded, Success


@dataclasses.dataclass(frozen=True, slots=True)
class Ready:
    """The process has loaded the project and waits for its first job."""


@dataclasses.dataclass(frozen=True, slots=True)
class Done:
    """A job has ended.

    Attributes:
        outcome: of the attempt.
        memory: resident bytes of the process.
        lacks_memory: the handler has ended with a MemoryError.
    """

    outcome: AttemptOutcome
    memory: int
    lacks_memory: bool


@dataclasses.dataclass(frozen=True, slots=True)
class ProgressMessage:
    """Progress that a handler has reported."""

    current: float
    total: float | None
    message: str


Message = ClaimedJob | Ready | ProgressMessage | Done

_CLASSES: Final[dict[str, type[Any]]] = {
    cls.__name__: cls
    for cls in (ClaimedJob, Ready, ProgressMessage, Done, Success, Ending, Recorded)
}


def encode(message: Message) -> bytes:
    """Return the text of a message."""
    return json.dumps(message, default=_encode).encode()


def decode(text: bytes) -> Any:
    """Return the message of a text."""
    return json.loads(text, object_hook=_decode)


def _encode(value: Any) -> dict[str, Any]:
    if isinstance(value, timedelta):
        return {"$": "timedelta", "microseconds": value // timedelta(microseconds=1)}
    values = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return {"$": type(value).__name__, **values}


def _decode(values: dict[str, Any]) -> Any:
    kind = values.pop("$")
    if kind == "timedelta":
        return timedelta(microseconds=values["microseconds"])
    if kind == Ending.__name__:
        values["outcome"] = Outcome(values["outcome"])
    if kind == ClaimedJob.__name__:
        values["gates"] = tuple(values["gates"])
    return _CLASSES[kind](**values)
