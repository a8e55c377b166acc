-- A producer: hands over messages that are due, at most a batch in one go. Messages go to the interfaces in turn,
-- and each producer has interfaces of its own (:share of them), so that none waits for another one's counters. :sent is
-- how many it has sent, and :start when the first one was due.
\if :has_bytes = 0
select bytes, 1 as has_bytes from filler \gset
\endif
\set share (:interfaces - :client_id + :producers - 1) / :producers
\set next :sent / :share * :interfaces + :sent % :share * :producers + :client_id
-- The last batch may exceed the limit of messages in flight, so that batches are full.
select case
    when elapsed < 0 or :next::bigint >= (select sum(messages) from delivered) + :in_flight then 0
    else least(messages, case when :rate > 0 then floor(elapsed * :rate) + 1 end)
end::bigint as due
from plan, (select extract(epoch from clock_timestamp()) - :start as elapsed) clock \gset
\if :next < :due
with due as (
    select number % :interfaces as interface, min(number) as first, count(*) as messages
    from (
        select n / :share * :interfaces + n % :share * :producers + :client_id as number
        from generate_series(:sent::bigint, :sent::bigint + :batch - 1) n
    ) next
    where number < :due
    group by 1
), counted as (
    update interface set last_sequence = last_sequence + due.messages
    from due
    where id = due.interface
    returning id, last_sequence - due.messages as last_sequence, first, due.messages
), accepted as (
    insert into message (interface, sequence, due, payload)
    select id, last_sequence + nth,
        case when :rate > 0 then to_timestamp(:start + number::float8 / :rate) else clock_timestamp() end,
        label(number) || substr(
            :bytes::text, (row_number() over () % :payloads)::integer * (:payload_bytes - 8) + 1, :payload_bytes - 8
        )
    from counted, generate_series(1, messages) nth, lateral (select first + (nth - 1) * :interfaces as number) message
    returning id
)
select :sent::bigint + count(*) as sent from accepted \gset
\else
\sleep :pause ms
\endif
