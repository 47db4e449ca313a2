"""The site's app, which has the table of the benchmarks but none of their jobs."""

from __future__ import annotations

from django.apps import AppConfig


class ShopConfig(AppConfig):
    """Installed instead of ``benchmarks``, whose jobs would give only our worker idle pools."""

    name = "benchmarks.peers.adapters.shop"
    label = "benchmarks"
