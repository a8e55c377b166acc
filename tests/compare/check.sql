-- Names up to ten things that are not as they have to be; none if everything is right.
with expected as (
    select id as interface, :messages / :interfaces + (id < :messages % :interfaces)::integer as sequence
    from interface
), chosen as (
    select interface, nth as sequence from expected, generate_series(1, sequence) nth where fails(interface, nth)
), problem as (
    select format('interface %s: its checkpoint is %s of %s', interface, checkpoint.sequence, expected.sequence) as what
    from expected left join checkpoint using (interface)
    where checkpoint.sequence is distinct from expected.sequence
    union all
    select format('interface %s: %s was not skipped', interface, sequence)
    from (select interface, sequence from chosen except all select interface, sequence from dead_letter) missing
    union all
    select format('interface %s: %s was skipped', interface, sequence)
    from (select interface, sequence from dead_letter except all select interface, sequence from chosen) wrong
    union all
    select format('%s deliveries had the contents of other messages', wrong) from delivered where wrong > 0
    union all
    select format('%s messages are left in stage %s', count(*), stage) from message group by stage
    union all
    select format('%s of 2 standbys follow the primary', count(*)) from pg_stat_replication having count(*) <> 2
)
select what from problem limit 10;
