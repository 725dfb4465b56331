#!/bin/sh
# Builds the web UI into web/dist, from where the manager embeds it. usage: web.sh [build|dev|types|test|check|fix]
set -eu
cd "$(dirname "$0")/../web"
task=${1:-build}

# usage: install_packages FOLDER
install_packages() (
	cd "../$1"
	cmp -s package-lock.json node_modules/.installed && return
	echo "web: downloading the packages of package-lock.json into $1/node_modules"
	npm ci --include dev --ignore-scripts --no-audit --no-fund --loglevel error
	cp package-lock.json node_modules/.installed
)

sh ../scripts/setup.sh web
install_packages web
case $task in
dev | types | check) install_packages web/type-generator ;;
esac
[ "$task" = build ] || exec npm run --silent "$task"

# A new bundle recompiles the manager, so unchanged sources keep the old one.
digest=$(find src index.html package-lock.json vite.config.js svelte.config.js -type f ! -name schema.d.ts | sort | xargs sha256sum | sha256sum)
if [ ! -e dist/index.html ] || ! grep -qsxF "$digest" node_modules/.built; then
	echo "web: building the UI"
	rm -f node_modules/.built
	npm run --silent build
	echo "$digest" >node_modules/.built
fi
