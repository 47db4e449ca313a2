"""The models of the places in ``job_data.py``."""

from __future__ import annotations

from typing import Any

from django.apps import apps

from ...job_data import Place


def model_of(place: Place) -> type[Any]:
    """Return the model of a place's table."""
    models = apps.get_app_config("django_pgjobs").get_models()
    return next(one for one in models if one._meta.db_table == place.table and not one._meta.proxy)
