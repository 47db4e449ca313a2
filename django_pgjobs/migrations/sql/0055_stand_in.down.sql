-- Reverses 0055_stand_in.

DROP TABLE pgjobs_maintenance;
