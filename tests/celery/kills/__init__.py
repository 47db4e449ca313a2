"""The effects of tasks after errors, crashes and deploys: ``make celery-kills``."""
