"""Write to the database for attempts in flight: their outcomes, leases, progress and output."""
