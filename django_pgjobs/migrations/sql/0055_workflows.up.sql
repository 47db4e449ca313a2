-- 0055_workflows: three facts about a step, messages to dead jobs, the order of dict keys, who uses the database, and what a pause covers.
--
-- It also brings the rows of old releases into the shapes that 0.15 writes, and drops what only 0.14.4 needed.
--
-- Locks: ACCESS EXCLUSIVE on pgjobs_steps, pgjobs_messages, job_cursors, cron_schedules, pgjobs_origin, pgjobs_job_pauses,
-- pgjobs_form_posts and pgjobs_declarations. It reads pgjobs_messages once. Before it takes those locks, it reads jobs_active,
-- and the dead and cancelled jobs.

-- Up to 0.6, only the message said why a job was cancelled.
UPDATE jobs_completed
SET end_reason = CASE
        WHEN right(error_message, 15) = 'Data is erased.' THEN 'erased'
        WHEN fingerprint = 'expired' THEN 'expired'
        WHEN fingerprint = 'unneeded' AND starts_with(error_message, 'Superseded by ') THEN 'superseded'
        WHEN fingerprint = 'unneeded' THEN 'unneeded'
        ELSE 'parent_failed'
    END,
    cause_id = CASE
        WHEN fingerprint = 'unneeded' OR error_class = 'django_pgjobs.exceptions.DependencyNotMet'
            THEN substring(error_message, '[0-9]{1,18}')::bigint
    END,
    cause_gate = CASE WHEN fingerprint = 'expired' THEN nullif(rtrim(split_part(error_message, ' It was held by ', 2), '.'), '') END
WHERE status = 'cancelled'
    AND end_reason IS NULL
    AND (
        fingerprint IN ('expired', 'unneeded')
        OR error_class = 'django_pgjobs.exceptions.DependencyNotMet'
        OR right(error_message, 15) = 'Data is erased.'
    );

-- Up to 0.10, a schedule's job lacked its time zone.
UPDATE jobs_active AS job
SET meta = job.meta || jsonb_build_object('timezone', schedule.timezone)
FROM cron_schedules AS schedule
WHERE job.meta ->> 'schedule' = schedule.name AND job.tenant_id = schedule.tenant_id AND job.meta -> 'timezone' IS NULL;

UPDATE jobs_completed AS job
SET meta = job.meta || jsonb_build_object('timezone', schedule.timezone)
FROM cron_schedules AS schedule
WHERE job.status > 'completed'
    AND job.meta ->> 'schedule' = schedule.name AND job.tenant_id = schedule.tenant_id AND job.meta -> 'timezone' IS NULL;

-- Up to 0.13, the step whose error had ended a job wasn't marked. It is the last that failed, if it has the job's error.
UPDATE pgjobs_steps AS step
SET fatal_claim = job.claims
FROM jobs_completed AS job
CROSS JOIN LATERAL (
    SELECT failed.name FROM pgjobs_steps AS failed
    WHERE failed.job_id = job.id AND failed.error IS NOT NULL
    ORDER BY failed.finished_at DESC
    LIMIT 1
) AS last
WHERE job.status = 'dead'
    AND job.end_reason IS DISTINCT FROM 'out_of_attempts'
    AND (step.job_id, step.name) = (job.id, last.name)
    AND step.result IS NOT NULL
    AND step.fatal_claim IS NULL
    AND substring(step.error, '"classes": ?\["([^"]*)"') = job.error_class;

-- Up to 0.14.4, a redrive could have its filter among its options.
UPDATE bulk_acts SET wanted = options -> 'filter', options = options - 'filter' WHERE options -> 'filter' IS NOT NULL;

DROP TRIGGER IF EXISTS pgjobs_declarations_replaced ON pgjobs_declarations;
-- Nothing calls end_of_job and time_ago either. They stay for a rollback, because the script of 0.15's pgjobs_roles names them.
DROP FUNCTION IF EXISTS pgjobs_declaration_replaced();

ALTER TABLE pgjobs_steps ADD COLUMN is_parallel boolean, ADD COLUMN saw_cancellation boolean, ADD COLUMN unsuccessful jsonb;

ALTER TABLE pgjobs_messages ADD COLUMN is_sent_to_dead boolean;
CREATE INDEX pgjobs_messages_sent_to_dead ON pgjobs_messages (sent_at) WHERE is_sent_to_dead;

ALTER TABLE job_cursors ADD COLUMN key_order text;
ALTER TABLE cron_schedules ADD COLUMN key_order text;

ALTER TABLE pgjobs_form_posts ADD COLUMN redirect_path text;
ALTER TABLE pgjobs_origin ADD COLUMN clients jsonb;
ALTER TABLE pgjobs_job_pauses ADD COLUMN is_of_former_name boolean;
