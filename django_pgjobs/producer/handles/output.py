"""Read a job's output from a position, for one reader or for many at once.

The text that a handler writes is stored in rows called *pieces*. A piece is identified by two
numbers: its ``claim`` is 1 in the job's first run, 2 in the second and so on, and its ``number``
counts the pieces of that run. ``job.claims`` is the number of the latest run.

Usually a reader just gets the pieces after its last one. But pieces can be deleted, when the job
runs again or *discards* what it wrote. A discard leaves a marker piece. A reader that has text
that is no longer stored must *restart* from the beginning.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ...conf import get_connection
from ...handler.encryption import OUTPUT
from ...states import FINAL, JobStatus
from ...store.connections.failures import noting_failure
from ...store.finish.output import StoredPiece, read_output


@dataclass(frozen=True, slots=True)
class JobOutput:
    """A job's output, or the part of it that a reader doesn't have yet. ``str()`` is its text.

    Attributes:
        text: the text after the reader's position.
        position: pass it as ``after`` to continue, also in another process.
        is_restart: the job has started over, so replace your text with this instead of appending.
        is_cut: the output has exceeded its size limit, and the rest is dropped.
        is_finished: the job is completed, dead or cancelled, so no text follows.
        status: the job's status. The text may be incomplete unless that is ``completed``.
    """

    text: str
    position: str
    is_restart: bool
    is_cut: bool
    is_finished: bool
    status: JobStatus

    def __str__(self) -> str:
        return self.text


class Position(NamedTuple):
    """How much of a job's output a reader has.

    Its last piece is piece ``number`` of the job's claim ``claim``, and it has ``rows`` pieces in
    all. ``is_cut`` is 1 once it has seen that the output was cut off.
    """

    claim: int = 0
    number: int = 0
    rows: int = 0
    is_cut: int = 0


#: A job's id, and how much of its output a reader has.
Reader = tuple[int, Position]


def parse_position(text: str | None) -> Position:
    """Parse ``JobOutput.position``. A malformed one, as from a browser, restarts the output."""
    if text is None or text == "":
        return Position()
    if not isinstance(text, str):
        raise TypeError(
            f"after takes the position of an earlier read, not a {type(text).__name__}."
        )
    if re.fullmatch(r"([0-9]{1,9}-){3}[01]", text):
        return Position(*map(int, text.split("-")))
    # No stored output matches this position.
    return Position(claim=-1, rows=-1)


def find_output(readers: Sequence[Reader]) -> list[JobOutput | None]:
    """Return what is new for each reader, or None if the current shard doesn't have its job."""
    connection = get_connection()
    # Read the jobs before their output, so that a job that counts as finished has all its text.
    with noting_failure(connection):
        jobs = _find_jobs({job_id for job_id, _ in readers})
    job_readers = [(jobs[job_id], position) for job_id, position in set(readers) if jobs[job_id]]
    outputs = {}
    for (job, position), output in zip(job_readers, read_new_output(job_readers), strict=True):
        outputs[job.pk, position] = output
    return [outputs.get(reader) for reader in readers]


def read_new_output(readers: Sequence[tuple[Any, Position]]) -> list[JobOutput]:
    """Like ``find_output``, for rows of jobs that have already been read."""
    # Read only the pieces after the reader's last one. If the job has been claimed again since,
    # read all of them (None), because earlier pieces may be gone.
    ranges = [
        (job.pk, job.claims, position.number if position.claim == job.claims else None)
        for job, position in readers
    ]
    pieces_by_reader = read_output(get_connection(), ranges)
    outputs = []
    for (job, position), pieces in zip(readers, pieces_by_reader, strict=True):
        if position.claim != job.claims:
            output = _output_from_all_pieces(job, position, pieces)
        elif any(piece.is_discard for piece in pieces):
            # The handler has discarded text, which the reader may have, so read everything.
            (all_pieces,) = read_output(get_connection(), [(job.pk, job.claims, None)])
            output = _output_from_all_pieces(job, position, all_pieces)
        else:
            last_number = _last_number(job, pieces, default=position.number)
            output = _build_output(job, position, pieces, last_number, is_restart=False)
        outputs.append(output)
    return outputs


def _find_jobs(ids: set[int]) -> dict[int, Any]:
    # Models aren't loaded yet when this module is imported.
    from ...models.jobs import ActiveJob, CompletedJob, find_job_in  # noqa: PLC0415

    models: list[Any] = [ActiveJob, CompletedJob]
    tables = {model: model.objects.only("status", "claims") for model in models}
    active = tables[ActiveJob].in_bulk(ids) if len(ids) > 1 else {}
    return {job_id: active.get(job_id) or find_job_in(tables, job_id) for job_id in ids}


def _decrypted_text(job_id: int, piece: StoredPiece) -> str:
    return (
        str(OUTPUT.decrypt(job_id, json.loads(piece.text))) if piece.is_encrypted else piece.text
    )


def _output_from_all_pieces(job: Any, position: Position, pieces: list[StoredPiece]) -> JobOutput:
    """Return the output after ``position``, or all of it if the reader has to restart."""
    last_number = _last_number(job, pieces, default=0)
    # Don't count the markers of discards. A replay of a workflow replaces them, which is no reason
    # for the reader to restart.
    text_pieces = [piece for piece in pieces if not piece.is_discard]
    # The reader continues only if all the pieces that it has are still stored.
    last_read = (position.claim, position.number)
    still_stored = sum((piece.claim, piece.number) <= last_read for piece in text_pieces)
    if still_stored != position.rows or position.claim > job.claims:
        return _build_output(job, Position(), text_pieces, last_number, is_restart=True)
    new_pieces = text_pieces[position.rows :]
    return _build_output(job, position, new_pieces, last_number, is_restart=False)


def _last_number(job: Any, pieces: list[StoredPiece], *, default: int) -> int:
    """Return the highest number among the pieces of the job's latest run."""
    return max((piece.number for piece in pieces if piece.claim == job.claims), default=default)


def _build_output(
    job: Any,
    position: Position,
    new_pieces: list[StoredPiece],
    last_number: int,
    *,
    is_restart: bool,
) -> JobOutput:
    """Return the output for a reader at ``position`` that now gets ``new_pieces``."""
    is_cut = bool(position.is_cut) or any(piece.is_cut for piece in new_pieces)
    return JobOutput(
        text="".join(_decrypted_text(job.pk, piece) for piece in new_pieces),
        # The fields of a Position, as parse_position reads them.
        position=f"{job.claims}-{last_number}-{position.rows + len(new_pieces)}-{is_cut:d}",
        is_restart=is_restart,
        is_cut=is_cut,
        is_finished=job.status in FINAL,
        status=JobStatus(job.status),
    )
