"""Resource usage of a process on this machine, from Linux's ``/proc``."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

HAS_PROC: Final = Path("/proc/self/schedstat").exists()


def is_postgres(pid: int) -> bool:
    """Return whether a server's process runs on this machine, under this ID."""
    return HAS_PROC and Path(f"/proc/{pid}").exists() and _read(pid, "comm").startswith("post")


def parent_of(pid: int) -> int:
    """Return the ID of a process's parent."""
    return int(_status(pid)[1])


def cpu_seconds(pid: int) -> float:
    """Return the user and system time of all threads of a process, to a clock tick."""
    fields = _status(pid)
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def exact_seconds(pid: int) -> float:
    """Return the exact CPU time of all threads of a process."""
    # The ID that clock_getcpuclockid() returns, which Python doesn't offer.
    clock = (~pid << 3) | 2
    return time.clock_gettime(clock)


def tree_seconds(pid: int) -> float:
    """Return the CPU time of a process and its descendants, including those that have exited."""
    fields = _status(pid)
    exited = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
    seconds = exact_seconds(pid) + exited
    for child in _children(pid):
        with suppress(OSError):
            seconds += tree_seconds(child)
    return seconds


def main_thread_seconds(pid: int) -> float:
    """Return the exact CPU time of the main thread. A quiet backend uses only a few ticks."""
    return int(_read(pid, "schedstat").split()[0]) / 1e9


def resident_megabytes(pid: int) -> int:
    """Return the resident set size of a process."""
    return int(_read(pid, "statm").split()[1]) * os.sysconf("SC_PAGE_SIZE") // 2**20


def process_tree(pid: int) -> list[int]:
    """Return the IDs of a process and its descendants, parents first."""
    tree = [pid]
    for child in _children(pid):
        with suppress(OSError):
            tree += process_tree(child)
    return tree


def tree_megabytes(pid: int) -> float:
    """Return the proportional set size of a process and its descendants: no page counts twice."""
    kilobytes = 0
    for member in process_tree(pid):
        with suppress(OSError):
            kilobytes += int(_read(member, "smaps_rollup").partition("Pss:")[2].split()[0])
    return kilobytes / 2**10


def peak_megabytes(pid: int) -> int:
    """Return the largest resident set size that a process has had."""
    kilobytes = _read(pid, "status").partition("VmHWM:")[2].split()[0]
    return int(kilobytes) // 2**10


def count_connections(pid: int, port: int) -> int:
    """Return how many IPv4 connections to a port a process holds, without its children."""
    files = {Path(os.path.realpath(link)).name for link in Path(f"/proc/{pid}/fd").iterdir()}
    sockets = (line.split() for line in _read(pid, "net/tcp").splitlines()[1:])
    inodes = {fields[9] for fields in sockets if fields[2].endswith(f":{port:04X}")}
    return sum(f"socket:[{inode}]" in files for inode in inodes)


def _children(pid: int) -> list[int]:
    children: list[int] = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):
            children += map(int, _read(pid, f"task/{thread.name}/children").split())
    return children


def _status(pid: int) -> list[str]:
    """Return the fields of ``stat`` that follow the program's name."""
    return _read(pid, "stat").rpartition(")")[2].split()


def _read(pid: int, name: str) -> str:
    return Path(f"/proc/{pid}/{name}").read_text(encoding="utf-8")
