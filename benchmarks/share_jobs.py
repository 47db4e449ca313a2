"""The jobs of ``mixed --case shares``: 200 names that record their start and sleep."""

from __future__ import annotations

import os
from pathlib import Path
from time import monotonic, sleep
from typing import Any, Final

from django_pgjobs import job

from .peers.load import stop_marker
from .peers.probe import VARIABLE


def _declare(number: int) -> Any:
    @job(name=f"share.{number}")
    def occupy(seconds: float) -> None:
        log, until = Path(os.environ[VARIABLE]), monotonic() + seconds
        with log.open("a") as file:
            file.write(f"{number} {monotonic()}\n")
        while (left := until - monotonic()) > 0 and not stop_marker(log).exists():
            sleep(min(left, 0.1))

    return occupy


JOBS: Final = [_declare(number) for number in range(200)]
