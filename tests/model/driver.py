"""Play games, in a process of its own so that it can import another revision of the package.

It reads the arguments of ``main`` from stdin, and writes its report to stdout, both as JSON.
"""

from __future__ import annotations

import json
import sys
import traceback
from collections import Counter
from contextlib import closing

import django
import hypothesis
from django.core.management import call_command
from hypothesis.stateful import run_state_machine_as_test

from tests.model.cases import Disagreement, shorten
from tests.seeds import ignore_source_constants

CALLS_PER_GAME = 40

#: One example for each seed. Given more, Hypothesis spends most of them on near copies.
_SETTINGS = hypothesis.settings(
    max_examples=1,
    stateful_step_count=CALLS_PER_GAME + 1,
    phases=[hypothesis.Phase.generate],
    database=None,
    deadline=None,
    suppress_health_check=list(hypothesis.HealthCheck),
    verbosity=hypothesis.Verbosity.quiet,
)


def play(seed, game, events):
    """Play a random game; return its calls, and the error that ended it or None."""
    from tests.model.machine import QueueMachine

    calls = []
    factory = hypothesis.seed(f"{seed}/{game}")(lambda: QueueMachine(calls, events, game))
    try:
        run_state_machine_as_test(factory, settings=_SETTINGS)
    except Exception as error:
        return calls, error
    return calls, None


def replay(calls):
    """Return the error that these calls end with, or None."""
    from tests.model.game import Game

    with closing(Game()) as game:
        try:
            for call in calls:
                game.play(*call)
        except Exception as error:
            return error
    return None


def subject_of(error):
    return error.subject if isinstance(error, Disagreement) else repr(error)


def explain(error):
    if isinstance(error, Disagreement):
        return str(error)
    return "".join(traceback.format_exception(error, limit=-5))


def recheck(case, *, shortens):
    """Return a case with its error if it still fails, or else None."""
    calls = [tuple(call) for call in case["calls"]]
    if (error := replay(calls)) is None:
        return None
    if shortens:
        calls = shorten(calls, lambda fewer: subject_of(replay(fewer)) == subject_of(error))
        return case | as_case(calls, replay(calls) or error)
    return case | as_case(calls, error)


def as_case(calls, error):
    return {"calls": calls, "subject": subject_of(error), "error": explain(error)}


def main(seed=None, games=(), cases=(), shortens=False):
    """Play some games of a seed, or replay earlier cases. Report those that fail."""
    ignore_source_constants()
    django.setup()
    call_command("migrate", verbosity=0)
    events = Counter()
    failed = [found for case in cases if (found := recheck(case, shortens=shortens))]
    for game in games:
        calls, error = play(seed, game, events)
        events["calls"] += len(calls)
        if error:
            failed.append({"seed": seed, "game": game, **as_case(calls, error)})
    return {"events": events, "cases": failed}


if __name__ == "__main__":
    json.dump(main(**json.load(sys.stdin)), sys.stdout)
