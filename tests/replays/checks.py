"""Compare a program's interrupted runs with its run in memory."""

from __future__ import annotations

from tests.replays.changes import CHANGES, draw_changed_plays
from tests.replays.memory import run_in_memory
from tests.replays.product import FAULTS, Play

#: How many deploys a program gets of each change, unless the run is quick.
DEPLOYS = 4


def plays_of(program, faults, *, singly):
    """Yield a run without faults, then those with a fault at all points, and at single points."""
    yield (plain := Play(program).run())
    for fault in faults:
        if fault in CHANGES:
            for play in draw_changed_plays(plain, fault, DEPLOYS if singly else 1):
                yield play.run()
            continue
        points = [point for point in plain.points if point[0] in FAULTS[fault]]
        if points:
            yield Play(program, fault).run()
        for point in points if singly and len(points) > 1 else ():
            yield Play(program, fault, point).run()


def differences_of(play):
    violations = {name: ([], found) for name, found in play.violations.items()}
    if play.is_in_doubt:
        # Nobody knows whether the step has had its effect, so the job must wait for an operator.
        is_dead = play.world.status == "dead"
        return violations if is_dead else violations | {"status": ("dead", play.world.status)}
    subjects = ["effects", "status", "path"]
    # A crash may repeat a step in flight, and a redrive may repeat one that has just failed.
    if not play.may_repeat:
        subjects.append("successes")
    if play.fault in {None, "suspension", "shutdown"}:
        subjects.append("failures")
    expected = run_in_memory(play.program, play.world.raised)
    pairs = {name: (getattr(expected, name), getattr(play.world, name)) for name in subjects}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]} | violations


def shrunk(play):
    """Return the run of a minimal program whose first difference is of the same kind."""
    subject = next(iter(differences_of(play)))
    for program in play.program.smaller():
        smaller = play.with_program(program).run()
        if subject in differences_of(smaller):
            return shrunk(smaller)
    return play


def describe(play):
    lines = [str(play), play.program.source]
    for name, (expected, actual) in differences_of(play).items():
        lines += [f"{name} in memory: {expected}", f"{name} as a job:  {actual}"]
    if play.error:
        lines.append(f"last error: {play.error}")
    return "\n".join(lines)
