# Removes unused time zone tables and tools. Runs in the image's root directory.
rm -rf usr/share/javascript/moment-timezone/*/ usr/share/nodejs usr/bin/promtool usr/bin/amtool
