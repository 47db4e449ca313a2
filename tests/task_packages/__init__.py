"""Published packages that use Django's tasks: ``make integration NAME=task-packages``."""
