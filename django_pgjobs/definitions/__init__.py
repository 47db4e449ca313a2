"""What a job is, apart from any process: its options, arguments, context, steps and schedules.

``producer`` enqueues jobs by these definitions, and ``worker`` runs them.
"""
