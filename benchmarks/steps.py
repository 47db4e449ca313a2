"""``steps``: steps per second beside other systems. ``sleepers``: the cost of sleeping jobs."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from statistics import median
from time import perf_counter, sleep
from typing import Any, Final

import psycopg
from django.core.management import call_command

from .context import Context
from .database import database, our_database
from .peers.adapters.driving import STEPS
from .peers.catalogue import WORKFLOW_PEERS, Peer
from .peers.environments import Unavailable, environment, newest_python, version
from .processes import CHECKOUT, running
from .turns import ratio_of, take_turns, time_sliced
from .worker import worker

#: The length of a turn, in seconds.
_TURN: Final = 0.6

#: The tables in which a sleeping job has rows, and the column with its id.
_SLEEPER: Final = {"jobs_active": "id", "pgjobs_steps": "job_id", "job_cursors": "job_id"}

#: Copies have ids far above the sequence, which ``time_sliced`` uses to count finished jobs.
_COPY: Final = """
INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE
SELECT {columns} FROM (
    SELECT copy.*
    FROM {table} AS original, generate_series(1, %(copies)s::integer) AS number,
        jsonb_populate_record(original, jsonb_build_object('{id}', 1000000000 + number)) AS copy
    WHERE original.{id} = %(job)s
) AS copies
"""

_COLUMNS: Final = """
SELECT string_agg(quote_ident(attname), ', ') FROM pg_attribute
WHERE attrelid = %s::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
"""


def run(context: Context) -> None:
    """Measure, print and record the steps/s of one process of each system, in turns."""
    versions = {}
    with ExitStack() as stack:
        workers = {}
        for number, peer in enumerate(WORKFLOW_PEERS):
            python = sys.executable
            if not peer.is_ours:
                try:
                    path = environment(peer, context.peer_python or newest_python())
                except Unavailable as error:
                    print(f"{peer.name} is unavailable: {error}")
                    continue
                python, versions[peer.name] = str(path), version(peer, path)
            url = stack.enter_context(database(context.server_url, f"steps_{number}"))
            command = [python, "-m", f"benchmarks.peers.adapters.{peer.adapter}"]
            variables = {**peer.variables, "DATABASE_URL": url}
            fill = [*command, "fill", str(peer.jobs)]
            subprocess.run(fill, cwd=CHECKOUT, env={**os.environ, **variables}, check=True)
            workers[str(number)] = _sliced(peer, command, variables)
        # Only now: a worker that was suspended while the others are filled would time out.
        ways = {key: stack.enter_context(sliced) for key, sliced in workers.items()}
        rates = take_turns(ways, context.pick(12, 3))
    for key, values in rates.items():
        peer = WORKFLOW_PEERS[int(key)]
        row = {"system": peer.name, "version": versions.get(peer.name), "settings": peer.settings}
        context.report.add(
            "steps", row | {"steps/s": median(values)} | ratio_of(values, rates["0"])
        )
    context.report.print_table(
        "steps",
        f"steps: one process, workflows of {STEPS} steps that return a number",
        ["system", "version", "steps/s", "ratio", "margin", "settings"],
    )


@contextmanager
def _sliced(
    peer: Peer, command: list[str], variables: dict[str, str]
) -> Iterator[Callable[[], float]]:
    """Start a worker; yield a function that runs it for a turn: its steps/s."""
    with (
        psycopg.connect(variables["DATABASE_URL"], autocommit=True) as connection,
        running([*command, "work"], environment=variables) as child,
    ):
        connection.execute("ANALYZE")

        def left() -> int:
            ((count,),) = connection.execute(peer.left.encode())
            assert child.poll() is None, f"{peer.name} has exited"
            assert count, f"{peer.name} needs a larger backlog"
            return int(count)

        def turn() -> float:
            before, began = left(), perf_counter()
            child.send_signal(signal.SIGCONT)
            sleep(_TURN)
            child.send_signal(signal.SIGSTOP)
            took = perf_counter() - began
            finished = before - left()
            # Or else autovacuum would do this in the turns of the others.
            connection.execute("VACUUM ANALYZE")
            return STEPS * max(1, finished) / took

        while left() > peer.jobs - 100:
            sleep(0.05)
        child.send_signal(signal.SIGSTOP)
        yield turn


def run_sleepers(context: Context) -> None:
    """Measure, print and record the rate of ordinary jobs beside sleeping ones, and alone."""
    sleepers = context.pick(100_000, 10_000)
    rates: dict[str, list[float]] = {"0": [], f"{sleepers:,}": []}
    for _ in range(context.pick(2, 1)):
        with ExitStack() as stack:
            ways = {}
            for name, count in zip(rates, (0, sleepers), strict=True):
                url = stack.enter_context(our_database(context.server_url, f"sleepers_{count}"))
                # A worker that is suspended while it adds partitions would block our queries.
                call_command("pgjobs_maintain", "--once", verbosity=0)
                # Maintenance is suspended with its worker, so each side pays for its own.
                child = stack.enter_context(worker("--maintain"))
                ways[name] = stack.enter_context(time_sliced(child, url))
                with psycopg.connect(url, autocommit=True) as connection:
                    _add_sleepers(connection, child, count)
            for name, values in take_turns(ways, context.pick(20, 5)).items():
                rates[name] += values
    for name, values in rates.items():
        row = {"sleeping": name, "jobs/s": median(values)}
        context.report.add("sleepers", row | ratio_of(values, rates["0"]))
    context.report.print_table(
        "sleepers",
        "sleepers: jobs/s of one process with maintenance, jobs that do nothing",
        ["sleeping", "jobs/s", "ratio", "margin"],
    )


def _add_sleepers(
    connection: psycopg.Connection[Any], child: subprocess.Popen[str], copies: int
) -> None:
    """Let a suspended worker put one job to sleep, and copy that job's rows."""
    from .jobs import sleeper  # noqa: PLC0415

    job = sleeper.using(priority=100).enqueue().id
    is_awake = "SELECT 1 FROM jobs_active WHERE id = %s AND status IN ('pending', 'running')"
    child.send_signal(signal.SIGCONT)
    while connection.execute(is_awake, [job]).fetchone():
        sleep(0.005)
    child.send_signal(signal.SIGSTOP)
    for table, column in _SLEEPER.items():
        ((columns,),) = connection.execute(_COLUMNS, [table])
        statement = _COPY.format(table=table, id=column, columns=columns).encode()
        connection.execute(statement, {"copies": copies, "job": job})
        connection.execute(f"VACUUM ANALYZE {table}".encode())
    connection.execute("CHECKPOINT")
