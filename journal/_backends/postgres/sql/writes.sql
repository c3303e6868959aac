-- Commits. The server checks guards, assigns positions and sequences, and extends the hash chain. Clients decide
-- the rest.
--
-- The writes of a batch are numbered from 0. Their parts are sent in shared arrays, each part with the number of its
-- write, so that a few statements handle all writes. The value "statuses" has one letter for each write:
--
--   a  applied
--   c  conflict: a guard does not match
--   r  retry: the client must decide again
--   e  ended: the owner was retired, and may start no new work

CREATE TYPE :schema.new_record AS (
    write integer,
    counter integer,  -- for an event, the index of the change that counts its stream's events; otherwise 0
    at bigint, checksum bigint, kind text, phase text, stream bytea, key bytea, body bytea,
    chained bytea  -- the bytes that the hash chain covers, if they differ from body
);

-- A run of writes in which none checks or changes a row that an earlier one changes.
CREATE TYPE :schema.stage AS (
    -- The distinct guards.
    guard_keys bytea[],
    guard_positions bigint[],
    -- Write guard_writes[i] has the guard with the index guard_indexes[i].
    guard_writes integer[],
    guard_indexes integer[],
    records :schema.new_record[],
    -- The changes of rows. A row's position is the head after the given number of the stage's records. With the number
    -- -1, the row is deleted. The first counter_count changes are the counters, which apply_stage completes.
    change_writes integer[],
    change_keys bytea[],
    change_values bytea[],
    change_records integer[],
    counter_count integer,
    -- The last tagged_count changes are the rows of tagged events. apply_stage adds each one's position to its key.
    tagged_count integer  -- null instead of 0
);

-- A query that a decision relied on, and the SHA-256 hash of its result.
CREATE TYPE :schema.read AS (write integer, query :schema.query, digest bytea);

-- Keys to reserve if a write has to be tried again.
CREATE TYPE :schema.wanted_range AS (write integer, low bytea, high bytea);

-- The rewrites of a batch's last write: the records to replace, those to delete, and the index rows to put.
CREATE TYPE :schema.rewrites AS (records :schema.log[], removed bigint[], rows :schema.map[]);

-- The fields from reads to reserve_for are null if they are empty.
CREATE TYPE :schema.batch AS (
    owner bigint,
    number bigint,
    write_count integer,
    stages :schema.stage[],
    new_work integer[],  -- the writes that a retired owner may not make
    reads :schema.read[],
    rewrites :schema.rewrites,
    wanted :schema.wanted_range[],
    reserve_for bigint,
    -- The writes that change something. If this is not null, the batch is first checked without the lock, in case they
    -- are all rejected. It is always null while an earlier request can still arrive.
    unlocked_if_rejected integer[],
    notice text  -- the kinds of the notice to send if the log grows, or null
);

-- The fields of the type response, and the head of the log if the batch has appended records.
CREATE TYPE :schema.batch_response AS (reply bytea, needs_barrier boolean, new_head bigint);

-- Give a status to those of the listed writes that have not been rejected yet.
CREATE FUNCTION :schema.reject(statuses bytea, status text, writes integer[]) RETURNS bytea
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    write integer;
BEGIN
    FOREACH write IN ARRAY writes LOOP
        IF get_byte(statuses, write) = ascii('a') THEN
            statuses := set_byte(statuses, write, ascii(status));
        END IF;
    END LOOP;
    RETURN statuses;
END $$;

-- Return what each guard must equal: the position of its row or, for a negative guard, -1 minus a stream's sequence.
CREATE FUNCTION :schema.positions_of(keys bytea[], guards bigint[]) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT coalesce(
            (SELECT CASE WHEN guard >= 0 THEN position ELSE -1 - :schema.to_bigint(value) END
                FROM :schema.map WHERE key = wanted),
            CASE WHEN guard >= 0 THEN 0 ELSE -1 END)
        FROM (SELECT unnest(keys), unnest(guards)) AS given (wanted, guard));
END $$;

-- Reject the writes that have a read whose result has changed.
CREATE FUNCTION :schema.check_reads(b :schema.batch, statuses bytea) RETURNS bytea LANGUAGE plpgsql STABLE AS $$
DECLARE
    read :schema.read;
BEGIN
    FOREACH read IN ARRAY b.reads LOOP
        IF sha256(:schema.run_query(read.query)) <> read.digest THEN
            statuses := :schema.reject(statuses, 'r'::text, ARRAY[read.write]);
        END IF;
    END LOOP;
    RETURN statuses;
END $$;

-- Reject the writes of a stage whose guards do not match. If a write conflicts, also return the rows of its guards.
CREATE FUNCTION :schema.check_guards(s :schema.stage, INOUT statuses bytea, OUT rows bytea)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    actual bigint[] := :schema.positions_of(s.guard_keys, s.guard_positions);
BEGIN
    IF actual = s.guard_positions AND position('c' IN statuses) = 0 THEN
        rows := E'\\x90';
        RETURN;
    END IF;
    DECLARE
        -- An element of a variable is much cheaper to get than an element of a field.
        keys bytea[] := s.guard_keys;
        expected bigint[] := s.guard_positions;
        writes integer[] := s.guard_writes;
        indexes integer[] := s.guard_indexes;
        wanted bytea[];
        failed bytea[] := '{}';
    BEGIN
        FOR i IN 1..cardinality(writes) LOOP
            IF actual[indexes[i]] <> expected[indexes[i]] AND get_byte(statuses, writes[i]) = ascii('a') THEN
                statuses := set_byte(statuses, writes[i], ascii('c'));
            END IF;
        END LOOP;
        FOR i IN 1..cardinality(writes) LOOP
            IF get_byte(statuses, writes[i]) = ascii('c') THEN
                wanted := array_append(wanted, keys[indexes[i]]);
                IF actual[indexes[i]] <> expected[indexes[i]] THEN
                    failed := array_append(failed, keys[indexes[i]]);
                END IF;
            END IF;
        END LOOP;
        rows := :schema.get_outlines(wanted, failed);
    END;
END $$;

-- The result of a batch is [head before it, statuses, stages]. That of a stage is [conflicting rows, counts before it].
CREATE FUNCTION :schema.pack_batch(b :schema.batch, head bigint, statuses bytea, stages bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE
RETURN E'\\x93'::bytea || :schema.pack(head) || :schema.pack(statuses)
    || :schema.pack_list(cardinality((b).stages), stages);

-- Answer a batch from one snapshot if it changes nothing. Otherwise return null.
CREATE FUNCTION :schema.answer_without_lock(known :schema.witness, b :schema.batch, statuses bytea)
RETURNS :schema.response LANGUAGE plpgsql STABLE AS $$
DECLARE
    s :schema.stage := b.stages[1];
    first_guards integer := cardinality(array_positions(s.guard_writes, 0));
    checked record;
    results bytea := '';
    write integer;
    state :schema.witness;
BEGIN
    -- Usually the first write shows that the lock is needed.
    IF b.unlocked_if_rejected[1] = 0
        AND :schema.positions_of(s.guard_keys[:first_guards], s.guard_positions[:first_guards])
            = s.guard_positions[:first_guards]
    THEN
        RETURN NULL;
    END IF;
    IF b.reads IS NOT NULL THEN
        statuses := :schema.check_reads(b, statuses);
    END IF;
    FOREACH s IN ARRAY b.stages LOOP
        checked := :schema.check_guards(s, statuses);
        statuses := checked.statuses;
        results := results || E'\\x92'::bytea || checked.rows || E'\\x90'::bytea;
    END LOOP;
    FOREACH write IN ARRAY b.unlocked_if_rejected LOOP
        IF get_byte(statuses, write) = ascii('a') THEN
            RETURN NULL;
        END IF;
    END LOOP;
    state := :schema.checked_state(known);
    IF state.restored_at <> known.restored_at THEN
        RETURN NULL;
    END IF;
    RETURN (:schema.pack_reply(state, :schema.pack_batch(b, state.head, statuses, results)), NOT state *= known);
END $$;

-- Return the writes that change a key which was reserved before their owner's own reservation.
CREATE FUNCTION :schema.yielding_writes(b :schema.batch, now bigint) RETURNS integer[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT change.write
        FROM :schema.reservations, unnest(ranges) AS reserved, unnest(b.stages) AS s, LATERAL (
            SELECT * FROM unnest(s.change_writes, s.change_keys)
            UNION ALL SELECT write, s.change_keys[counter] FROM unnest(s.records) WHERE counter > 0
        ) AS change (write, key)
        WHERE expires_at > now AND change.key >= reserved.low AND change.key < reserved.high
            AND queued_at < coalesce((SELECT queued_at FROM :schema.reservations WHERE owner = b.owner), now));
END $$;

-- Reserve the keys of the writes that have to be tried again. If there are none, end the owner's reservation.
CREATE FUNCTION :schema.reserve(b :schema.batch, statuses bytea, now bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted :schema.key_range[] := ARRAY(
        SELECT CAST((low, high) AS :schema.key_range) FROM unnest(b.wanted)
        WHERE get_byte(statuses, write) = ascii('r'));
BEGIN
    IF cardinality(wanted) > 0 THEN
        INSERT INTO :schema.reservations VALUES (b.owner, now, :schema.clock() + b.reserve_for, wanted)
        ON CONFLICT (owner) DO UPDATE SET expires_at = excluded.expires_at, ranges = excluded.ranges;
    ELSE
        DELETE FROM :schema.reservations WHERE owner = b.owner;
    END IF;
END $$;

-- Apply the writes of a stage that were not rejected. head and link are the last position and its digest.
CREATE FUNCTION :schema.apply_stage(
    s :schema.stage, statuses bytea, INOUT head bigint, INOUT link bytea, OUT packed_counts bytea
) LANGUAGE plpgsql AS $$
DECLARE
    change_writes integer[] := s.change_writes;
    change_keys bytea[] := s.change_keys;
    change_values bytea[] := s.change_values;
    change_records integer[] := s.change_records;
    counts bigint[];
    r :schema.new_record;
    n integer := 0;
    -- These are indexed by the number of a record.
    heads bigint[];
    sequences bigint[];
    links bytea[];
BEGIN
    packed_counts := :schema.pack_list(s.counter_count, ''::bytea);
    FOR i IN 1..s.counter_count LOOP
        counts[i] := coalesce((SELECT :schema.to_bigint(value) FROM :schema.map WHERE key = change_keys[i]), 0);
        packed_counts := packed_counts || :schema.pack(counts[i]);
    END LOOP;

    heads[0] := head;
    FOREACH r IN ARRAY s.records LOOP
        n := n + 1;
        IF get_byte(statuses, r.write) = ascii('a') THEN
            head := head + 1;
            IF r.counter = 0 THEN
                link := substr(sha256(link || int8send(head) || r.body), 1, 16);
            ELSE
                counts[r.counter] := counts[r.counter] + 1;
                sequences[n] := counts[r.counter];
                link := substr(sha256(link || int8send(head) || int8send(sequences[n]) || r.chained), 1, 16);
                change_writes[r.counter] := r.write;
                change_records[r.counter] := n;
            END IF;
            links[n] := link;
        END IF;
        heads[n] := head;
    END LOOP;
    FOR i IN 1..s.counter_count LOOP
        change_values[i] := int8send(counts[i]);
    END LOOP;
    IF s.tagged_count IS NOT NULL THEN
        FOR i IN cardinality(change_keys) - s.tagged_count + 1..cardinality(change_keys) LOOP
            change_keys[i] := change_keys[i] || int8send(heads[change_records[i]]);
        END LOOP;
    END IF;

    IF head > heads[0] THEN
        INSERT INTO :schema.log
        SELECT heads[i], sequences[i], at, checksum, links[i], kind, phase, stream, key, body
        FROM (SELECT ordinality::integer AS i, * FROM unnest(s.records) WITH ORDINALITY) AS numbered
        WHERE links[i] IS NOT NULL;
    END IF;
    -- Under the writer lock, no other transaction inserts the same key. MERGE is then cheaper than ON CONFLICT.
    MERGE INTO :schema.map USING (
        SELECT key, value, heads[record] AS position FROM (
            SELECT unnest(change_writes), unnest(change_keys), unnest(change_values), unnest(change_records)
        ) AS change (write, key, value, record)
        WHERE get_byte(statuses, write) = ascii('a')
    ) AS change ON map.key BETWEEN change.key AND change.key
    WHEN MATCHED AND change.position IS NULL THEN DELETE
    WHEN MATCHED THEN UPDATE SET position = change.position, value = change.value
    WHEN NOT MATCHED AND change.position IS NOT NULL THEN INSERT VALUES (change.position, change.key, change.value);
END $$;

CREATE FUNCTION :schema.apply_rewrites(rewrites :schema.rewrites) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM :schema.log WHERE position = ANY (rewrites.removed);
    UPDATE :schema.log SET (sequence, at, checksum, kind, phase, stream, key, body) = (
        CASE WHEN r.stream IS NOT NULL THEN log.sequence END,
        r.at, r.checksum, r.kind, r.phase, r.stream, r.key, r.body)
    FROM unnest(rewrites.records) AS r WHERE log.position BETWEEN r.position AND r.position;
    INSERT INTO :schema.map SELECT * FROM unnest(rewrites.rows)
    ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value;
END $$;

CREATE FUNCTION :schema.apply_batch(known :schema.witness, b :schema.batch) RETURNS :schema.batch_response
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '2s'
SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    statuses bytea := textsend(repeat('a', b.write_count));
    response :schema.response;
    state :schema.witness;
    now bigint;
    last_batch bigint;
    has_ended boolean;
    has_reservations boolean;
    follows_witness boolean;
    first_head bigint;
    link bytea;
    s :schema.stage;
    checked record;
    applied record;
    result bytea := '';
BEGIN
    IF b.unlocked_if_rejected IS NOT NULL THEN
        response := :schema.answer_without_lock(known, b, statuses);
        IF response.reply IS NOT NULL THEN
            RETURN (response.reply, response.needs_barrier, NULL::bigint);
        END IF;
    END IF;

    LOCK :schema.writer_lock IN EXCLUSIVE MODE;
    state := :schema.checked_state(known);
    follows_witness := state *= known;
    now := :schema.clock();
    SELECT (SELECT batch FROM :schema.receipts WHERE owner = b.owner ORDER BY batch DESC LIMIT 1),
        (SELECT ended_at IS NOT NULL FROM :schema.heartbeats WHERE owner = b.owner),
        EXISTS (SELECT FROM :schema.reservations WHERE expires_at > now)
    INTO last_batch, has_ended, has_reservations;
    IF last_batch = b.number THEN
        SELECT results INTO STRICT result FROM :schema.receipts WHERE owner = b.owner AND batch = b.number;
        RETURN (:schema.pack_reply(state, result), true, NULL::bigint);
    ELSIF last_batch > b.number THEN
        RAISE 'batch % arrived after batch %', b.number, last_batch;
    END IF;

    IF state.restored_at <> known.restored_at THEN
        statuses := textsend(repeat('r', b.write_count));
    END IF;
    IF has_reservations THEN
        statuses := :schema.reject(statuses, 'r'::text, :schema.yielding_writes(b, now));
    END IF;
    IF has_ended THEN
        statuses := :schema.reject(statuses, 'e'::text, b.new_work);
    END IF;
    -- The client ensures that no decision has read a row that an earlier write of the batch changes.
    IF b.reads IS NOT NULL THEN
        statuses := :schema.check_reads(b, statuses);
    END IF;

    first_head := state.head;
    link := state.digest;
    IF link IS NULL THEN
        link := substr(sha256(textsend(state.journal_id)), 1, 16);
    END IF;
    FOREACH s IN ARRAY b.stages LOOP
        checked := :schema.check_guards(s, statuses);
        statuses := checked.statuses;
        applied := :schema.apply_stage(s, statuses, state.head, link);
        state.head := applied.head;
        link := applied.link;
        result := result || E'\\x92'::bytea || checked.rows || applied.packed_counts;
    END LOOP;
    IF state.head > first_head THEN
        state.digest := link;
    END IF;
    IF (b.rewrites).records IS NOT NULL AND get_byte(statuses, b.write_count - 1) = ascii('a') THEN
        PERFORM :schema.apply_rewrites(b.rewrites);
    END IF;
    IF b.reserve_for IS NOT NULL THEN
        PERFORM :schema.reserve(b, statuses, now);
    END IF;

    -- Only an owner's last receipt is needed. Deleting the others together is cheaper than deleting one each time.
    IF b.number / 64 > last_batch / 64 THEN
        DELETE FROM :schema.receipts WHERE owner = b.owner;
    END IF;
    result := :schema.pack_batch(b, first_head, statuses, result);
    state.changed_at := greatest(now, state.changed_at + 1);
    INSERT INTO :schema.receipts VALUES (state.changed_at, b.owner, b.number, result);
    result := :schema.pack_reply(state, result);
    -- Tell the client if it has missed no change, so that it can keep its copy. Enqueueing changes OUTBOX, but not the
    -- state, so that table must be empty too.
    IF follows_witness THEN
        IF (SELECT key FROM :schema.map WHERE key >= E'\\x10' AND key < E'\\x11' ORDER BY key LIMIT 1) IS NULL THEN
            result := set_byte(result, 0, x'96'::integer) || E'\\xc3'::bytea;  -- The list gets a sixth item, true.
        END IF;
    END IF;
    RETURN (result, true, nullif(state.head, first_head));
END $$;

-- Make the commit of this transaction wake the listening consumers. The transaction must do nothing else.
--
-- That commit holds a lock which every NOTIFY in the cluster needs, so it must not wait for the disk or a standby.
-- Another application's commit may do so, and therefore the wait for the lock is limited. No handler here can catch
-- an error of the commit. The client then resends the batch without a notice, which runs the barrier.
CREATE FUNCTION :schema.send_notice(journal_id text, kinds text, owner bigint, head bigint) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    ignored text;
BEGIN
    BEGIN
        -- A frozen listener makes the queue grow. A full queue would fail the commits of other applications too.
        IF pg_notification_queue_usage() < 0.01 THEN
            ignored := pg_notify(
                'journal_' || left(encode(sha256(textsend(journal_id)), 'hex'), 32), concat_ws(' ', kinds, owner, head));
        END IF;
    EXCEPTION WHEN OTHERS THEN
        NULL;  -- For example, the role may not call these functions. The workers' polls find the commit.
    END;
    RETURN set_config('synchronous_commit', 'off', true) || set_config('lock_timeout', '100ms', true);
END $$;

-- Everything that takes a lock is a procedure that commits before it replies. A function would keep its locks for as
-- long as a stalled client delays the end of its request or does not read the reply.
CREATE PROCEDURE :schema.commit_v6(known :schema.witness, b :schema.batch, OUT reply bytea) LANGUAGE plpgsql AS $$
DECLARE
    response :schema.batch_response;
    ignored pg_catalog.text;  -- an assignment is cheaper than PERFORM
BEGIN
    IF pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.<>) 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    response := :schema.apply_batch(known, b);
    -- Release the lock before the flush, so that all hosts share flushes.
    ignored := pg_catalog.set_config('synchronous_commit', 'off', true);
    COMMIT AND CHAIN;
    IF b.notice IS NOT NULL AND response.new_head IS NOT NULL THEN
        ignored := :schema.send_notice(known.journal_id, b.notice, b.owner, response.new_head);
        COMMIT AND CHAIN;
    END IF;
    IF response.needs_barrier THEN
        ignored := :schema.barrier();
        COMMIT;
    END IF;
    reply := response.reply;
END $$;
