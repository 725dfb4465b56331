#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
curl --silent --fail --max-time 5 --user "$(cat /run/secrets/login)" http://store/notes || echo "The store is unavailable."
