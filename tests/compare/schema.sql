-- Tables for the job of `ordo bench`: messages get sequences on their interfaces, pass three stages in any order, and
-- are delivered in sequence.
--
-- Payloads are text in the encoding SQL_ASCII, which is any bytes but 0. pgbench has no binary parameters or results, and
-- would get a bytea as hexadecimal digits, which costs time that a real client does not spend.

-- How many messages are sent.
create table plan (
    messages bigint not null
);

-- The producers' counters. Checkpoints are apart from them, so that producers and deliveries never wait for each other.
create table interface (
    id integer primary key,
    last_sequence bigint not null default 0
) with (fillfactor = 40);

create table checkpoint (
    interface integer primary key,
    sequence bigint not null default 0
) with (fillfactor = 40);

-- Messages that are not delivered. Stages 1 to 3 are to be done; 4 is finished, and 5 finished and known to wait for an
-- earlier message.
create table message (
    id bigint generated always as identity (cache 200),
    due timestamptz not null,
    sequence bigint not null,
    interface integer not null,
    stage smallint not null default 1,
    failed_tries smallint not null default 0,
    payload text not null
) with (
    -- A new version of a row finds space on its page, so that the log gets what changed and not the payload again.
    fillfactor = 40,
    -- Dead rows at the old end of a queue slow claims down: they are removed as soon as there are some. Giving their
    -- pages back to the file system would lock the table.
    autovacuum_vacuum_scale_factor = 0,
    autovacuum_vacuum_threshold = 20000,
    vacuum_truncate = off
);
-- A large payload is stored once, apart from the row that changes, and without an attempt to compress it.
alter table message alter payload set storage external;
-- One index for the claims of all stages, which take the oldest messages first.
create index on message (stage, id);
create index on message (interface, sequence) where stage >= 4;

-- Random bytes, which are a client's to send.
create table filler (
    bytes text not null
);

create table dead_letter (
    interface integer,
    sequence bigint,
    payload text not null
);
alter table dead_letter alter payload set storage external;

-- What each receiver has got, and how much of it was not what was due.
create table delivered (
    receiver integer primary key,
    messages bigint not null default 0,
    wrong bigint not null default 0
) with (fillfactor = 10);

-- Times from when messages were due until a receiver had them, and until its acknowledgement was committed.
create unlogged table latency (
    delivered_ms double precision not null,
    acknowledged_ms double precision not null
);

-- How many messages were delivered or skipped by when.
create unlogged table progress (
    at timestamptz not null,
    messages bigint not null
);

-- The 8 bytes with which the payload of a message begins.
create function label(number bigint) returns text
    language sql immutable
    return lpad(to_hex(number), 8, '0');

-- One message in a hundred, spread over all interfaces, fails in every try of stage 2.
create function fails(interface integer, sequence bigint) returns boolean
    language sql immutable
    return hashint8(sequence * 1000003 + interface) % 100 = 0;

-- The rate of each quarter of the messages; "-" for one that was too short to be seen.
create function quarters(start timestamptz) returns text
    language sql
    return (
        select string_agg(coalesce(round(rate)::text, '-'), ', ' order by quarter)
        from (
            select quarter, (messages - lag(messages, 1, 0::bigint) over earlier)
                / nullif(extract(epoch from at - lag(at, 1, start) over earlier), 0) as rate
            from generate_series(1, 4) quarter, lateral (
                select min(at) as at, min(progress.messages) as messages
                from progress, plan
                where progress.messages * 4 >= plan.messages * quarter
            ) reached
            window earlier as (order by quarter)
        ) rates
    );

-- Returns once the planned messages are delivered or skipped. At the time `ends`, if there is one, the plan becomes
-- `beyond` more than are delivered, which must be more than are in flight. It commits after each look, because a long
-- transaction would keep dead rows from being removed.
create procedure wait_for_deliveries(ends timestamptz, beyond bigint)
    language plpgsql as $$
declare
    expected bigint := (select messages from plan);
    now_delivered bigint;
    last_delivered bigint := -1;
    since timestamptz;
begin
    loop
        select sum(messages) into now_delivered from delivered;
        if clock_timestamp() >= ends then
            update plan set messages = least(messages, now_delivered + beyond) returning messages into expected;
            ends := null;
            commit;
        end if;
        if now_delivered > last_delivered then
            last_delivered := now_delivered;
            since := clock_timestamp();
            insert into progress values (since, now_delivered);
            exit when now_delivered >= expected;
        elsif clock_timestamp() > since + interval '60 s' then
            raise 'nothing happens any more: % of % messages are delivered', now_delivered, expected;
        end if;
        perform pg_sleep(0.01);
        commit;
    end loop;
end $$;
