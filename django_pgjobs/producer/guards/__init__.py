"""What an enqueue checks or warns about: quotas, privileges, secrets and common mistakes."""
