"""Inject each kind of database outage at each statement of a workload, and check a ledger."""

from __future__ import annotations

import argparse
import shutil
import sys
from collections import Counter
from fnmatch import fnmatchcase
from random import Random
from time import monotonic

from tests.outages.cases import AFTER, BEFORE, KINDS, cases_at
from tests.outages.site import running_site
from tests.rig.runs import begin_run, end_run

PROGRAM = "python -m tests.outages"


def parser():
    made = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    add = made.add_argument
    add("--part", nargs="+", help="parts of the workload, such as atomic")
    add("--statement", nargs="+", default=["*"], help="such as save_step or 'worker.finish:*'")
    add("--kind", nargs="+", choices=KINDS, default=KINDS)
    add("--when", nargs="+", choices=[BEFORE, AFTER], default=[BEFORE, AFTER])
    add("--sample", type=int, metavar="CASES", help="play only this many, chosen by the seed")
    add("--seed", type=int, default=1)
    add("--pool", choices=["threads", "processes"], default="threads")
    add("--seconds", type=float, default=0.0, help="make each outage this much longer")
    add("--patience", type=float, default=15.0, help="seconds until a job counts as stuck")
    add("--list", action="store_true", help="print the statements and inject nothing")
    add("--verbose", action="store_true", help="print the clean cases too")
    return made


def choose(points, options):
    """Return the cases that the options ask for."""
    cases = [
        case
        for point in points
        if any(
            fnmatchcase(name, pattern)
            for name in (str(point.statement), *point.statement.name.split("+"))
            for pattern in options.statement
        )
        for case in cases_at(point)
        if case.kind in options.kind and case.when in options.when
    ]
    # Each case draws its own lot, so that a new statement doesn't change the whole sample.
    drawn = sorted(cases, key=lambda case: Random(f"{options.seed} {case}").random())
    sample = set(drawn[: options.sample])
    return [case for case in cases if case in sample]


def keep_evidence(site, folder):
    """Save the logs, the ledger and the statements of the latest case."""
    folder.mkdir()
    for path in (site.ledger, *site.folder.glob("*.log")):
        shutil.copy(path, folder)
    for name, injector in site.injectors.items():
        (folder / f"{name}.statements").write_text("\n".join(injector.trace))


def play(site, cases, options):
    """Play the cases, print those that aren't clean, and count the results."""
    from tests.outages.run import Broken, play_case

    results = Counter({"clean": 0, "broken": 0, "never fired": 0})
    command = PROGRAM + "".join(
        f" --{name} {value}"
        for name in ("pool", "seconds")
        if (value := getattr(options, name)) != parser().get_default(name)
    )
    for number, case in enumerate(cases, 1):
        began, details = monotonic(), ""
        try:
            has_fired = play_case(site, case, patience=options.patience, seconds=options.seconds)
            result = "clean" if has_fired else "never fired"
        except Broken as error:
            site.kill()
            keep_evidence(site, folder := site.folder / str(number))
            result, details = "broken", f"\n    {error} (see {folder})"
        results[result] += 1
        if options.verbose or result != "clean":
            seconds = monotonic() - began
            print(f"{result.upper()} in {seconds:.2f} s: {command} {case}{details}", flush=True)
    return results


def main():
    """Return 1 if a case broke a promise, or if none was injected."""
    options, began = parser().parse_args(), monotonic()
    folder = begin_run("outages")
    with running_site(folder, pool=options.pool) as site:
        # These need Django's settings, which need the server.
        from tests.outages.run import list_points
        from tests.outages.workload import PARTS

        if set(parts := options.part or list(PARTS)) - set(PARTS):
            parser().error(f"the parts are {', '.join(PARTS)}")
        cases = choose(list_points(site, parts), options)
        points = Counter(case.point for case in cases)
        print(f"{len(cases)} cases at {len(points)} statements", flush=True)
        if options.list:
            for point, count in points.items():
                print(f"{point.part:12} {count:2} cases  {point.statement}")
        results = play(site, [] if options.list else cases, options)
    summary = ", ".join(f"{count} {result}" for result, count in results.items())
    print(f"{summary} in {monotonic() - began:.0f} s")
    has_passed = options.list or (results["clean"] > 0 and not results["broken"])
    return end_run(folder, has_passed=has_passed)


if __name__ == "__main__":
    sys.exit(main())
