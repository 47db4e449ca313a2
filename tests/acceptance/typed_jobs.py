"""A job for each pool that takes and returns an object whose validator queries."""

from __future__ import annotations

from dataclasses import dataclass

from django_pgjobs import job
from django_pgjobs.models import ActiveJob


@dataclass
class Signup:
    name: str

    def __post_init__(self):
        ActiveJob.objects.exists()


@job(name="typed.thread")
def in_thread(signup: Signup) -> Signup:
    return signup


@job(name="typed.process", pool="processes")
def in_process(signup: Signup) -> Signup:
    return signup


@job(name="typed.loop")
async def in_loop(signup: Signup) -> Signup:
    return signup
