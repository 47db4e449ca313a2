"""Read a job's output from a position, for one reader or for many at once.

The text that a handler writes is stored in rows called *pieces*. A piece is identified by its
*claim*, which is the number of the job's run that wrote it, and its *number* within that run.

Pieces can be deleted when the job runs again or *discards* what it wrote. A discard leaves a
marker piece. A reader that has text that is no longer stored must *restart* from the beginning.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ...adapters.pickles import pickled_from
from ...conf import get_connection
from ...definitions.attempts.encryption import OUTPUT
from ...states import FINAL, JobStatus
from ...store.failures import noting_failure
from ...store.output import StoredPiece, read_output


@pickled_from("django_pgjobs")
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
    return Position(claim=-1, rows=-1)


def find_output(readers: Sequence[Reader]) -> list[JobOutput | None]:
    """Return what is new for each reader, or None if the current shard doesn't have its job."""
    connection = get_connection()
    # Read the jobs before their output, so that a job that counts as finished has all its text.
    with noting_failure(connection):
        jobs = _find_jobs({job_id for job_id, _ in readers})
    job_readers = [(jobs[job_id], position) for job_id, position in set(readers) if jobs[job_id]]
    outputs = dict(
        zip(
            [(job.pk, position) for job, position in job_readers],
            read_new_output(job_readers),
            strict=True,
        )
    )
    return [outputs.get(reader) for reader in readers]


def read_new_output(readers: Sequence[tuple[Any, Position]]) -> list[JobOutput]:
    """Like ``find_output``, for rows of jobs that have already been read."""
    # Read only the pieces after the reader's last one. If the job has been claimed again since,
    # read all of them (None), because earlier pieces may be gone.
    ranges = [
        (job.pk, job.claims, position.number if position.claim == job.claims else None)
        for job, position in readers
    ]
    outputs = []
    for (job, position), pieces in zip(
        readers, read_output(get_connection(), ranges), strict=True
    ):
        if position.claim == job.claims and any(piece.is_discard for piece in pieces):
            # The handler has discarded text, which the reader may have, so read everything.
            (all_pieces,) = read_output(get_connection(), [(job.pk, job.claims, None)])
            outputs.append(_advance(job, position, all_pieces, is_whole=True))
        else:
            outputs.append(_advance(job, position, pieces, is_whole=position.claim != job.claims))
    return outputs


def _find_jobs(ids: set[int]) -> dict[int, Any]:
    # Models aren't loaded yet when this module is imported.
    from ...models.jobs import ActiveJob, CompletedJob, find_among  # noqa: PLC0415

    models: list[Any] = [ActiveJob, CompletedJob]
    tables = {model: model.objects.only("status", "claims") for model in models}
    active = tables[ActiveJob].in_bulk(ids) if len(ids) > 1 else {}
    return {job_id: active.get(job_id) or find_among(tables, job_id) for job_id in ids}


def _decrypted_text(job_id: int, piece: StoredPiece) -> str:
    return (
        str(OUTPUT.decrypt(job_id, json.loads(piece.text))) if piece.is_encrypted else piece.text
    )


def _advance(
    job: Any, position: Position, pieces: list[StoredPiece], *, is_whole: bool
) -> JobOutput:
    """Return the output after ``position``. With ``is_whole``, ``pieces`` are all stored ones."""
    numbers = (piece.number for piece in pieces if piece.claim == job.claims)
    number = max(numbers, default=0 if is_whole else position.number)
    is_restart = False
    # Don't count the markers of discards. A replay of a workflow replaces them, which is no reason
    # for the reader to restart.
    pieces = [piece for piece in pieces if not piece.is_discard]
    if is_whole:
        # The reader continues only if all the pieces that it has are still stored.
        kept = sum(
            (piece.claim, piece.number) <= (position.claim, position.number) for piece in pieces
        )
        is_restart = kept != position.rows or position.claim > job.claims
        position = Position() if is_restart else position
        pieces = pieces[position.rows :]
    is_cut = bool(position.is_cut) or any(piece.is_cut for piece in pieces)
    return JobOutput(
        text="".join(_decrypted_text(job.pk, piece) for piece in pieces),
        position=f"{job.claims}-{number}-{position.rows + len(pieces)}-{is_cut:d}",
        is_restart=is_restart,
        is_cut=is_cut,
        is_finished=job.status in FINAL,
        status=JobStatus(job.status),
    )
