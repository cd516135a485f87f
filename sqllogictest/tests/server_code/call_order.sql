-- f, g and h log their calls, and l() returns the log.
create table t(x int primary key); insert into t select generate_series(1,3)
create table big(x int primary key); insert into big select generate_series(1,70)
create table a(x int); create table b(x int)
create table log(n serial, s text)
create function f(x int) returns int language plpgsql as $$begin insert into log(s) values ('f'||x); return x; end$$
create function g(x int) returns int language plpgsql as $$begin insert into log(s) values ('g'||x); return x; end$$
create function h(x int) returns int language plpgsql as $$begin insert into log(s) values ('h'||x); return x; end$$
create function seen() returns bigint language plpgsql as $$begin return (select count(*) from a); end$$
create function l() returns text language sql as $$with d as (delete from log returning *) select string_agg(s,' ' order by n) from d$$
-- Writes in WITH, and MERGE.
with w as (insert into a select f(x) from t returning x) select g(x) from w
select l()
with w as (insert into a select f(x) from t returning x) select g(x) from w limit 1
select l()
with w as (insert into a select f(x) from t returning x) select sum(g(x)) from w
select l()
with w as (insert into a select f(x) from t returning x) select g(x) from w order by x desc
select l()
with w as (insert into a select x from t returning x) select seen() from w
with w as (insert into a select f(x) from t returning x) insert into b select g(x) from w returning h(x)
select l()
with w as (insert into a select f(x) from t returning x), v as (insert into b select g(x) from w returning x) select h(x) from v
select l()
with w as (insert into a select f(x) from t returning x), v as (insert into b select g(x) from w) select h(0)
select l()
with w as (insert into a select f(x) from t), v as (insert into b select g(x) from t) select h(0)
select l()
with w as (insert into a select f(x) from t returning x) select g(x) from w union all select h(x) from w
select l()
with w as (insert into a select f(x) from t returning x) select g(x) from t where exists (select from w)
select l()
with w as (insert into a select f(x) from t returning (select x+1) y) select g(y) from w
select l()
with q as (select f(x) x from t), w as (insert into a select g(x) from q returning x) select h(x) from q
select l()
with w as (update t set x = f(x) returning x) select g(x) from w
select l()
truncate a; insert into a values (1),(2)
with w as (delete from a where f(x)>0 returning x) insert into b select g(x) from w
select l()
create sequence s
with w as (insert into a select nextval('s') from t returning x) select x, currval('s') from w
merge into b using (select f(x) x from t) s on false when not matched then insert values (g(s.x))
select l()
merge into b using (select nextval('s') x from t) s on false when not matched then insert values (currval('s')); select * from b where x>3 order by 1
create function tr() returns trigger language plpgsql as $$begin insert into log(s) values (tg_when||'.'||tg_level||'.'||tg_table_name||coalesce(new.x::text,'')); return new; end$$
create trigger t1 before insert on a for each row execute function tr(); create trigger t2 before insert on b for each row execute function tr()
create trigger t3 after insert on a for each row execute function tr(); create trigger t4 after insert on b for each row execute function tr()
create trigger t5 before insert on a execute function tr(); create trigger t6 before insert on b execute function tr()
create trigger t7 after insert on a execute function tr(); create trigger t8 after insert on b execute function tr()
with w as (insert into a select x from t returning x) insert into b select x from w
select l()
with w as (insert into a select x from t returning x) insert into b select x from w limit 1
select l()
with w as (insert into a select x from t returning x) insert into b values (9)
select l()
-- CHECK constraints and policies.
create table c(x int check (x = currval('s')))
insert into c select nextval('s') from t returning *
create table d(x int default nextval('s') check (x = currval('s')), y int)
insert into d(y) values (1),(2) returning *
create table own(x int); alter table own enable row level security; create role writer; grant all on own, t to writer
create policy p on own using (x = current_setting('app.x')::int)
set role writer; insert into own select set_config('app.x', x::text, true)::int from t; reset role
drop owned by writer; drop role writer
-- Windows.
select g(x), lag(x) over () from t where f(x)>0
select l()
select g(x), lead(x) over () from t where f(x)>0
select l()
select g(x), lead(x,2) over (), rank() over () from t where f(x)>0
select l()
select g(x), sum(x) over (rows unbounded preceding) from t where f(x)>0
select l()
select g(x), sum(x) over (rows between 1 preceding and 1 following) from big where x < 6 and f(x)>0
select l()
select g(x), sum(x) over (rows between 2 preceding and 1 preceding) from big where x < 6 and f(x)>0
select l()
select g(x), first_value(x) over () from t where f(x)>0
select l()
select g(x), last_value(x) over (rows between current row and 1 following) from t where f(x)>0
select l()
select g(x), sum(x) over () from t where f(x)>0
select l()
select g(x), sum(f(x)) over (rows unbounded preceding) from t
select l()
select g(x), dense_rank() over () from t where f(x)>0 limit 1
select l()
select g(x), ntile(2) over () from t where f(x)>0
select l()
-- Joins.
select g(s.x) from (values (1),(2)) v(k) left join (select f(x) x from t) s on s.x > k
select l()
select g(s.x) from (values (1),(2)) v(k) left join (select f(x) x from t) s on s.x > k limit 1
select l()
select g(s.x) from (values (1),(2)) v(k), lateral (select f(x+k) x from t) s
select l()
select g(s.x) from (values (1),(2)) v(k), lateral (select f(x+k) x from t) s limit 2
select l()
select g(k) from (values (1),(2)) v(k) where exists (select from (select f(x) x from t) s where s.x > k)
select l()
with recursive r(n) as (select f(x) from t union all select f(n + 10) from r where n < 10) select g(n) from r
select l()
with recursive r(n) as (select f(x) from t union select f(n % 4 + 1) from r) select g(n) from r limit 2
select l()
-- Cursors and loops.
do $$declare c cursor for select f(x) from t; v int; begin open c; loop fetch c into v; exit when not found; perform g(v); end loop; end$$
select l()
do $$declare r record; begin for r in select f(x) y from big loop perform g(r.y); exit when r.y = 12; end loop; end$$
select l()
do $$declare c cursor for select f(x) y from t; begin for r in c loop perform g(r.y); end loop; end$$
select l()
do $$declare r record; begin for r in select f(x) y from t loop perform g(r.y); commit; end loop; end$$
select l()
do $$declare v int; begin select f(x) into v from t; perform g(v); end$$
select l()
do $$declare c cursor for select x from t where f(x) > 1 for update; begin for r in c loop perform g(r.x); update t set x = x where current of c; end loop; end$$
select l()
do $$declare v int; begin select f(x) into v from generate_series(1, 100000) x; end$$
select l()
create function op() returns refcursor language plpgsql as $$declare c refcursor := 'cc'; begin open c for select f(x) from t; return c; end$$
create function nx(c refcursor) returns int language plpgsql as $$declare v int; begin fetch c into v; return v; end$$
begin
select op()
select l()
fetch cc
select l()
select nx('cc')
select l()
savepoint p
fetch cc
rollback to p
fetch all cc
select l()
commit
begin
declare dd cursor for select f(x) from t
select nx('dd')
select l()
fetch dd
commit
select l()
begin
declare e no scroll cursor with hold for select f(x) from t
fetch e
select l()
commit
select l()
fetch all e
declare e2 cursor with hold for select f(x) from t
select l()
fetch all e2
declare e4 cursor with hold for select 1/(f(x)-2) from t
fetch e4
select l()
begin
declare e5 cursor for select 1/(f(x)-2) from t
fetch e5
savepoint p
fetch e5
rollback to p
fetch e5
rollback
do $$declare c cursor for select 1/(f(x)-2) from t; v int; begin open c; fetch c into v; begin fetch c into v; exception when others then raise notice '%', sqlstate; end; fetch c into v; end$$
begin
declare me cursor for select nx('me') from t
fetch me
rollback
do $$declare r record; begin for r in with recursive q(n) as (select 1 union all select n+1 from q) select n from q loop exit when r.n>100; end loop; raise notice '%', r; end$$
create table ct as select f(x) from t
select l()
create role ro; grant all on t to ro; create function who() returns text language plpgsql as $$begin return current_user; end$$
create function op2() returns refcursor language plpgsql security definer as $$declare c refcursor := 'cc'; begin open c for select who() from t; return c; end$$
begin
set local role ro
select op2()
fetch cc
reset role
fetch cc
commit
drop owned by ro
drop role ro
-- Portals.
\limit 1 select f(x) from t
select l()
\limit 5 select f(x) from t
select l()
begin
\limit 2 select f(x) from t
select l()
\bind p select f(x) from t
\execute p 1
select l()
\execute p 1
select l()
fetch p
\execute p 0
select l()
\bind q select f(x), seen() from t
\execute q 3
\execute q 3
select l()
\bind r select count(*) from t
insert into t values (4)
\execute r 0
\bind u select x from t order by x
\bind v delete from t where x > 2
\execute v 0
\execute u 3
\execute u 3
\bind locking select 1 / (x - 2) from t order by x for update
select current_query()
\execute locking 1
\bind w select 1 / (f(x) - 2) from t
\execute w 1
\execute w 1
rollback
-- A query that waits for its fetches has their timeouts.
set statement_timeout = 300
do $$declare r record; begin for r in select pg_sleep(2) loop end loop; end$$
begin
declare z cursor for select pg_sleep(2)
fetch z
rollback
