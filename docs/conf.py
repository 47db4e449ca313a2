"""Sphinx configuration. The pages are plain Markdown, some of it from ``make reference``."""

from __future__ import annotations

import sys
from pathlib import Path

from django_pgjobs import __version__

sys.path.insert(0, str(Path(__file__).resolve().parent / "_extensions"))

project = "django-pgjobs"
author = "django-pgjobs contributors"
release = __version__

extensions = ["myst_parser", "changelog", "llms_txt"]
exclude_patterns = ["_build"]

html_theme = "furo"
html_title = f"django-pgjobs {release}"
html_static_path = ["_static"]
html_css_files = ["tables.css"]
html_js_files = ["sidebar.js"]
html_search_scorer = str(Path(__file__).parent / "_extensions" / "search_scorer.js")

myst_heading_anchors = 4
