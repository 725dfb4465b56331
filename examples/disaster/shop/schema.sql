.timeout 60000
begin immediate;
create table orders (id integer primary key);
create table stock as select 1000000 as items;
commit;
