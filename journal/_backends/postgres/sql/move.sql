-- The steps of a move or restore. They run with the privileges of their caller, which must own the schema.

CREATE TYPE :schema.move_step AS (
    name text, transfer_id text, mark bytea, journal_id text, created_at bigint, failover text, fsync text,
    owners bigint[], after bigint, through bigint, records :schema.log[], puts :schema.map[], earlier bytea
);

CREATE FUNCTION :schema.hash_log_v6(after bigint, through bigint) RETURNS bytea LANGUAGE sql STABLE
SET jit = off SET enable_seqscan = off SET enable_bitmapscan = off
RETURN (
    SELECT sha256(string_agg(int8send(position) || digest || body, '' ORDER BY position))
    FROM :schema.log WHERE position > after AND position <= through);

CREATE FUNCTION :schema.apply_move_step(request jsonb) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '2s'
SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    s :schema.move_step := jsonb_populate_record(CAST(NULL AS :schema.move_step), request);
    move_key bytea := E'\\x01'::bytea || 'move';
    h :schema.header;
BEGIN
    LOCK :schema.writer_lock IN EXCLUSIVE MODE;
    SELECT * INTO STRICT h FROM :schema.header;
    IF s.name NOT IN ('receive', 'seal') AND h.transfer_id IS DISTINCT FROM s.transfer_id THEN
        RAISE 'another process has taken over the copy' USING ERRCODE = 'JR011';
    END IF;

    CASE s.name
    WHEN 'seal' THEN
        -- Unlike a flag, a constraint waits for transactions that have enqueued, and binds those with an old snapshot.
        -- A second seal fails, because the constraints exist.
        ALTER TABLE :schema.map ADD CONSTRAINT journal_was_moved CHECK (key = E'\\x01'::bytea || 'move') NOT VALID;
        ALTER TABLE :schema.log ADD CONSTRAINT journal_was_moved CHECK (false) NOT VALID;
        ALTER TABLE :schema.heartbeats ADD CONSTRAINT journal_was_moved CHECK (false) NOT VALID;
        IF EXISTS (SELECT FROM :schema.heartbeats WHERE ended_at IS NULL AND owner <> ALL (s.owners)) THEN
            RAISE 'another process has opened it' USING ERRCODE = 'JR011';
        END IF;
    WHEN 'receive' THEN
        IF h.transfer_id IS NULL AND NOT EXISTS (SELECT FROM :schema.log) THEN
            LOCK :schema.header;  -- waits for transactions that have enqueued, whose entries clear_rows would delete
        END IF;
        -- Accept an incomplete copy of the same journal, or another journal that is empty.
        IF (h.transfer_id IS NULL OR h.journal_id <> s.journal_id)
            AND (h.journal_id = s.journal_id OR EXISTS (SELECT FROM :schema.log) OR EXISTS (SELECT FROM :schema.map))
        THEN
            RAISE 'the schema contains a journal' USING ERRCODE = 'JR010';
        END IF;
        UPDATE :schema.header SET (journal_id, created_at, transfer_id) = (s.journal_id, s.created_at, s.transfer_id);
    WHEN 'put_log' THEN
        DELETE FROM :schema.log WHERE position > s.after AND position <= s.through;
        INSERT INTO :schema.log SELECT * FROM unnest(s.records);
    WHEN 'clear_rows' THEN
        DELETE FROM :schema.map WHERE key <> move_key;
    WHEN 'put_rows' THEN
        INSERT INTO :schema.map SELECT * FROM unnest(s.puts);
    WHEN 'activate' THEN
        -- The source's owners never write here. Without a row, they would count as silent.
        INSERT INTO :schema.heartbeats (owner, host, pid, process_start, process_scope, ended_at)
        SELECT unnest(s.owners), '', 0, 0, '', now();
        PERFORM setval(':schema.outbox_ids', max(:schema.to_bigint(substr(key, 2))))
        FROM :schema.map WHERE key >= E'\\x0f' AND key < E'\\x12';  -- UNCHECKED, OUTBOX and REFUSED
        h := :schema.with_lineage(h, s.failover, s.fsync);
        UPDATE :schema.header
        SET (transfer_id, object_ids, system_id, timeline) = (NULL, h.object_ids, h.system_id, h.timeline);
    END CASE;
    -- A token that was revoked must neither return nor activate the copy, because its source may be in use again.
    IF s.name IN ('receive', 'activate') AND s.earlier IS DISTINCT FROM (SELECT value FROM :schema.map WHERE key = move_key)
    THEN
        RAISE 'another move has changed it' USING ERRCODE = 'JR011';
    END IF;
    INSERT INTO :schema.map SELECT 0, move_key, s.mark WHERE s.mark IS NOT NULL
    ON CONFLICT (key) DO UPDATE SET value = excluded.value;
END $$;

CREATE PROCEDURE :schema.move_v6(request jsonb) LANGUAGE plpgsql AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM :schema.apply_move_step(request), :schema.barrier();
    COMMIT;
END $$;
