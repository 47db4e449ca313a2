"""Run the shop until Ctrl-C: website, admin, a worker with maintenance, and simulated customers.

    python -m example_project.serve

On exit, all processes are stopped. Unless ``DATABASE_URL`` is set, the data is deleted too.
"""

from __future__ import annotations

import os
import secrets
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from subprocess import Popen
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import django
from django.core.management import call_command

from .databases import server
from .llm import mock_llm
from .mail import MailCatcher, mail_catcher
from .processes import command, stop_on_terminate, use, wait_until, website

if TYPE_CHECKING:
    from .day import Day


def main() -> int:
    """Run until interrupted."""
    stop_on_terminate()
    # Make exports slow enough to watch.
    os.environ.setdefault("SHOP_EXPORT_SECONDS", "60")
    # Norway's carrier is down, so its circuit breaker opens and blocks those shipments.
    os.environ.setdefault("SHOP_OFFLINE_CARRIERS", "NO")
    os.environ.setdefault("RELEASE", "1.4.2")
    try:
        with server() as url, mail_catcher() as catcher, mock_llm() as llm:
            os.environ["SHOP_LLM_URL"] = llm
            use(url, catcher.port)
            django.setup()
            _serve(catcher)
    except KeyboardInterrupt:
        print("\nEverything has been stopped.")
    except ChildProcessError as error:
        print(error)
        return 1
    return 0


def _serve(catcher: MailCatcher) -> None:
    from .day import Day  # noqa: PLC0415 - needs the app registry

    call_command("migrate", verbosity=0)
    password = _make_superuser()
    day = Day()
    day.add_history()
    with ExitStack() as started:
        logs = Path(started.enter_context(TemporaryDirectory(prefix="shop-")))
        worker = started.enter_context(command("pgjobs_worker", log=logs / "worker.log"))
        _wait_for_start(worker)
        day.start()
        site = started.enter_context(website(logs / "website.log"))
        print(f"\n  The shop    {site}/")
        print(f"  The admin   {site}/admin/   user admin, password {password}")
        print(f"  Its logs    {logs}/   including the email sent to customers")
        print("  Stop        Ctrl-C\n", flush=True)
        _simulate(day, catcher, worker, logs)


def _wait_for_start(worker: Popen[bytes]) -> None:
    """Wait until the worker runs or exits. An earlier enqueue would warn that there is none."""
    from django_pgjobs.models import JobWorker  # noqa: PLC0415 - needs the app registry

    registered = JobWorker.objects.filter(pid=worker.pid)
    wait_until(lambda: worker.poll() is not None or registered.exists(), "the worker", seconds=120)


def _make_superuser() -> str:
    from django.contrib.auth.models import User  # noqa: PLC0415 - needs the app registry

    password = secrets.token_urlsafe(9)
    user, _ = User.objects.get_or_create(username="admin")
    user.is_staff = user.is_superuser = True
    user.set_password(password)
    user.save()
    return password


def _simulate(day: Day, catcher: MailCatcher, worker: Popen[bytes], logs: Path) -> None:
    """Place orders, and log the email that customers receive."""
    logged = 0
    while worker.poll() is None:
        day.step()
        time.sleep(2)
        with (logs / "mail.log").open("a", encoding="utf-8") as file:
            for message in catcher.messages[logged:]:
                print(f"to {message['To']}: {message['Subject']}", file=file)
                logged += 1
    log_tail = (logs / "worker.log").read_text(encoding="utf-8", errors="replace")[-2000:]
    raise ChildProcessError(f"{log_tail}\nThe worker exited with status {worker.returncode}.")


if __name__ == "__main__":
    sys.exit(main())
