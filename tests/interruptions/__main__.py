"""Interrupt handlers at random points, in every way and pool, and check what is left behind."""

from __future__ import annotations

import argparse
import sys
from contextlib import contextmanager
from time import monotonic

from tests.interruptions import generated
from tests.interruptions.cases import KINDS, REACTIONS, waves
from tests.reports import observer
from tests.reports.invariant import keep_ends
from tests.rig.runs import begin_run, end_run
from tests.rig.site import empty_site

STARTED = monotonic()


def parser():
    made = argparse.ArgumentParser(prog="python -m tests.interruptions", description=__doc__)
    add = made.add_argument
    add("--count", type=int, default=2000, help="the number of interruptions")
    add("--generated", type=int, help="the number of generated handlers; defaults to --count")
    add("--libraries", type=int, default=300, help="the number of timeouts in libraries")
    add("--seed", type=int, default=1)
    add("--kind", nargs="+", choices=list(REACTIONS), default=KINDS)
    add("--grace", type=float, default=8.0, help="TIMEOUT_GRACE, in seconds")
    add("--patience", type=float, default=60.0, help="seconds until a leftover counts as a fault")
    return made


@contextmanager
def running_player(folder, options):
    """Yield a player, and set up Django in this process to enqueue for it."""
    environment = {
        "DJANGO_SETTINGS_MODULE": "tests.interruptions.settings",
        "PGJOBS_INTERRUPTIONS_GRACE": str(options.grace),
        observer.FOLDER: str(folder),
    }
    with empty_site(folder, environment, forks=True) as site, site.connect() as connection:
        site.set_up_django()
        connection.execute("CREATE TABLE effects (id bigint NOT NULL)")
        keep_ends(connection)
        # This needs Django's settings, which need the server.
        from tests.interruptions.run import Player

        yield Player(site, connection, options.patience)


def show_progress(text):
    print(f"{monotonic() - STARTED:4.0f} s: {text}", flush=True)


def main():
    """Return 1 if there was a fault."""
    options, played, faults = parser().parse_args(), 0, 0
    folder = begin_run("interruptions")
    with running_player(folder, options) as player:
        for wave in waves(options.count, options.seed, options.kind):
            played += len(wave)
            for fault in player.play(wave):
                faults += 1
                print(f"after {played}, {wave[0].kind}: {fault}", flush=True)
            show_progress(f"{played} of {options.count} interruptions ({wave[0].kind})")
        from tests.interruptions import libraries

        for fault in libraries.play(player, options.libraries, options.seed):
            faults += 1
            print(fault, flush=True)
        show_progress(f"{options.libraries} timeouts in {', '.join(libraries.INSTALLED)}")
    # Last, because the workers are forked from this process, and this starts threads.
    handlers = options.count if options.generated is None else options.generated
    for done, found in enumerate(generated.play(handlers, options.seed), start=1):
        for fault in found:
            faults += 1
            print(fault, flush=True)
        if done % 200 == 0:
            show_progress(f"{done} of {handlers} generated handlers")
    print(f"{handlers} generated handlers, {played} interruptions, {faults} faults")
    return end_run(folder, has_passed=not faults)


if __name__ == "__main__":
    sys.exit(main())
