#!/bin/sh
# Adds the name in the body of a POST, and lists all guests.
[ "$REQUEST_METHOD" != POST ] || query SADD guests "$(head -c "$CONTENT_LENGTH")" >/dev/null
printf 'Content-Type: text/plain\r\n\r\n'
echo "$(query GET title), release $RELEASE"
query SMEMBERS guests
[ "$RELEASE" -lt 2 ] || echo "Regulars: $(query SCARD regulars)"
