<?php
// Reads the database settings and the values that all replicas share from the environment and secrets.
define('DB_HOST', getenv('DB_HOST'));
define('DB_NAME', getenv('DB_NAME'));
define('DB_USER', getenv('DB_USER'));
define('DB_PASSWORD', trim(file_get_contents('/run/secrets/db-password')));
$salt = file_get_contents('/run/secrets/salt');
foreach (['AUTH_KEY', 'SECURE_AUTH_KEY', 'LOGGED_IN_KEY', 'NONCE_KEY',
          'AUTH_SALT', 'SECURE_AUTH_SALT', 'LOGGED_IN_SALT', 'NONCE_SALT'] as $name) {
    define($name, hash_hmac('sha256', $name, $salt));
}
// The proxy ends TLS, and names the client's scheme in this header.
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}
// Clients may use any host's name, so links use the Host header of the request.
if (isset($_SERVER['HTTP_HOST'])) {
    define('WP_HOME', (isset($_SERVER['HTTPS']) ? 'https://' : 'http://') . $_SERVER['HTTP_HOST']);
    define('WP_SITEURL', WP_HOME);
}
// Replicas are stateless and do not update themselves.
define('WP_CONTENT_DIR', '/usr/share/wordpress/wp-content');
define('DISALLOW_FILE_MODS', true);
define('AUTOMATIC_UPDATER_DISABLED', true);
define('DISABLE_WP_CRON', true);
define('WP_HTTP_BLOCK_EXTERNAL', true);
