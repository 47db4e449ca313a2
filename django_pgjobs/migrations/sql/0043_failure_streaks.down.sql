-- Reverses 0043_failure_streaks.

ALTER TABLE breakers DROP COLUMN streak, DROP COLUMN failing_since;
