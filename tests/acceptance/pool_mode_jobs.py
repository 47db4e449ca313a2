"""Jobs that need no transaction."""

from __future__ import annotations

from django.contrib.auth.models import Group, User

from django_pgjobs import job


@job(max_attempts=1)
def count_users(alias: str = "default") -> int:
    return User.objects.using(alias).count()


@job(max_attempts=2, backoff=0)
def add_group() -> None:
    Group.objects.get_or_create(name="needs a transaction")


@job(tenant_by="company")
def bill(company: int) -> None: ...
