# Provides what the reader of docs/tutorial.md brings along: a DNS name, an ACME server, ntfy, the variables and the saved file.
# It runs outside the hosts until its standard input closes. Arguments: the repository, the address of the servers, the program ntfy.
set -eu
repository=$1
address=$2
ntfy=$3
domain=shop.example.com

mkdir "$HOME/shop" "$HOME/servers"
cd "$HOME/servers"
# shellcheck disable=SC2016 # The backquotes are the fences of Markdown.
sed -n '/^```yaml$/,/^```$/{/^```/!p}' "$repository/docs/tutorial.md" >"$HOME/shop/web.yml"

# All commands outside the hosts read the /etc of h1, and so does Pebble.
records=$(awk -v domain="$domain" '$2 ~ /^h[123]$/ { print $1, domain }' /etc/hosts)
echo "$records" >>/etc/hosts

# The test polls faster than the rate limit of ntfy allows.
"$ntfy" serve --listen-http "$address:2080" --visitor-request-limit-exempt-hosts "$address" &
ntfy_pid=$!
trap 'kill "$ntfy_pid"' EXIT

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext "subjectAltName=IP:$address" -addext basicConstraints=CA:FALSE \
	-out server.pem -keyout server.key
# A command in the background would otherwise read /dev/null.
exec 3<&0
/usr/bin/python3 "$repository/tests/cluster/proxy/files/pebble.py" . "$address" pebble <&3 &
pebble_pid=$!

# usage: fetch_when_ready URL FILE
fetch_when_ready() {
	curl --silent --fail --retry 60 --retry-delay 1 --retry-all-errors --cacert server.pem --output "$2" "$1"
}
fetch_when_ready "https://$address:15000/roots/0" root.pem
fetch_when_ready "http://$address:2080/v1/health" health.json

# The credentials and the endpoint of the bucket are in ~/.aws.
cat >"$HOME/variables" <<END
export HOST1=ops@h1 HOST2=ops@h2 HOST3=ops@h3
export DOMAIN=$domain
export EMAIL=ops@example.com
export ACME_FLAGS="--acme-directory https://$address:14000/dir --acme-ca-cert $PWD/server.pem"
export BUCKET=s3://bucket/shop
export TOPIC=http://$address:2080/shop
export CURL_CA_BUNDLE=$PWD/root.pem
END

# The reader keeps one shell, so each command passes its variables on to the next. The test starts when this file exists.
cat >profile <<'END'
set -u
. ~/variables
trap 'export -p >~/variables' EXIT
END
mv profile "$HOME/.walkthrough"

wait "$pebble_pid"
