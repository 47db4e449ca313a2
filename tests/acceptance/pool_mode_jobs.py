"""A job that queries a database outside a transaction."""

from __future__ import annotations

from django.contrib.auth.models import User

from django_pgjobs import job


@job(max_attempts=1)
def count_users(alias: str = "default") -> int:
    return User.objects.using(alias).count()
