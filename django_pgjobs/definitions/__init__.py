"""What a job declares, and the registry that finds it by name.

``producer`` enqueues jobs by these definitions, and ``worker`` runs them.
"""
