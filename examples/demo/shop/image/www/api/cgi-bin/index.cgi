#!/bin/sh
stock=$((RANDOM % 40 + 1))
if [ "$stock" -lt 4 ]; then log WARN "stock is low" "left=$stock $QUERY_STRING"; else log INFO "checked the stock" "left=$stock $QUERY_STRING"; fi
printf 'Content-Type: text/plain\r\n\r\n%s\n' "$stock"
