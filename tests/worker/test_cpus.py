"""The default number of processes follows a container's CPU limit."""

from __future__ import annotations

import os

import pytest

from django_pgjobs.worker.options import available_cpus

PERIOD = {"cpu/cpu.cfs_period_us": "100000"}


@pytest.mark.parametrize(
    ("membership", "files", "cpus"),
    [
        ("0::/", {"cpu.max": "200000 100000"}, 2),
        ("0::/", {"cpu.max": "25000 100000"}, 1),
        ("0::/", {"cpu.max": "9900000 100000"}, 64),
        ("0::/", {"cpu.max": "max 100000"}, 64),
        ("0::/pod/app", {"pod/cpu.max": "250000 100000", "pod/app/cpu.max": "800000 100000"}, 3),
        ("5:memory:/a\n4:cpu,cpuacct:/docker/1", {"cpu/cpu.cfs_quota_us": "400000", **PERIOD}, 4),
        ("4:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", **PERIOD}, 64),
        ("nonsense", {}, 64),
        (None, {}, 64),
    ],
)
def test_a_limit_caps_the_cpus(tmp_path, monkeypatch, membership, files, cpus):
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: range(64), raising=False)
    paths = {tmp_path / "sys/fs/cgroup" / name: text for name, text in files.items()}
    if membership:
        paths[tmp_path / "proc/self/cgroup"] = membership
    for path, text in paths.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n", encoding="ascii")

    assert available_cpus(root=tmp_path) == cpus
