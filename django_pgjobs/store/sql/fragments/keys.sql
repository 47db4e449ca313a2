-- Who holds a unique key, and whose arguments are the latest. None of these takes a lock.
-- docs/internals/gates.md explains where a key is stored.

-- has_progress(job): whether a job would resume from a checkpoint or steps, which belong to its arguments.
((SELECT saved.job_id FROM job_cursors AS saved WHERE saved.job_id = @job.id) IS NOT NULL)

-- has_message(job): whether a job was sent a message, such as an approval, which was meant for its arguments.
((SELECT sent.job_id FROM pgjobs_messages AS sent WHERE sent.job_id = @job.id LIMIT 1) IS NOT NULL)

-- has_started(job): whether it is too late to change a job's arguments. A redrive clears started_at.
(@job.started_at IS NOT NULL OR @has_progress(@job) OR @has_message(@job))

-- key_of(job): the key that a job was enqueued with, whether or not it has it in the unique index.
coalesce(@job.meta ->> 'shared_key', @job.idempotency_key, @job.meta ->> 'former_key', @job.meta ->> 'expired_key')

-- has_key(job): whether a job has a unique key. A debounced job stores only its key's gate.
(coalesce(@key_of(@job), @job.meta ->> 'key_gate') IS NOT NULL)

-- key_gate(tenant, name, key): the gate of the jobs that share a key, as in store.enqueue.key_gate.
(@KEY_GATE || @tenant || '/'
    || substr(encode(sha256(convert_to(@name, 'UTF8') || decode('00', 'hex') || convert_to(@key, 'UTF8')), 'hex'), 1, 32))

-- superseded_gate(): gate_names.SUPERSEDED.
(@KEY_GATE || 'superseded')

-- names_of(name, aliases): an array of all names of a job, the current one first. See producer.keys.former_names.job_aliases_json.
coalesce(nullif(ARRAY(SELECT jsonb_array_elements_text(@aliases -> @name)), '{}'), ARRAY[@name])

-- index_entry(tenant, name, key): the `id` and `meta` of the job that has a key in the unique index, and whether it `is_expired`.
(
    SELECT one.id, one.meta, @is_too_late(one, statement_timestamp()) AS is_expired
    FROM jobs_active AS one
    WHERE one.tenant_id = @tenant AND one.job_name = @name AND one.idempotency_key = @key
    LIMIT 1
)

-- indexed_holder(tenant, name, key): the `id` and `meta` of that job, unless it has expired.
-- Unless the key is shared, this is its unfinished_holder, and much cheaper to plan.
(SELECT entry.id, entry.meta FROM @index_entry(@tenant, @name, @key) AS entry WHERE NOT entry.is_expired)

-- unfinished_holder(tenant, name, key): the id of the unfinished job that a duplicate enqueue returns, or null.
-- A job that shares the key outside the unique index doesn't count while it is uncertain that it will run. If there are
-- several jobs, this prefers the newest without parents, then the newest with parents, then a superseded one.
(
    SELECT coalesce(
        max(holder.id) FILTER (WHERE holder.meta -> 'former_key' IS NULL AND coalesce(holder.idempotency_key, @key) = @key),
        max(holder.id) FILTER (WHERE holder.meta -> 'former_key' IS NULL),
        max(holder.id)
    ) AS id
    FROM (
        SELECT indexed.id FROM @index_entry(@tenant, @name, @key) AS indexed
        UNION ALL
        SELECT one.job_id FROM job_places AS one WHERE one.gate = @key_gate(@tenant, @name, @key)
    ) AS twin
    CROSS JOIN LATERAL (
        SELECT one.id, one.idempotency_key, one.held_by, one.meta
        FROM jobs_active AS one
        WHERE one.id = twin.id AND NOT @is_too_late(one, statement_timestamp())
        LIMIT 1
    ) AS holder
    WHERE holder.idempotency_key = @key
        OR NOT @is_parent_gate(holder.held_by) AND holder.held_by IS DISTINCT FROM @superseded_gate()
    HAVING count(*) > 0
)

-- predecessor_of(job): the id of the job that was being cancelled when this one was enqueued with its key, or null.
(@job.meta ->> 'predecessor')::bigint

-- is_standing_by(job): whether a job waits for its predecessor, whose outcome decides if the job is needed.
((@job.meta ? 'predecessor' AND @is_parent_gate(@job.held_by)) IS TRUE)

-- has_running_predecessor(job): whether a job's predecessor is unfinished. If this job ends first, it runs no
-- on_failure hook, which could undo the predecessor's work. The predecessor's outcome decides about the hook.
@is_unfinished(@predecessor_of(@job))

-- awaited_hook(job): the id of the unfinished on_failure hook that `job.predecessor_id` has enqueued since, or null.
-- Once a parent is deleted, its outcome is saved in all of its dependencies, so each would look like a hook.
(
    SELECT max(hook.job_id)
    FROM job_dependencies AS own
    JOIN job_dependencies AS hook ON hook.parent_id = own.parent_id AND hook.job_id > own.job_id
    WHERE own.job_id = @job.id
        AND own.parent_id = @job.predecessor_id
        AND own.status IS NULL
        AND @is_hook(hook)
        AND @is_unfinished(hook.job_id)
)

-- hooks_of_key(job): the gate under which job_places lists the on_failure hooks of finished jobs with a row's key.
('hook ' || @gate_of_key(@job))

-- waits_for_hook(job): whether a job that is blocked at a parent's gate waits there for the hook of an earlier job.
-- It has no dependency on that hook. Only a job with a key waits for one, which saves the lookups.
(
    @has_key(@job)
    AND NOT EXISTS (
        SELECT FROM job_dependencies AS own WHERE own.job_id = @job.id AND own.parent_id = @parent_of_gate(@job.held_by)
    )
    AND EXISTS (
        SELECT FROM job_dependencies AS hook
        WHERE hook.job_id = @parent_of_gate(@job.held_by) AND hook.wants = 'failure' AND @is_hook(hook)
    )
)

-- standby_with_key(tenant, name, key, gate): the id of the newest job with a key that is_standing_by, or null.
(
    SELECT max(twin.id)
    FROM pgjobs_jobs_with_key(@tenant, @name, @key, @gate) AS twin
    WHERE (SELECT @is_standing_by(one) FROM jobs_active AS one WHERE one.id = twin.id)
)

-- may_be_outgoing(id): whether an enqueue that has found this job has to ask read_outgoing and find_doomed about it.
((SELECT found.cancel_requested OR @is_parent_gate(found.held_by) FROM jobs_active AS found WHERE found.id = @id) IS TRUE)

-- has_forfeited(job): whether a job must not run, because an enqueue took its key while it was doomed: see find_doomed.
-- A redrive returns the key, which voids the mark.
((@job.meta ?& ARRAY['forfeited', 'expired_key']) IS TRUE)

-- former_holder(key, gate): the `id` and `meta` of the job that has yielded a key in the unique index, while it is running.
(
    SELECT one.id, one.meta
    FROM job_places AS sharer
    CROSS JOIN LATERAL (
        SELECT jobs_active.id, jobs_active.meta
        FROM jobs_active
        WHERE jobs_active.id = sharer.job_id AND jobs_active.cancel_requested AND jobs_active.meta ->> 'expired_key' = @key
        LIMIT 1
    ) AS one
    WHERE sharer.gate = @gate
    LIMIT 1
)

-- throttled_holder(tenant, name, key): the `id` and `meta` of the unfinished job that an enqueue with unique_for returns.
(
    SELECT indexed.id, indexed.meta FROM @indexed_holder(@tenant, @name, @key) AS indexed
    UNION ALL
    SELECT former.id, former.meta FROM @former_holder(@key, @key_gate(@tenant, @name, @key)) AS former
    LIMIT 1
)

-- key_period(tenant, name, key): the row of job_keys for a key, unless its period is over.
(
    SELECT kept.job_id, kept.taken_at
    FROM job_keys AS kept
    WHERE kept.tenant_id = @tenant
        AND kept.job_name = @name
        AND kept.idempotency_key = @key
        AND kept.expires_at > statement_timestamp()
    LIMIT 1
)

-- keeps_key(id, since): whether a job that has finished since then holds its key for the rest of its unique_for.
(SELECT ended.status = 'completed' FROM jobs_completed AS ended WHERE ended.id = @id AND ended.completed_at >= @since LIMIT 1)

-- finished_holder(tenant, name, key, since): the id of the job that has finished since then and holds a key, or null.
(SELECT period.job_id FROM @key_period(@tenant, @name, @key) AS period WHERE @keeps_key(period.job_id, @since))

-- key_holder(tenant, name, key): the id of the job that keeps an existing job from taking a key, or null.
-- An expired job counts too, because only an enqueue may take the key from one.
coalesce(
    @unfinished_holder(@tenant, @name, @key),
    (SELECT entry.id FROM @index_entry(@tenant, @name, @key) AS entry),
    @finished_holder(@tenant, @name, @key, '-infinity')
)

-- is_debounced(job): whether a job was enqueued with debounce.
coalesce(starts_with(@job.meta ->> 'key_gate', @DEBOUNCE_GATE), false)

-- gate_of_key(job): the key_gate of a row.
coalesce(@job.meta ->> 'key_gate', @key_gate(@job.tenant_id, @job.job_name, @key_of(@job)))

-- successor_of(job): the id of the job whose arguments have superseded those of this one, or null.
-- The successor is recorded in job_keys under the key's gate, with the time of its replace or, with
-- debounce, of its start.
-- For a replace of several jobs, see store.keys.unique_keys.keep_latest.
(
    SELECT latest.job_id
    FROM (
        SELECT kept.job_id, kept.taken_at
        FROM job_keys AS kept
        WHERE kept.tenant_id = @job.tenant_id
            AND kept.job_name = @job.job_name
            AND kept.idempotency_key = ANY (ARRAY[@gate_of_key(@job), @gate_of_key(@job) || ' all', @gate_of_key(@job) || ' ' || @job.id])
            AND @unindexed(kept.expires_at > statement_timestamp())
        ORDER BY kept.taken_at DESC, kept.job_id = @job.id DESC, kept.job_id DESC
        LIMIT 1
    ) AS latest
    WHERE latest.job_id <> @job.id
        AND CASE
            WHEN @job.meta ? 'former_key' THEN true
            -- A debounced job's arguments can change until it starts or gets a message.
            WHEN @is_debounced(@job) AND @job.generation = 0
                THEN (latest.taken_at, latest.job_id) > (coalesce(@job.started_at, @job.created_at), @job.id)
                    OR latest.job_id > @job.id AND @has_message(@job)
            ELSE (latest.taken_at, latest.job_id) > (@job.created_at, @job.id)
        END
)

-- is_superseded(job): whether a job must not start another attempt.
((@job.meta ? 'former_key') IS TRUE OR @successor_of(@job) IS NOT NULL)

-- readable_key_columns(): what is_superseded needs of jobs_active, for a job that isn't debounced.
-- A producer may not read `generation`, which only matters for debounced jobs.
(
    SELECT jobs_active.id, jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key, jobs_active.meta,
        jobs_active.created_at, jobs_active.started_at, 1 AS generation
)

-- replacement_of(job): the successor that `replace` has given a job, or null. A job without a key costs no lookup.
CASE WHEN @key_of(@job) IS NOT NULL AND NOT @is_debounced(@job) THEN @successor_of(@job) END

-- next_runs(job): the `id` of each unfinished next run of a job. A superseded job's only possible next
-- run is its successor.
(
    SELECT candidate.id
    FROM (
        SELECT sharer.job_id FROM job_places AS sharer
        -- With `=`, the planner would read the whole table for each job if one gate has all rows.
        WHERE sharer.gate BETWEEN @gate_of_key(@job) AND @gate_of_key(@job) AND NOT @is_superseded(@job)
        UNION ALL
        SELECT @successor_of(@job)
    ) AS candidate (id)
    WHERE @has_key(@job) AND (SELECT later.meta ->> 'previous_run' FROM jobs_active AS later WHERE later.id = candidate.id) = @job.id::text
)

-- time_note(seconds): the meta entry `reruns` that stores a job's original time, as in Streak.enqueued_for. Null without a time.
nullif(jsonb_strip_nulls(jsonb_build_object('enqueued_for', @seconds)), '{}')

-- keeping_time(job, meta): `meta` plus the job's scheduled_at, for a statement that overwrites that column. If the handler's
-- save() enqueues the job for that time again, it must not run twice. An existing entry `reruns` wins, so this only affects
-- jobs that were enqueued from SQL or by an older release.
nullif(
    CASE
        WHEN @job.claims <= 1 AND @job.scheduled_at <> @job.created_at AND @has_key(@job)
        THEN jsonb_build_object('reruns', @time_note(extract(epoch FROM @job.scheduled_at)))
        ELSE '{}'
    END || coalesce(@meta, '{}'),
    CASE WHEN @job.meta IS NULL THEN '{}'::jsonb END
)

-- needs_handover(job): whether a superseded job has had its last attempt. Only cancel_superseded may end it.
(@job.held_by IS NOT DISTINCT FROM @superseded_gate()
    OR @job.status <> 'running' AND @job.started_at IS NOT NULL AND @is_superseded(@job))

-- keep_successors(deleted, is_sharer): save the outcomes of deleted jobs that have superseded unfinished ones.
-- hand_over_dependents needs them. Each is stored under the negated id of the superseded job, which no batch has.
-- The superseded job is running, blocked at the superseded gate, or debounced. `is_sharer` is a condition that selects
-- the rows of job_places in which to look for debounced ones.
INSERT INTO pgjobs_batch_outcomes (batch_id, job_id, status, fingerprint, job_name, result)
SELECT -outdated.id, successor.id, successor.status, successor.fingerprint, successor.job_name, successor.result
FROM (
    SELECT suspect.id, (
        SELECT @successor_of(job) FROM jobs_active AS job WHERE job.id = suspect.id AND @gate_of_key(job) IS NOT NULL
    ) AS successor_id
    FROM @few(ARRAY(
        SELECT running.id FROM jobs_active AS running WHERE @is_running(running)
        UNION ALL
        SELECT held.id FROM jobs_active AS held WHERE held.held_by = @superseded_gate()
        UNION ALL
        SELECT job_places.job_id FROM job_places WHERE @is_sharer
    )) AS suspect (id)
    OFFSET 0
) AS outdated
JOIN @deleted AS successor ON successor.id = outdated.successor_id
ON CONFLICT (batch_id, job_id) DO NOTHING

-- marker_slots(): each `slot` in which a transaction can mark a key as shared: see share_keys.
generate_series(0, 15) AS slot

-- redriven_key(job): the key that a row of jobs_completed gets in the unique index when it is redriven.
coalesce(@job.idempotency_key, @job.meta ->> 'expired_key', @key_of(@job))

-- contested_key(job): the key by which the jobs of one redrive conflict. Of those that share it, only
-- the first is redriven.
CASE WHEN @job.started_at IS NULL THEN @redriven_key(@job) ELSE @key_of(@job) END

-- redrive_conflict(job, aliases): the id of the job that keeps a row of jobs_completed from being redriven, or null.
-- A job with parents that never started only conflicts with one that has the same parents, as in an enqueue.
CASE WHEN @job.idempotency_key IS NOT NULL OR @job.meta IS NOT NULL THEN coalesce(
    @successor_of(@job),
    (
        SELECT max(coalesce(
            @key_holder(@job.tenant_id, known.name, @redriven_key(@job)),
            CASE WHEN @job.started_at IS NOT NULL THEN @unfinished_holder(@job.tenant_id, known.name, (@job.meta ->> 'shared_key')) END
        ))
        FROM @few(@names_of(@job.job_name, @aliases)) AS known (name)
    )
) END
