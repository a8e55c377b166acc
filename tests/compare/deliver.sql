-- A receiver: gets what is next on its interfaces, in sequence, and acknowledges it with its commit. It looks only at
-- interfaces of which something was finished since the last time.
begin;
with finished as materialized (
    select ctid as place, interface
    from message
    where stage = 4 and interface % :receivers = :client_id
    order by stage, id
    limit :batch * 5
), head as materialized (
    select interface, checkpoint.sequence as checkpoint
    from (select distinct interface from finished) touched join checkpoint using (interface)
    where exists (
        select from message
        where message.interface = checkpoint.interface and message.sequence = checkpoint.sequence + 1 and stage >= 4
    )
), next as materialized (
    -- The finished messages behind the checkpoint, up to the first gap.
    select place, head.interface, sequence
    from head, lateral (
        select ctid as place, sequence, row_number() over (order by sequence) as nth
        from message
        where message.interface = head.interface and sequence > checkpoint and stage >= 4
    ) behind
    where sequence = checkpoint + nth
), waiting as (
    update message set stage = 5
    where ctid = any(array(select place from finished except select place from next))
), advanced as (
    update checkpoint set sequence = last
    from (select interface, max(sequence) as last from next group by interface) reached
    where checkpoint.interface = reached.interface
), removed as (
    delete from message where ctid = any(array(select place from next))
    returning interface, sequence, due, payload, failed_tries = 3 as is_skipped
), kept as (
    insert into dead_letter select interface, sequence, payload from removed where is_skipped
), counted as (
    update delivered
    set messages = delivered.messages + found.messages, wrong = delivered.wrong + found.wrong
    from (
        select count(*) as messages, count(*) filter (
            where substr(payload, 1, 8) <> label((sequence - 1) * :interfaces + interface)
                or octet_length(payload) <> :payload_bytes
        ) as wrong
        from removed
    ) found
    where receiver = :client_id and found.messages > 0
)
select
    (select count(*) from finished) as finished,
    string_agg(payload, '' order by interface, sequence) filter (where not is_skipped) as payloads,
    coalesce(array_agg(due) filter (where :rate > 0 and not is_skipped), '{}') as due,
    clock_timestamp() as received
from removed \gset
commit;
\if :finished = 0
\sleep :pause ms
\elif :rate > 0
insert into latency
select extract(epoch from :received::timestamptz - due) * 1000, extract(epoch from statement_timestamp() - due) * 1000
from unnest(:due::timestamptz[]) due;
\endif
