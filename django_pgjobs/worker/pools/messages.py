"""The messages between a worker and a child process. They are JSON, never pickles.

::

    worker   -> process   a ClaimedJob, and after a failure the EndedJob to report
    process  -> worker    Ready, then for each job any TimeLimits, ProgressMessage, OutputMessage,
                          Extended or Shielded, and Done; Ready again after a report; at any
                          time, a Snapshot for each INSPECT

A second, one-way pipe carries the commands that can't wait for the handler, such as "cancel this
job". End of file on that pipe means that the worker has died.
"""

from __future__ import annotations

import dataclasses
import json
from datetime import timedelta
from typing import Any, Final, get_args

from ...schema.faults import Fault
from ...states import Outcome
from ...store.claim.claiming import ClaimedJob
from ...store.finish.finishing import AttemptOutcome, EndedJob, UnsuccessfulEnding
from ...store.job_rows import UrlBreaker
from ..run.stacks import Snapshot

# The commands from the worker. Those that end in a space are followed by numbers.

#: The worker has begun a graceful shutdown.
STOPPING: Final = b"stopping"
#: Tell the handler to stop. Followed by the attempt's fencing token and a ``StopReason``.
CANCEL: Final = b"cancel "
#: End what an earlier attempt has left running. Followed by its job's id and its fencing token.
END_LEFTOVERS: Final = b"end leftovers "
#: The output of a flush is stored. Followed by the number of the flush.
STORED: Final = b"stored "
#: Send a ``Snapshot`` of the running handler, or else of the main thread.
INSPECT: Final = b"inspect"
#: Cancel the handler's queries, and then kill the process.
FORCE_STOP: Final = b"force stop"


@dataclasses.dataclass(frozen=True, slots=True)
class Ready:
    """The process has loaded the project and is waiting for its first job."""


@dataclasses.dataclass(frozen=True, slots=True)
class Done:
    """An attempt has finished.

    Attributes:
        seconds: The handler's run time, or None if the job was requeued right away.
        memory: The resident size of the process, in bytes.
        is_out_of_memory: The handler raised MemoryError.
        has_leftovers: The attempt ended early, and left something running that only ending the
            process can stop.
    """

    outcome: AttemptOutcome
    seconds: float | None
    memory: int
    is_out_of_memory: bool
    has_leftovers: bool = False


@dataclasses.dataclass(frozen=True, slots=True)
class ProgressMessage:
    """Progress that a handler has reported."""

    current: float
    total: float | None
    message: str


@dataclasses.dataclass(frozen=True, slots=True)
class OutputMessage:
    """Text that a handler has written to its job's output.

    Attributes:
        writes: Each piece of text, after the ``Section`` of the output that it belongs to.
        flush: If the handler waits until the text is stored, the number of that flush. The worker
            answers with STORED and this number.
    """

    writes: list[tuple[Any, str]]
    flush: int | None


@dataclasses.dataclass(frozen=True, slots=True)
class TimeLimits:
    """The time limits of a running Celery task, in seconds from now.

    See ``extensions.LimitTime``.
    """

    soft: float | None
    hard: float | None


@dataclasses.dataclass(frozen=True, slots=True)
class Shielded:
    """Don't kill the process yet: its job is cancelled, but has work to record, such as a step.

    The process repeats this message until that work is recorded.
    """


@dataclasses.dataclass(frozen=True, slots=True)
class Extended:
    """Progress has moved the end of the job's grace period to this many seconds from now.

    If the process is killed after all, the worker needs to know whether progress was saved.
    """

    seconds: float
    has_saved_progress: bool = False


#: What a process tells its runner during a job.
Update = ProgressMessage | OutputMessage | TimeLimits | Extended

Message = ClaimedJob | EndedJob | Ready | Shielded | Update | Snapshot | Done

_CLASSES: Final[dict[str, type[Any]]] = {
    cls.__name__: cls for cls in (*get_args(Message), *get_args(AttemptOutcome), UrlBreaker)
}


def encode(message: Message) -> bytes:
    """Serialize a message as JSON."""
    return json.dumps(message, default=_encode).encode()


def decode(text: bytes) -> Any:
    """Deserialize a message from JSON."""
    return json.loads(text, object_hook=_decode)


def _encode(value: Any) -> dict[str, Any]:
    if isinstance(value, timedelta):
        return {"$": "timedelta", "microseconds": value // timedelta(microseconds=1)}
    values = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, ClaimedJob):
        # The child doesn't need these, because only the worker admits jobs and refunds permits.
        del values["handed"], values["payments"]
    return {"$": type(value).__name__, **values}


def _decode(values: dict[str, Any]) -> Any:
    kind = values.pop("$")
    if kind == "timedelta":
        return timedelta(microseconds=values["microseconds"])
    if kind == UnsuccessfulEnding.__name__:
        values["outcome"] = Outcome(values["outcome"])
        values["fault"] = values["fault"] and Fault(values["fault"])
    if kind == ClaimedJob.__name__:
        values["gates"] = tuple(values["gates"])
    return _CLASSES[kind](**values)
