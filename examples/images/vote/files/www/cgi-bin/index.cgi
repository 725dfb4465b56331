#!/bin/sh
# The server reports IPv4 clients as IPv4-mapped IPv6 addresses.
client=${REMOTE_ADDR#[}
client=${client%]}
printf 'Content-Type: text/plain\r\n\r\n'
echo "Cats or dogs, ${client#::ffff:}? asks container $(hostname)"
