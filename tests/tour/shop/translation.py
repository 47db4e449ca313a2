from __future__ import annotations

from modeltranslation.translator import translator

from .models import Category

translator.register(Category, fields=["name"])
