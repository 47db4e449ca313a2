"""Read a job's output from a position, for one reader or for many at once."""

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
    """A reader has the rows up to ``number`` of ``claim``, which are ``rows`` in all."""

    claim: int = 0
    number: int = 0
    rows: int = 0
    is_cut: int = 0


#: A job's id, and how much of its output a reader has.
Reader = tuple[int, Position]


def parse_position(text: str | None) -> Position:
    """Parse ``JobOutput.position``. A browser can send anything, and then has to start over."""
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
    # First, so that a job that counts as finished has all of its text.
    with noting_failure(connection):
        jobs = _find_jobs({job_id for job_id, _ in readers})
    known = [(jobs[job_id], at) for job_id, at in set(readers) if jobs[job_id]]
    found = dict(zip([(job.pk, at) for job, at in known], output_of(known), strict=True))
    return [found.get(reader) for reader in readers]


def output_of(readers: Sequence[tuple[Any, Position]]) -> list[JobOutput]:
    """Like ``find_output``, for rows of jobs that have already been read."""
    wanted = [
        (job.pk, job.claims, at.number if at.claim == job.claims else None) for job, at in readers
    ]
    outputs = []
    for (job, at), pieces in zip(readers, read_output(get_connection(), wanted), strict=True):
        if at.claim == job.claims and any(piece.is_discard for piece in pieces):
            (whole,) = read_output(get_connection(), [(job.pk, job.claims, None)])
            outputs.append(_advance(job, at, whole, is_whole=True))
        else:
            outputs.append(_advance(job, at, pieces, is_whole=at.claim != job.claims))
    return outputs


def _find_jobs(ids: set[int]) -> dict[int, Any]:
    # Models aren't loaded yet when this module is imported.
    from ...models.jobs import ActiveJob, CompletedJob, find_among  # noqa: PLC0415

    models: list[Any] = [ActiveJob, CompletedJob]
    tables = {model: model.objects.only("status", "claims") for model in models}
    active = tables[ActiveJob].in_bulk(ids) if len(ids) > 1 else {}
    return {job_id: active.get(job_id) or find_among(tables, job_id) for job_id in ids}


def _text_of(job_id: int, piece: StoredPiece) -> str:
    return (
        str(OUTPUT.decrypt(job_id, json.loads(piece.text))) if piece.is_encrypted else piece.text
    )


def _advance(job: Any, at: Position, pieces: list[StoredPiece], *, is_whole: bool) -> JobOutput:
    numbers = (piece.number for piece in pieces if piece.claim == job.claims)
    number = max(numbers, default=0 if is_whole else at.number)
    is_restart = False
    # A replay replaces the mark of a discard, which is no reason to start over.
    pieces = [piece for piece in pieces if not piece.is_discard]
    if is_whole:
        # The reader goes on only if all of its rows are kept.
        kept = sum((piece.claim, piece.number) <= (at.claim, at.number) for piece in pieces)
        is_restart = kept != at.rows or at.claim > job.claims
        at = Position() if is_restart else at
        pieces = pieces[at.rows :]
    is_cut = bool(at.is_cut) or any(piece.is_cut for piece in pieces)
    return JobOutput(
        text="".join(_text_of(job.pk, piece) for piece in pieces),
        position=f"{job.claims}-{number}-{at.rows + len(pieces)}-{is_cut:d}",
        is_restart=is_restart,
        is_cut=is_cut,
        is_finished=job.status in FINAL,
        status=JobStatus(job.status),
    )
