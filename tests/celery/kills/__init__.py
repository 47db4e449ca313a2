"""The effects of tasks after errors, crashes and deploys: ``make search NAME=celery-kills``."""
