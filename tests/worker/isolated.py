"""Scheduled commands that show their process. Only workers may import this module."""

from __future__ import annotations

import os

from django_pgjobs import job
from django_pgjobs.commands import schedule_command

NOISY = """
import ctypes, os, subprocess, sys
print(os.getpid())
subprocess.run("echo out; echo err >&2; yes | head -n 50000", shell=True)
# Like multiprocessing's helper, this has the pipe until the process exits.
sys.helper = subprocess.Popen("cat", stdin=subprocess.PIPE)
ctypes.CDLL(None).printf(b"buffered")
"""

STUCK = """
import subprocess
subprocess.Popen("echo started; cat", shell=True, stdin=subprocess.PIPE).wait()
"""

schedule_command("shell -v 0 -c", NOISY, name="noisy", cron="@yearly", overlap="allow")
schedule_command("shell -v 0 -c", STUCK, name="stuck", cron="@yearly")


@job(name="ordinary", pool="processes")
def ordinary():
    print("not captured")
    return os.getpid()
