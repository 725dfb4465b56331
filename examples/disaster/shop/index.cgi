#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
sqlite3 -cmd '.timeout 60000' /data/shop.db "
	select format('The sums %s after %d orders.', iif(count(*) + (select items from stock) = 1000000, 'agree', 'differ'), count(*))
	from orders where (select * from pragma_integrity_check) = 'ok'" 2>&1
