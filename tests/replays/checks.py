"""Compare a program's interrupted runs with its run in memory."""

from __future__ import annotations

from tests.replays.memory import run_in_memory
from tests.replays.product import FAULTS, Play


def plays_of(program, faults, *, singly):
    """Yield a run without faults, then those with a fault at all points, and at single points."""
    yield (plain := Play(program).run())
    for fault in faults:
        points = [point for point in plain.points if point[0] in FAULTS[fault]]
        if points:
            yield Play(program, fault).run()
        for point in points if singly and len(points) > 1 else ():
            yield Play(program, fault, point).run()


def differences_of(play):
    subjects = ["effects", "status", "path"]
    # A crash may repeat a step in flight, and a redrive may repeat one that has just failed.
    if play.fault != "crash":
        subjects.append("successes")
    if play.fault in {None, "suspension", "shutdown"}:
        subjects.append("failures")
    expected = run_in_memory(play.program, play.world.raised)
    pairs = {name: (getattr(expected, name), getattr(play.world, name)) for name in subjects}
    pairs["work begun after the request to stop"] = ([], play.late_steps)
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


def shrunk(play):
    """Return the run of a minimal program whose first difference is of the same kind."""
    subject = next(iter(differences_of(play)))
    for program in play.program.smaller():
        smaller = Play(program, play.fault, play.point).run()
        if subject in differences_of(smaller):
            return shrunk(smaller)
    return play


def describe(play):
    where = " ".join(play.point or ["at every point"])
    lines = [f"{play.fault}, {where}" if play.fault else "no fault", play.program.source]
    for name, (expected, actual) in differences_of(play).items():
        lines += [f"{name} in memory: {expected}", f"{name} as a job:  {actual}"]
    if play.error:
        lines.append(f"last error: {play.error}")
    return "\n".join(lines)
