from __future__ import annotations

from django.core.management import BaseCommand

from django_pgjobs import enqueue_many
from tests.tour.everyday.jobs import JOBS, call_all


class Command(BaseCommand):
    help = "Enqueue jobs for some pools, and then call their functions here, as the reference."

    def add_arguments(self, parser):
        parser.add_argument("count", type=int)
        parser.add_argument("pools", nargs="+", choices=JOBS)

    def handle(self, *, count, pools, **options):
        enqueue_many(JOBS[pool].prepare() for _ in range(count) for pool in pools)
        call_all()
