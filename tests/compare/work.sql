-- A worker of the stages from :stage to :last. It has its messages for as long as its transaction: if it dies, others
-- get them at once.
begin;
with claimed as materialized (
    select ctid as place, payload, 2 between :stage and :last and fails(interface, sequence) as fails
    from message
    where stage = :stage
    order by stage, id
    limit :batch
    for update skip locked
)
select
    count(*) as claimed,
    string_agg(payload, '') as payloads,
    coalesce(array_agg(place) filter (where not fails), '{}') as done,
    count(*) filter (where fails) as failures,
    coalesce(array_agg(place) filter (where fails), '{}') as failed
from claimed \gset
-- Here it would do its work, and now it reports what came of it.
\if :claimed > 0
update message set stage = :last + 1, failed_tries = 0 where ctid = any(:done::tid[]);
\endif
\if :failures > 0
-- After three tries a message is finished: it will be skipped.
update message
set failed_tries = failed_tries + 1, stage = case when failed_tries = 2 then 4 else stage end
where ctid = any(:failed::tid[]);
\endif
commit;
\if :claimed = 0
\sleep :pause ms
\endif
