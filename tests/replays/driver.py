"""The process that imports the package under test. Its arguments and its report are JSON."""

from __future__ import annotations

import faulthandler
import inspect
import json
import sys
from collections import Counter

import django
from django.core.management import call_command
from django.db import connection

import django_pgjobs
from tests.replays.programs import draw_program

#: After this many seconds without a finished job, print the stacks and exit.
HUNG_AFTER = 300


def main(seed, programs, singly=False, kinds=None):
    django.setup()
    from tests.replays.changes import CHANGES
    from tests.replays.checks import describe, differences_of, plays_of, shrunk
    from tests.replays.product import FAULTS, INTERRUPTIONS

    call_command("migrate", verbosity=0)
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE effects (key text)")
    has_full_api = "max_attempts" in inspect.signature(django_pgjobs.JobContext.step).parameters
    has_patches = hasattr(django_pgjobs.JobContext, "patched")
    changes = [name for name, (_, is_patched) in CHANGES.items() if has_patches or not is_patched]
    kinds = kinds or ([*FAULTS, *changes] if has_full_api else INTERRUPTIONS)
    runs, faults, cases = 0, Counter(), []
    faulthandler.dump_traceback_later(HUNG_AFTER, exit=True)
    for number in programs:
        program = draw_program(seed, number, has_full_api=has_full_api)
        for play in plays_of(program, kinds, singly=singly):
            faulthandler.dump_traceback_later(HUNG_AFTER, exit=True)
            runs += 1
            faults += {play.fault: play.faults}
            if differences_of(play):
                cases.append(f"--seed {seed} --only {number}: {describe(shrunk(play))}")
                break
    return {"runs": runs, "faults": faults, "cases": cases}


if __name__ == "__main__":
    json.dump(main(**json.load(sys.stdin)), sys.stdout)
