"""Interrupt handlers at random points, in every way and pool, and check what is left behind."""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path
from time import monotonic

import django
import psycopg
from django.core.management import call_command

from tests.interruptions import generated
from tests.interruptions.cases import KINDS, REACTIONS, waves
from tests.reports import observer
from tests.reports.invariant import keep_ends
from tools.postgres import PostgresServer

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
def running_site(folder, options):
    """Yield a site, and set up Django in this process to enqueue there."""
    with ExitStack() as stack:
        server = stack.enter_context(PostgresServer.ephemeral(settings={"fsync": False}))
        os.environ.update(
            DATABASE_URL=server.url(),
            DJANGO_SETTINGS_MODULE="tests.interruptions.settings",
            PGJOBS_INTERRUPTIONS_GRACE=str(options.grace),
        )
        os.environ[observer.FOLDER] = str(folder)
        django.setup()
        call_command("migrate", verbosity=0)
        connection = stack.enter_context(psycopg.connect(server.url(), autocommit=True))
        connection.execute("CREATE TABLE effects (id bigint NOT NULL)")
        keep_ends(connection)
        # This needs Django's settings, which need the server.
        from tests.interruptions.run import Site

        site = Site(folder, connection, options.patience)
        stack.callback(site.kill)
        yield site


def show_progress(text):
    print(f"{monotonic() - STARTED:4.0f} s: {text}", flush=True)


def main():
    """Return 1 if there was a fault."""
    options, played, faults = parser().parse_args(), 0, 0
    # Exit through the cleanup that stops the child processes.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    folder = Path(tempfile.mkdtemp(prefix="pgjobs-interruptions-"))
    with running_site(folder, options) as site:
        for wave in waves(options.count, options.seed, options.kind):
            played += len(wave)
            for fault in site.play(wave):
                faults += 1
                print(f"after {played}, {wave[0].kind}: {fault}", flush=True)
            show_progress(f"{played} of {options.count} interruptions ({wave[0].kind})")
        from tests.interruptions import libraries

        for fault in libraries.play(site, options.libraries, options.seed):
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
    if faults:
        print(f"The worker's log is in {folder}.")
    else:
        shutil.rmtree(folder)
    print(f"{handlers} generated handlers, {played} interruptions, {faults} faults")
    return int(faults > 0)


if __name__ == "__main__":
    sys.exit(main())
