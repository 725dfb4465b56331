select format('The sums %s after %s transfers.', case when sum(delta) = all (array[
    (select sum(abalance) from pgbench_accounts),
    (select sum(tbalance) from pgbench_tellers),
    (select sum(bbalance) from pgbench_branches)
]) then 'agree' else 'differ' end, count(*))
from pgbench_history;
