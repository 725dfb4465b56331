# Replaces the packages' maintainer scripts. Runs in the image's root directory.
echo 'www-data:x:33:33:www-data:/var/www:/bin/sh' >>etc/passwd
echo 'www-data:x:33:' >>etc/group
mkdir -p etc/php/8.2/apache2/conf.d
for ini in usr/share/php8.2-*/*/*.ini etc/php/8.2/mods-available/*.ini; do
	[ ! -f "$ini" ] || cp "$ini" "etc/php/8.2/apache2/conf.d/20-$(basename "$ini")"
done
# The database drivers depend on these extensions.
for name in mysqlnd pdo; do
	[ ! -f "etc/php/8.2/apache2/conf.d/20-$name.ini" ] || mv "etc/php/8.2/apache2/conf.d/20-$name.ini" "etc/php/8.2/apache2/conf.d/10-$name.ini"
done
# The web server needs neither the PHP command line nor the readme.
rm -rf usr/bin/php8.2 usr/share/wordpress/readme.html
