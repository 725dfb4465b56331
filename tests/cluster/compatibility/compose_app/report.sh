#!/bin/sh
# Reports what the container of `web` sees.
printf 'Content-Type: text/plain\r\n\r\n'
fetch() { echo "$1: $(timeout 10 wget -q -O - "http://$1" | grep "${2:-.}")"; }
env | grep -e ^SHOP_ -e ^VERSION | sort
fetch db.main:8080/records/migrate
fetch database:8080/records/seed
fetch shop-db:8080/records/greet
fetch media:8080/photos/beach
fetch media:8080/cgi-bin/env ^SHOP_
for target in /cache /scratch /dev/shm; do
	echo "$target: $(stat -f -c %T $target) $(stat -c '%a %u' $target) noexec=$(grep -c " $target .*noexec" /proc/mounts)"
done
df -k /cache /dev/shm | awk 'NR > 1 { print $6, $2 }'
awk '/^NoNewPrivs/ { print $1, $2 }' /proc/self/status
touch /uploads/receipt && ls /uploads
