"""Imported by a worker in which the error of ``fail`` is expected."""

from __future__ import annotations

from . import tasks

tasks.fail.throws = (LookupError,)
