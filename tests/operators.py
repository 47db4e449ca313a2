"""Values for ``OPERATOR_TENANTS``."""

from __future__ import annotations


def only_tenant_7(user):
    return [7]
