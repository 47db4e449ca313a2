"""Who may do what to which jobs, and the record of what they did."""
