"""Fault injection: one method per kind. A background thread ends each lasting fault."""

from __future__ import annotations

import os
import signal
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import psycopg

from django_pgjobs.store.operations.administer import cancel_jobs
from django_pgjobs.store.sql import statement
from tests.chaos.faults import FAILOVER, UPGRADE, Fault
from tests.chaos.proxy import Proxy
from tests.chaos.site import ChaosSite, Place
from tests.own_server import make_synchronous
from tests.rig.processes import PATIENCE, ROOT, Process

#: How many jobs one operator action or lock storm affects.
SOME = 5
MANY = 50


class Chaos:
    """Injects faults into a site.

    Attributes:
        done: number of injected faults of each kind.
        cancelled: job and generation of each cancellation that was promised, and the claim that
            may still complete the job, or 0.
        touched: jobs that may have been cancelled or redriven.
    """

    def __init__(self, site: ChaosSite) -> None:
        self._site = site
        self._threads: list[threading.Thread] = []
        self._healing = threading.Event()
        self._restarting = threading.Lock()
        self._errors: list[BaseException] = []
        self.done: Counter[str] = Counter()
        self.cancelled: list[tuple[int, int, int]] = []
        self.touched: set[int] = set()

    def do(self, fault: Fault) -> None:
        """Inject a fault; return before it is over."""
        thread = threading.Thread(target=self._do, args=(fault,), name=fault.kind, daemon=True)
        self._threads.append(thread)
        thread.start()

    def heal(self) -> None:
        """End every fault, and resume every suspended process."""
        self._healing.set()
        for thread in self._threads:
            thread.join(PATIENCE)
            assert not thread.is_alive(), f"the fault {thread.name!r} does not end"
        if self._errors:
            raise self._errors[0]
        for proxy in self._proxies():
            proxy.heal()
        for process in self._site.processes():
            process.send(signal.SIGCONT)
        # Also their child processes, where these are known.
        for pid in self._site.survivors():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
        with self._site.connect() as connection:
            connection.execute(RESUME)

    def _do(self, fault: Fault) -> None:
        try:
            ACTS[fault.kind](self, fault)
            self.done[fault.kind] += 1
        except (psycopg.OperationalError, psycopg.InterfaceError):
            # Another fault was faster: the server is down, the backend terminated.
            self.done[f"{fault.kind} (in vain)"] += 1
        except Exception as error:
            self._errors.append(error)

    def _last(self, fault: Fault) -> None:
        self._healing.wait(fault.lasts)

    def _place(self, name: str, fault: Fault) -> Place:
        places = self._site.named(name)
        return places[fault.place % len(places)]

    def _process(self, name: str, fault: Fault) -> Process:
        return self._place(name, fault).running

    # Processes

    def kill_worker(self, fault: Fault) -> None:
        self._process("worker", fault).send(signal.SIGKILL)

    def kill_child(self, fault: Fault) -> None:
        """Kill a worker of a supervisor, or a process in which a handler runs."""
        children = self._site.children()
        if children:
            # It may have exited by now.
            with suppress(ProcessLookupError):
                os.kill(children[fault.place % len(children)], signal.SIGKILL)

    def kill_maintenance(self, fault: Fault) -> None:
        self._process("maintenance", fault).send(signal.SIGKILL)

    def kill_producer(self, fault: Fault) -> None:
        self._process("producer", fault).send(signal.SIGKILL)

    def stop_worker(self, fault: Fault) -> None:
        self._stop("worker", fault)

    def stop_maintenance(self, fault: Fault) -> None:
        self._stop("maintenance", fault)

    def _stop(self, name: str, fault: Fault) -> None:
        process = self._process(name, fault)
        process.send(signal.SIGSTOP)
        self._last(fault)
        process.send(signal.SIGCONT)

    def end_worker(self, fault: Fault) -> None:
        """Deploy: start the replacement immediately, while the old process is still draining."""
        self._site.replace(self._place("worker", fault))

    def end_worker_twice(self, fault: Fault) -> None:
        process = self._process("worker", fault)
        process.send(signal.SIGTERM)
        self._last(fault)
        process.send(signal.SIGTERM)

    def upgrade(self, fault: Fault) -> None:
        """Replace a process that runs the previous code with one that runs the current code."""
        place = self._site.places[fault.place]
        place.code = ROOT
        self._site.replace(place)

    # The network

    def reset(self, fault: Fault) -> None:
        self._proxy(fault).reset()

    def black_hole(self, fault: Fault) -> None:
        proxy = self._proxy(fault)
        proxy.darken()
        self._last(fault)
        proxy.lighten()

    def latency(self, fault: Fault) -> None:
        proxy = self._proxy(fault)
        proxy.delay(0.05)
        self._last(fault)
        proxy.delay(0.0)

    def lose_answers(self, fault: Fault) -> None:
        proxy = self._proxy(fault)
        proxy.mute()
        self._last(fault)
        proxy.unmute()

    def _proxy(self, fault: Fault) -> Proxy:
        proxies = self._proxies()
        return proxies[fault.place % len(proxies)]

    def _proxies(self) -> list[Proxy]:
        return [place.proxy for place in self._site.places if place.proxy is not None]

    # The server

    def terminate_backends(self, fault: Fault) -> None:
        self._sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
            "WHERE datname = current_database() AND pid <> pg_backend_pid() "
            "ORDER BY random() LIMIT 3"
        )

    def restart_server(self, fault: Fault) -> None:
        with self._restarting:
            self._site.server.stop("immediate")
            self._last(fault)
            self._site.server.start()

    def fail_over(self, fault: Fault) -> None:
        """Crash the server. The processes reach its synchronous standby before the promotion."""
        site = self._site
        with self._restarting:
            standby = site.resources.enter_context(site.server.standby())
            make_synchronous(site.server)
            site.server.stop("immediate")
            for proxy in self._proxies():
                proxy.redirect(standby.port)
            self._last(fault)
            standby.promote()
            site.switch_to(standby)

    def pin_horizon(self, fault: Fault) -> None:
        begin = "BEGIN ISOLATION LEVEL REPEATABLE READ"
        self._hold("SELECT count(*) FROM jobs_active", fault, begin=begin)

    def lock_jobs(self, fault: Fault) -> None:
        query = "SELECT FROM jobs_active ORDER BY random() LIMIT {} FOR UPDATE SKIP LOCKED"
        self._hold(query.format(MANY), fault)

    def lock_configuration(self, fault: Fault) -> None:
        self._hold("SELECT FROM tenant_config, queue_config FOR UPDATE", fault)

    def lock_history(self, fault: Fault) -> None:
        self._hold("LOCK TABLE jobs_completed IN ACCESS EXCLUSIVE MODE", fault)

    def begin_epoch(self, fault: Fault) -> None:
        self._sql(statement("epochs/move_epoch"))

    def _hold(self, query: str, fault: Fault, *, begin: str = "BEGIN") -> None:
        with self._site.connect() as connection:
            connection.execute("SET lock_timeout = '2s'")
            connection.execute(begin)
            connection.execute(query)
            self._last(fault)
            connection.execute("COMMIT")

    # Operators

    def cancel_jobs(self, fault: Fault) -> None:
        with self._site.connect() as connection, connection.transaction():
            rows = connection.execute(
                "SELECT id, generation FROM jobs_active ORDER BY random() LIMIT %s", [SOME]
            ).fetchall()
            generations = dict(rows)
            self.touched.update(generations)
            cancelled = cancel_jobs(connection, list(generations), reason="chaos")
            # Only the transfers are atomic, and so can be undone.
            may_finish = connection.execute(
                "SELECT id, claims FROM jobs_active "
                "WHERE cancel_requested AND job_name !~ 'transfer'"
            ).fetchall()
            claims = dict(may_finish)
            promised = [(job.id, generations[job.id], claims.get(job.id, 0)) for job in cancelled]
        self.cancelled += promised

    def redrive_jobs(self, fault: Fault) -> None:
        with self._site.connect() as connection:
            rows = connection.execute(
                "SELECT id FROM jobs_completed WHERE status IN ('dead', 'cancelled') "
                "ORDER BY random() LIMIT %s",
                [SOME],
            ).fetchall()
        ids = [job_id for (job_id,) in rows]
        self.touched.update(ids)
        if ids:
            # Use the full operation, which also restores group positions and dependents. It
            # fails if another fault interferes.
            self._site.manage("pgjobs_redrive", *map(str, ids))

    def pause_queue(self, fault: Fault) -> None:
        with self._site.connect() as connection:
            connection.execute(PAUSE)
        self._last(fault)
        with self._site.connect() as connection:
            connection.execute(RESUME)

    def _sql(self, query: str) -> list[Any]:
        with self._site.connect() as connection:
            return connection.execute(query).fetchall()


PAUSE = "UPDATE queue_config SET paused = true, paused_at = now() WHERE queue_name = 'other'"
RESUME = "UPDATE queue_config SET paused = false, paused_at = NULL WHERE paused"


ACTS: dict[str, Callable[[Chaos, Fault], None]] = {
    "kill a worker": Chaos.kill_worker,
    "stop a worker past its lease": Chaos.stop_worker,
    "ask a worker to end": Chaos.end_worker,
    "ask a worker to end, twice": Chaos.end_worker_twice,
    "kill a child": Chaos.kill_child,
    "kill maintenance": Chaos.kill_maintenance,
    "stop maintenance": Chaos.stop_maintenance,
    "kill a producer": Chaos.kill_producer,
    "reset connections": Chaos.reset,
    "black hole": Chaos.black_hole,
    "latency": Chaos.latency,
    "lose answers": Chaos.lose_answers,
    "terminate backends": Chaos.terminate_backends,
    "restart the server at once": Chaos.restart_server,
    "pin the horizon": Chaos.pin_horizon,
    "lock jobs": Chaos.lock_jobs,
    "lock configuration": Chaos.lock_configuration,
    "lock history": Chaos.lock_history,
    "cancel jobs": Chaos.cancel_jobs,
    "redrive jobs": Chaos.redrive_jobs,
    "begin an epoch": Chaos.begin_epoch,
    "pause a queue": Chaos.pause_queue,
    FAILOVER: Chaos.fail_over,
    UPGRADE: Chaos.upgrade,
}
