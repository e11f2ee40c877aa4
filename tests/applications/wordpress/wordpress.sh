#!/bin/sh
# Like the official image, copies WordPress into an empty volume, and starts Apache.
set -eu
cd /var/www/html
if [ ! -e wp-config.php ]; then
    tar -C /usr/share/wordpress --dereference --ignore-failed-read --exclude ./wp-config.php --exclude ./.htaccess -c . |
        tar -x
    chown -R www-data: .
    cat >wp-config.php <<'END'
<?php
define('DB_HOST', 'db');
define('DB_NAME', 'wordpress');
define('DB_USER', 'wordpress');
define('DB_PASSWORD', getenv('DB_PASSWORD'));
define('WP_CONTENT_DIR', __DIR__ . '/wp-content');
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
END
fi
set +u
# shellcheck source=/dev/null
. /etc/apache2/envvars
mkdir -p "$APACHE_RUN_DIR"
rm -f "$APACHE_PID_FILE"
exec apache2 -D FOREGROUND -c 'ServerName localhost' -c 'StartServers 1'
