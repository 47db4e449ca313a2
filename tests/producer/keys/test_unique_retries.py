"""A tenant's unique key, through all the retries of its job."""

from __future__ import annotations

from dataclasses import dataclass

from django_pgjobs import JobContext
from django_pgjobs.testing import advance, run_jobs


@dataclass
class Parcel:
    order_id: int


def test_each_tenant_holds_its_key_for_all_its_attempts(db, declare):
    seen = []

    @declare(unique_by="parcel")
    def ship(context: JobContext, *, parcel: Parcel) -> None:
        seen.append((context.tenant_id, parcel))
        raise ConnectionError

    def enqueue():
        return [ship.using(tenant=tenant).enqueue(parcel=Parcel(1)).id for tenant in (0, 7)]

    ids = enqueue()
    assert len(set(ids)) == 2

    for status in ["failed"] * 24 + ["dead"]:
        assert enqueue() == ids
        assert [run.job.status for run in run_jobs(raise_errors=False)] == [status, status]
        advance("1 hour")

    assert seen.count((0, Parcel(1))) == seen.count((7, Parcel(1))) == 25
    assert set(enqueue()).isdisjoint(ids)
