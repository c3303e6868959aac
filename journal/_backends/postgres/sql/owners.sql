-- Changes outside a batch: heartbeats, the review of lost history, and the removal of expired bookkeeping rows.

-- PostgreSQL has this function only from version 18.
CREATE FUNCTION :schema.crc32(data bytea) RETURNS bigint LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    crc bigint := x'ffffffff'::bigint;
BEGIN
    FOR i IN 0..bit_length(data) - 1 LOOP
        crc := (crc >> 1) # (x'edb88320'::bigint * ((crc # get_bit(data, i)) & 1));
    END LOOP;
    RETURN crc # x'ffffffff'::bigint;
END $$;

-- Append a GapRecord if the log still ends at head. _backends/gaps.py explains the choice of its last position.
CREATE FUNCTION :schema.append_gap(head bigint, backup_head bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    now bigint := :schema.clock();
    microseconds bigint := now / 1000;
    lowest bigint := greatest(head, 1e15);
    last bigint := CASE WHEN lowest < microseconds AND microseconds < 8e15 THEN microseconds
        ELSE lowest + (1::bigint << 32) + mod(microseconds, 1::bigint << 40) END;
    gap bytea := E'\\x9516'::bytea  -- an array of five items, and the tag
        || :schema.pack(head + 1) || :schema.pack(last) || :schema.pack(now) || :schema.pack(backup_head);
    link bytea;
BEGIN
    LOCK :schema.writer_lock IN EXCLUSIVE MODE;
    IF (SELECT position FROM :schema.log ORDER BY position DESC LIMIT 1) > head THEN
        RETURN;
    END IF;
    link := coalesce(
        (SELECT digest FROM :schema.log WHERE position = head),
        (SELECT substr(sha256(textsend(journal_id)), 1, 16) FROM :schema.header));
    INSERT INTO :schema.log (position, at, checksum, digest, kind, body)
    VALUES (last, now, :schema.crc32(gap), substr(sha256(link || int8send(last) || gap), 1, 16), 'gap', gap);
    INSERT INTO :schema.map VALUES (last, E'\\x6a'::bytea || int8send(last));  -- GAPS
    -- A gap has no receipt, so this makes the handles take the new state as their witness.
    UPDATE :schema.header SET restored_at = greatest(now, restored_at + 1);
END $$;

-- Accept the current lineage. Mark the journal as restored if it may have lost history, or if is_forced.
CREATE FUNCTION :schema.review_history(known :schema.witness, is_forced boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    old :schema.header;
    new :schema.header;
    is_lost boolean;
    head bigint;
BEGIN
    LOCK :schema.writer_lock IN EXCLUSIVE MODE;
    SELECT * INTO STRICT old FROM :schema.header;
    new := :schema.with_lineage(old, known.failover, known.fsync);
    UPDATE :schema.header SET (object_ids, system_id, timeline) = (new.object_ids, new.system_id, new.timeline);
    is_lost := is_forced OR old.object_ids <> new.object_ids OR old.system_id <> new.system_id
        OR (old.timeline <> new.timeline AND known.failover <> 'lossless');
    BEGIN
        PERFORM :schema.checked_state(known);
    EXCEPTION WHEN SQLSTATE 'JR001' THEN
        is_lost := true;
    END;
    IF is_lost THEN
        UPDATE :schema.header SET restored_at = greatest(:schema.clock(), restored_at + 1, known.restored_at + 1);
        head := coalesce((SELECT position FROM :schema.log ORDER BY position DESC LIMIT 1), 0);
        -- A RestoredRow under RESTORED_KEY. d920 starts a string of 32 bytes.
        INSERT INTO :schema.map
        SELECT head, E'\\x01'::bytea || 'restored', :schema.pack_list(3,
            E'\\xd920'::bytea || textsend(replace(gen_random_uuid()::text, '-', ''))
            || :schema.pack(head) || :schema.pack(:schema.clock()))
        ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value;
        PERFORM :schema.append_gap(head, head);
    END IF;
END $$;

-- Delete up to row_count owners that were last seen 30 days ago, with their receipts. Null means all of them.
CREATE FUNCTION :schema.delete_expired_owners(row_count integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    cutoff timestamptz := now() - interval '30 days';
    expired bigint[];
BEGIN
    -- An owner without a row counts as silent, so the row stays for as long as the owner has an open intent. The last
    -- receipt identifies the journal's state, so its owner stays too.
    expired := ARRAY(
        SELECT owner FROM :schema.heartbeats
        WHERE opened_at < cutoff AND greatest(seen_at, ended_at) < cutoff
            AND owner IS DISTINCT FROM (SELECT owner FROM :schema.receipts ORDER BY at DESC LIMIT 1)
            AND owner NOT IN (
                SELECT :schema.to_bigint((:schema.unpack(body))[9])
                FROM :schema.map, LATERAL (SELECT body FROM :schema.log WHERE position = map.position LIMIT 1) AS intent
                WHERE map.key >= E'\\x70' AND map.key < E'\\x71')  -- OPEN
        ORDER BY opened_at LIMIT row_count FOR UPDATE SKIP LOCKED);
    IF cardinality(expired) > 0 THEN
        DELETE FROM :schema.heartbeats WHERE owner = ANY (expired);
        DELETE FROM :schema.receipts WHERE owner = ANY (expired);
        DELETE FROM :schema.reservations WHERE owner = ANY (expired);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION :schema.apply_action(action text, argument jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '2s'
SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    CASE action
    WHEN 'open', 'heartbeat' THEN
        IF action = 'open' THEN
            -- With this lock, a later release that raises the level either finds the owner's row, or makes this fail.
            IF (SELECT level FROM :schema.header FOR SHARE) > (argument -> 'level')::integer THEN
                RAISE 'the journal has a higher level than this release knows' USING ERRCODE = 'JR003';
            END IF;
        END IF;
        INSERT INTO :schema.heartbeats (owner, host, pid, process_start, process_scope, level)
        SELECT owner, host, pid, process_start, process_scope, coalesce(level, 0)
        FROM jsonb_populate_record(CAST(NULL AS :schema.heartbeats), argument)
        ON CONFLICT (owner) DO UPDATE SET seen_at = excluded.seen_at;
        IF action = 'open' THEN
            PERFORM :schema.delete_expired_owners(100);  -- more than this call adds, but few enough to be quick
        END IF;
    WHEN 'close', 'retire' THEN
        -- An owner from another store, or from lost history, has no row.
        INSERT INTO :schema.heartbeats VALUES (argument::bigint, '', 0, 0, '') ON CONFLICT DO NOTHING;
        UPDATE :schema.heartbeats SET ended_at = clock_timestamp() WHERE owner = argument::bigint AND ended_at IS NULL;
        DELETE FROM :schema.receipts WHERE action = 'close' AND owner = argument::bigint
            AND batch < (SELECT batch FROM :schema.receipts WHERE owner = argument::bigint ORDER BY batch DESC LIMIT 1);
    WHEN 'review_history', 'mark_restored' THEN
        PERFORM :schema.review_history(
            jsonb_populate_record(CAST(NULL AS :schema.witness), argument), action = 'mark_restored');
    WHEN 'append_gap' THEN
        PERFORM :schema.append_gap((argument -> 'head')::bigint, (argument -> 'backup_head')::bigint);
    WHEN 'trim' THEN
        PERFORM :schema.delete_expired_owners(NULL::integer);
        DELETE FROM :schema.receipts AS old
        WHERE batch < (SELECT batch FROM :schema.receipts WHERE owner = old.owner ORDER BY batch DESC LIMIT 1);
        DELETE FROM :schema.reservations WHERE expires_at < :schema.clock();
    END CASE;
END $$;

-- Make an idempotent change outside a batch, and return the time.
CREATE PROCEDURE :schema.manage_v6(action text, argument jsonb, OUT now bigint) LANGUAGE plpgsql AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM :schema.apply_action(action, argument), pg_catalog.set_config('synchronous_commit', 'off', true);
    COMMIT AND CHAIN;
    IF action OPERATOR(pg_catalog.<>) 'heartbeat' THEN
        PERFORM :schema.barrier();
        COMMIT;
    END IF;
    now := :schema.clock();
END $$;
