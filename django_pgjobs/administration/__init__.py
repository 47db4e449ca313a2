"""Operator actions as the admin and commands perform them: with permissions and the audit log.

``operations`` is their public Python API, and ``admin`` their web pages. Neither changes a job
except through this package.
"""
