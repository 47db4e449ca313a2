"""Chains and chords with ``acks_late``, while workers are killed: ``make celery-kills``."""
