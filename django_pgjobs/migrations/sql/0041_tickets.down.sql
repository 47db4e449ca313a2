-- Reverses 0041_tickets.

DROP TABLE pgjobs_tickets;
