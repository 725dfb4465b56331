#!/bin/sh
title="Shop preview"
[ ! -f /etc/shop.conf ] || . /etc/shop.conf
stock=some
if [ -n "$API_URL" ] && ! stock=$(timeout 2 wget -q -O - "$API_URL/?$QUERY_STRING"); then
	log ERROR "the API does not respond" "url=$API_URL"
	stock=some
fi
log INFO "$REQUEST_METHOD $REQUEST_URI" "status=200 version=$VERSION"
printf 'Content-Type: text/html\r\n\r\n'
cat <<EOF
<!doctype html>
<html lang="en">
<title>$title</title>
<body style="font: 1.2rem system-ui; margin: 20vh auto; max-width: 30rem">
<h1>$title</h1>
<p>We have $stock jars of honey in stock.
<p>Version $VERSION, served by $HOSTNAME.
EOF
