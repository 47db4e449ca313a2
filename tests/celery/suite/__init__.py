"""Celery's own integration tests, unedited: ``make integration NAME=celery-suite``."""
