-- 0055_workflows: three facts about a step, messages to dead jobs, the order of dict keys, who uses the database, and what a pause covers.
--
-- Locks: ACCESS EXCLUSIVE on pgjobs_steps, pgjobs_messages, job_cursors, cron_schedules, pgjobs_origin and pgjobs_job_pauses.
-- It reads pgjobs_messages once.

ALTER TABLE pgjobs_steps ADD COLUMN is_parallel boolean, ADD COLUMN saw_cancellation boolean, ADD COLUMN unsuccessful jsonb;

ALTER TABLE pgjobs_messages ADD COLUMN is_sent_to_dead boolean;
CREATE INDEX pgjobs_messages_sent_to_dead ON pgjobs_messages (sent_at) WHERE is_sent_to_dead;

ALTER TABLE job_cursors ADD COLUMN key_order text;
ALTER TABLE cron_schedules ADD COLUMN key_order text;

ALTER TABLE pgjobs_origin ADD COLUMN clients jsonb;
ALTER TABLE pgjobs_job_pauses ADD COLUMN is_of_former_name boolean;
