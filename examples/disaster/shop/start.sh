# Serves the page, and sells five items per second. It creates no table, so an empty volume does not look healthy.
httpd -h /www
while sleep 0.2; do
	printf '%s\n' 'begin immediate; insert into orders default values; update stock set items = items - 1;' 'commit;'
done | sqlite3 -cmd '.timeout 60000' -cmd 'pragma journal_mode = wal' -cmd 'pragma wal_autocheckpoint = 10' /data/shop.db
