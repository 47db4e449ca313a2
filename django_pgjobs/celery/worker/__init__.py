"""Let Celery's own worker consume jobs.

A bootstep runs one of our workers in threads of Celery's main process. It claims, renews leases
and records outcomes as usual, but its pool passes each job to Celery as a message::

    claimer ──> pool.py ──> Celery's consumer ──> handover.py ──> Celery's pool ──> execution.py
    finisher <──────────────────────────────────────┘  ^──────────── outcome ──────────┘
"""
