-- Reverses 0024_edit_triggers.

DROP FUNCTION pgjobs_schedule_edited() CASCADE;
DROP FUNCTION pgjobs_queue_edited() CASCADE;
DROP FUNCTION pgjobs_quota_edited() CASCADE;
DROP FUNCTION pgjobs_breaker_edited() CASCADE;
