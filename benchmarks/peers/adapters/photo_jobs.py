"""The jobs of ``memory``, declared for the queue in ``BENCHMARK_PEER``."""

from __future__ import annotations

import os
from pathlib import Path

from PIL import Image, ImageOps

from ..probe import VARIABLE
from .django_settings import peer

if peer == "django-pgjobs":
    from django_pgjobs import job as declare
elif peer == "procrastinate":
    from procrastinate.contrib.django import app

    declare = app.task
else:
    from django.tasks import task as declare

_FINISHED = Path(os.environ[VARIABLE])
_PHOTO = _FINISHED.with_suffix(".jpg")

#: The EXIF tag and value of a photo that was taken upright.
_ORIENTATION = 274
_ROTATED = 6


def take_photo() -> None:
    """Write a JPEG of 12 megapixels."""
    exif = Image.Exif()
    exif[_ORIENTATION] = _ROTATED
    Image.effect_noise((4000, 3000), 30).convert("RGB").save(_PHOTO, exif=exif)


@declare
def thumbnail() -> None:
    """Rotate and shrink the photo."""
    with Image.open(_PHOTO) as photo:
        ImageOps.exif_transpose(photo).thumbnail((400, 400))
    _note("thumbnail")


@declare
def mail() -> None:
    """Stand in for a short job that a user is waiting for."""
    _note("mail")


def _note(name: str) -> None:
    with _FINISHED.open("a") as file:
        file.write(f"{name}\n")
