# Serves the empty bucket `bucket` on port 9000. Arguments: the program of the server, a new directory, the address.
#
# The credentials come from the variables of the AWS tools. The file `ready` appears in the directory when the bucket exists.
set -eu
program=$1
address=$3
mkdir -p "$2"
cd "$2"

wait_until() {
	until "$@" >/dev/null 2>&1; do
		kill -0 $!
		sleep 0.2
	done
}

# usage: put RESOURCE [CURL_ARGUMENT...]
put() {
	resource=$1
	shift
	curl --silent --show-error --fail --request PUT --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
		--aws-sigv4 "aws:amz:$AWS_REGION:s3" --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" "$@" "http://$address:9000/$resource"
}

case ${program##*/} in
moto_server)
	# Without the name of the service, each request would search all services of AWS.
	"${program%/*}/python" -c 'import sys, moto.server, werkzeug
werkzeug.run_simple(sys.argv[1], 9000, moto.server.create_backend_app("s3"), threaded=True)' "$address" &
	wait_until curl --fail --request PUT "http://$address:9000/bucket"
	;;
minio)
	mkdir -p data
	MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY MINIO_BROWSER=off MINIO_UPDATE=off \
		"$program" server --quiet --address "$address:9000" --certs-dir certs data &
	wait_until curl --fail "http://$address:9000/minio/health/cluster"
	# The bucket has Object Lock, so each deletion only hides a version.
	wait_until put bucket --header 'x-amz-bucket-object-lock-enabled: true'
	rule='<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>'
	put 'bucket?object-lock=' --header 'Content-Type: application/xml' \
		--data "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>$rule</ObjectLockConfiguration>"
	;;
rclone)
	mkdir -p data/bucket
	"$program" serve s3 --addr "$address:9000" --auth-key "$AWS_ACCESS_KEY_ID,$AWS_SECRET_ACCESS_KEY" data &
	wait_until curl "http://$address:9000/"
	;;
garage)
	export GARAGE_CONFIG_FILE="$PWD/garage.toml"
	cat >garage.toml <<END
metadata_dir = "$PWD/meta"
data_dir = "$PWD/data"
replication_factor = 1
rpc_bind_addr = "$address:9001"
rpc_public_addr = "$address:9001"
rpc_secret = "$AWS_SECRET_ACCESS_KEY"
s3_api = { s3_region = "$AWS_REGION", api_bind_addr = "$address:9000" }
END
	"$program" server &
	wait_until "$program" status
	"$program" layout assign --zone one --capacity 100G "$("$program" node id --quiet | cut -d @ -f 1)"
	"$program" layout apply --version 1
	"$program" key import --yes "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
	"$program" bucket create bucket
	"$program" bucket allow --read --write bucket --key "$AWS_ACCESS_KEY_ID"
	;;
*)
	echo "$program is no known S3 server" >&2
	exit 2
	;;
esac
: >ready
wait $!
